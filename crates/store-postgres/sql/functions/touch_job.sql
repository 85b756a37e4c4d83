create or replace function touch_job(queue text, id uuid, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'touch', null, options);
end $$;
comment on function touch_job(text, uuid, jsonb) is
'Records a heartbeat of an active job when this transaction commits. Its result and options are those of complete_job.';
