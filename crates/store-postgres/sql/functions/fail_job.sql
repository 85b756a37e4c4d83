create or replace function fail_job(queue text, id uuid, output jsonb default null, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'delay', 'environment', 'lease_generation', 'retry_count', 'terminal']);
    return settle_job(queue, id, case when option_boolean(options, 'terminal') then 'fail_terminal' else 'fail' end, output, options);
end $$;
comment on function fail_job(text, uuid, jsonb, jsonb) is
'Fails an active job when this transaction commits. It is retried if it has retries left, after option delay if that is given, unless option terminal is true. Otherwise as complete_job.';
