-- Writes a message into the intake: the part that all sends share. Answers its id.
create or replace function put_message(target integer, queue text, attributes text, data_kind smallint, data bytea, options jsonb) returns text
language plpgsql volatile as $$
#variable_conflict use_variable
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    role smallint;
    delay bigint;
    time_to_live bigint;
    visible_at bigint;
    priority integer := 0;
    key pg_catalog.text;
    sent_at bigint := now_millis();
    sequence bigint;
    nonce bigint := (random() * 68719476735)::bigint;
    id pg_catalog.text;
begin
    if octet_length(data) > 262144 then
        raise exception using errcode = '22023', message = format(
            'data has %s bytes: at most 262144 are sent by SQL', octet_length(data)), hint = 'Send what is larger over HTTP.';
    end if;
    if options <> '{}' then
        delay := option_millis(options, 'delay', 0, 604800);
        time_to_live := option_millis(options, 'time_to_live', 1, 1209600);
        visible_at := option_time(options, 'visible_at');
        priority := coalesce(option_integer(options, 'priority', -2147483648, 2147483647), 0);
        key := option_text(options, 'idempotency_key', 255);
        perform option_text(options, 'partition', 255);
    end if;
    -- Looked at once more: an import may have begun since the environment was looked up.
    select q.role into role from queue q join environment e on e.number = q.environment
        where q.environment = target and q.name = queue and not q.deleted and not e.importing;
    if role is null then
        raise exception using errcode = '42704', message = format('there is no queue %L', queue);
    elsif role > 2 then
        raise exception using errcode = '22023', message = format('%L is not sent to: name a queue, a topic or a partition', queue);
    elsif role > 0 and priority <> 0 then
        raise exception using errcode = '22023', message = 'option priority: a topic has no priorities';
    elsif options ? 'partition' and role <> 1 then
        raise exception using errcode = '22023', message = 'option partition goes with a topic';
    end if;
    sequence := nextval('external_sequence');
    id := message_id(sent_at, sequence, nonce);
    insert into intake (id, environment, transaction, kind, queue, partition, sequence, sent_at, nonce, attributes, data_kind, data,
                        delay, visible_at, priority, time_to_live, key)
    values (sequence, target, own, 0, queue, options ->> 'partition', sequence, sent_at, nonce,
            coalesce(attributes, event_attributes(id, options)), data_kind, data, delay, visible_at, priority, time_to_live, key);
    return id;
end $$;
