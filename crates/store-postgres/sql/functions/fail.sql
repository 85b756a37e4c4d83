create or replace function fail(message_id text, lease_generation bigint, output jsonb default null, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'delivery', 'environment', 'retry_after']);
    perform settle(message_id, lease_generation, 2::smallint, output, option_millis(options, 'retry_after', 0, 604800), options);
end $$;
comment on function fail(text, bigint, jsonb, jsonb) is
'Ends a lease because the work failed, together with what this transaction writes. The message is tried again after the queue''s backoff, or after option retry_after (seconds, or an interval), or is dead if that was its last attempt. Raises as complete does.';
