create or replace function complete_job(queue text, id uuid, output jsonb default null, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'environment', 'lease_generation', 'null_output', 'retry_count']);
    return settle_job(queue, id, 'complete', output, options);
end $$;
comment on function complete_job(text, uuid, jsonb, jsonb) is
'Completes an active job when this transaction commits. Returns false if the attempt is not active: roll back then. options: environment, confirmed, null_output, and lease_generation or retry_count.';
