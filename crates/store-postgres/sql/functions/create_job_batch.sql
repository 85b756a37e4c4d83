create or replace function create_job_batch(batch jsonb, options jsonb default '{}') returns uuid
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    choice pg_catalog.text := coalesce(batch ->> 'on_parent_failure', 'run');
    created pg_catalog.jsonb;
    final_delivery bigint;
    existing pg_catalog.uuid;
    batch_id pg_catalog.uuid;
begin
    perform check_options(options, array['environment']);
    target := send_environment(options ->> 'environment');
    if jsonb_typeof(batch) is distinct from 'object' then
        raise exception using errcode = '22023', message = format('batch is %s: it has to be a JSON object', left(coalesce(batch, 'null')::text, 100));
    end if;
    perform check_options(batch, array['final_job', 'jobs', 'name', 'on_parent_failure', 'seal']);
    if choice not in ('block', 'cancel', 'run') then
        raise exception using errcode = '22023', message = format(
            'on_parent_failure is %s: it has to be block, cancel or run', left((batch -> 'on_parent_failure')::text, 100));
    end if;
    begin
        created := new_batch_job(target, batch -> 'final_job');
    exception when invalid_parameter_value or undefined_object then
        raise exception using errcode = sqlstate, message = format('final_job: %s', sqlerrm);
    end;
    created := created || jsonb_build_object('name', job_text(batch -> 'name', 'name', 255), 'on_parent_failure', choice);
    final_delivery := job_delivery(target, (job_queue(target, created ->> 'queue', 'queue')).number, (created #>> '{job,id}')::uuid);
    select record_json(d.job) #>> '{batch,final}' into existing from delivery d where d.environment = target and d.sequence = final_delivery;
    batch_id := coalesce(existing, new_job_id());
    perform put_job_batch(target, batch_id, case when existing is null then created end,
        coalesce(nullif(batch -> 'jobs', 'null'), '[]'), option_boolean(batch, 'seal'));
    return batch_id;
end $$;
comment on function create_job_batch(jsonb, jsonb) is
'Creates a batch of jobs when this transaction commits, and returns its ID. batch: final_job and, optionally, jobs, name, on_parent_failure and seal. Each job also has queue. options: environment.';
