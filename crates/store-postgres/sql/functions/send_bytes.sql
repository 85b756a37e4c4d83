create or replace function send_bytes(queue text, data bytea, options jsonb default '{}') returns text
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    id pg_catalog.text;
begin
    perform check_options(options, array['content_type', 'delay', 'environment', 'id', 'idempotency_key', 'partition', 'priority',
                                         'source', 'subject', 'time_to_live', 'type', 'visible_at']);
    id := put_message(send_environment(options ->> 'environment'), send_bytes.queue, null, 3::smallint, coalesce(data, ''),
                      '{"content_type": "application/octet-stream"}' || jsonb_strip_nulls(options));
    perform wake();
    return id;
end $$;
comment on function send_bytes(text, bytea, jsonb) is
'Sends one message of any bytes, as send does. Option content_type says what they are: application/octet-stream unless another is given.';
