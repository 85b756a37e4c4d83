create or replace function send_jobs(queue text, jobs jsonb, options jsonb default '{}') returns setof uuid
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    policy pg_catalog.text;
    job pg_catalog.jsonb;
    made pg_catalog.jsonb[] := '{}';
begin
    perform check_options(options, array['environment']);
    target := send_environment(options ->> 'environment');
    policy := (job_queue(target, queue, 'queue')).policy;
    perform check_job_count(jobs, 0);
    begin
        for job in select jsonb_array_elements(jobs) loop
            perform check_job_fields(job, '{}');
            job := new_job(job, new_job_id());
            perform check_job_fits(target, queue, policy, job);
            made := array_append(made, job);
            return next job ->> 'id';
        end loop;
    exception when invalid_parameter_value or undefined_object then
        raise exception using errcode = sqlstate, message = format('jobs[%s]: %s', cardinality(made), sqlerrm);
    end;
    if cardinality(made) > 0 then
        perform put_job_command(target, jsonb_build_object('send', jsonb_build_array(queue, made)), cardinality(made));
    end if;
end $$;
comment on function send_jobs(text, jsonb, jsonb) is
'Sends a JSON array of up to 1,000 jobs when this transaction commits, and returns their IDs in order. options: environment.';
