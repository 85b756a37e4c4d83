create or replace function send_batch(queue text, data jsonb[], options jsonb default '{}') returns setof text
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    item pg_catalog.jsonb;
    fault pg_catalog.text;
begin
    perform check_options(options, array['delay', 'environment', 'id', 'idempotency_key', 'partition', 'priority', 'source', 'subject',
                                         'time_to_live', 'type', 'visible_at']);
    if options ? 'idempotency_key' and cardinality(data) > 1 then
        raise exception using errcode = '22023', message = 'option idempotency_key goes with one message';
    end if;
    target := send_environment(options ->> 'environment');
    if data is null then
        raise exception using errcode = '22023', message = 'data is null: it has to be an array';
    end if;
    foreach item in array data loop
        fault := data_fault(item);
        if fault is not null then
            raise exception using errcode = '22023', message = fault;
        end if;
        return next put_message(target, send_batch.queue, null, 1::smallint, convert_to(coalesce(item, 'null')::text, 'UTF8'), options);
    end loop;
    perform wake();
end $$;
comment on function send_batch(text, jsonb[], jsonb) is
'Sends messages to a queue or topic, as part of this transaction: rolled back, they never existed; once it is committed the server takes them in within milliseconds, all of one transaction together and in order, behind those of transactions that committed before this one began.
queue: name of a queue, or topics/NAME. data: JSON, at most 256 KiB each. options: environment (full name; the default one otherwise), delay and time_to_live (seconds, or an interval), visible_at (a time), priority, idempotency_key (1 to 255 bytes, for a single message), partition (of a topic), and the CloudEvents attributes id, source, subject, type.
Answers the message ids. What cannot be known here is decided when the message is taken in and is never silent: it keeps its id and is found as cancelled, with the reason. Quotas do not refuse what is committed.';
