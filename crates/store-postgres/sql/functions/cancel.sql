create or replace function cancel(queue text, message_id text, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
#variable_conflict use_column
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    part pg_catalog.record;
    is_queue boolean;
    number bigint;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    part := read_message_id(message_id);
    select q.role = 0 into is_queue from queue q where q.environment = target and q.name = cancel.queue and not q.deleted;
    if not found then
        raise exception using errcode = '42704', message = format('there is no queue %L', cancel.queue);
    elsif not is_queue then
        raise exception using errcode = '22023', message = format('%L is no queue: messages of topics are not cancelled', cancel.queue);
    end if;
    number := nextval('external_sequence');
    -- The intake is read in the order of transactions. Where one that began later has sent the message, and that still waits, this would come
    -- first and find nothing: the server puts it behind that send then.
    perform from (select t.transaction from intake t where t.id between part.sequence and part.sequence order by t.id offset 0) sent
        where sent.transaction > own;
    insert into intake (id, environment, transaction, kind, queue, sequence, sent_at, nonce)
    values (number, target, own, case when found then 6 else 4 end, cancel.queue, part.sequence, part.sent_at, part.nonce);
    perform wake();
end $$;
comment on function cancel(text, text, jsonb) is
'Ends a message of a queue before it is done, once this transaction is committed. Does nothing if it is done by then, or while an open transaction has called complete or fail for it.';
