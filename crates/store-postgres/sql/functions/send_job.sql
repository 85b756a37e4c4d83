create or replace function send_job(queue text, data jsonb, options jsonb default '{}') returns uuid
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    job pg_catalog.jsonb;
begin
    perform check_options(options, array['environment'] || job_fields());
    target := send_environment(options ->> 'environment');
    job := new_job(options - 'environment' || jsonb_build_object('data', data), new_job_id());
    perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
    perform put_job_command(target, jsonb_build_object('send', jsonb_build_array(queue, jsonb_build_array(job))));
    return job ->> 'id';
end $$;
comment on function send_job(text, jsonb, jsonb) is
'Sends a job when this transaction commits, and returns its ID. options: environment, and the fields of a job. A job that the queue''s policy refuses is stored as cancelled.';
