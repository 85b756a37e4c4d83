create or replace function complete(message_id text, lease_generation bigint, output jsonb default null, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'delivery', 'environment']);
    perform settle(message_id, lease_generation, 1::smallint, output, null, options);
end $$;
comment on function complete(text, bigint, jsonb, jsonb) is
'Ends a lease because the work is done, together with what this transaction writes: both are committed, or neither. Raises MP010 if the lease is not held any more, so that the writes are rolled back; under repeatable read and serializable 40001 if it was lost after the snapshot was taken. While this transaction is open its lease is not taken away, even after its end; the server does not wait for it.
The queue has to be allowed ahead by allow_sql_settle. options: environment; confirmed; delivery (of a group''s lease).';
