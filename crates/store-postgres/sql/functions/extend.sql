create or replace function extend(message_id text, lease_generation bigint, by interval, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
#variable_conflict use_column
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    part pg_catalog.record;
    wanted bigint;
    name pg_catalog.text;
    number bigint;
begin
    perform check_options(options, array['delivery', 'environment']);
    -- In seconds, as it is stored: intervals are compared with years of 360 days, and converted with longer ones.
    if by is null or extract(epoch from by) not between 1 and 43200 then
        raise exception using errcode = '22023', message = format('by is %s: it has to be 1 second to 12 hours', by);
    end if;
    target := environment_number(options ->> 'environment');
    part := read_message_id(message_id);
    wanted := coalesce(option_integer(options, 'delivery', 0, 9223372036854775807), part.sequence);
    select coalesce(g.name, q.name) into name from (select t.* from delivery t
        where t.environment = target and t.sequence = wanted offset 0) d
        join queue q on q.environment = d.environment and q.number = d.queue
        left join queue g on q.role = 4 and g.environment = d.environment and g.number = q.parent
        where d.state = 2 and d.lease_generation = extend.lease_generation
        and d.nonce = part.nonce;
    if not found then
        raise exception using errcode = 'MP010', message = format('lease %s of %s is not held any more', extend.lease_generation, message_id);
    end if;
    number := nextval('external_sequence');
    insert into intake (id, environment, transaction, kind, queue, sequence, sent_at, nonce, delivery, generation, extend_by)
    values (number, target, own, 3, name, part.sequence, part.sent_at, part.nonce, wanted, extend.lease_generation,
            (extract(epoch from by) * 1000)::bigint);
    perform wake();
end $$;
comment on function extend(text, bigint, interval, jsonb) is
'Makes a lease last longer, counted from when the server takes this in: after the commit of this transaction, within milliseconds. Does nothing then if the lease is not held any more. A transaction in which complete was called needs no extension.';
