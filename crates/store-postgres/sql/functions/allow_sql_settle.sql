create or replace function allow_sql_settle(queue text, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
#variable_conflict use_column
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    number bigint;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    perform from queue q where q.environment = target and q.name = allow_sql_settle.queue and not q.deleted;
    if not found then
        raise exception using errcode = '42704', message = format('there is no queue %L', allow_sql_settle.queue);
    end if;
    number := nextval('external_sequence');
    insert into intake (id, environment, transaction, kind, queue) values (number, target, own, 5, allow_sql_settle.queue);
    perform wake();
end $$;
comment on function allow_sql_settle(text, jsonb) is
'Lets complete and fail end leases of a queue or group (topics/T/groups/G), from when the server has taken this in, for good. From then on the server asks before it gives up a lease of this queue, which costs it a statement.';
