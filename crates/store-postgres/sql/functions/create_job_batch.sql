-- If the final job has an ID, an empty command with a `marker` follows the creation, so that a repeat finds the batch by the
-- index `intake_job` until the server has stored it.
create or replace function create_job_batch(batch jsonb, options jsonb default '{}') returns uuid
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    choice pg_catalog.text := coalesce(batch ->> 'on_parent_failure', 'run');
    created pg_catalog.jsonb;
    final_id pg_catalog.uuid;
    queue_number bigint;
    marker pg_catalog.text;
    deletion bigint;
    stored pg_catalog.uuid;
    creator pg_catalog.xid8;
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
    final_id := batch #>> '{final_job,id}';
    if final_id is not null then
        queue_number := (job_queue(target, created ->> 'queue', 'queue')).number;
        marker := format('#%s/%s', queue_number, final_id);
        perform lock_job(target, final_id);
        deletion := (pending_deletion(target, created ->> 'queue', final_id::text)).number;
        -- The intake is read first, because the server may be storing the batch. `pending_changes` explains the range.
        select m.transaction, convert_from(m.data, 'UTF8')::jsonb #>> '{batch,0}' into creator, existing
            from (select i.id, i.transaction, i.data from intake i
                where i.environment = target and i.kind in (6, 7) and i.key between marker and marker order by i.key offset 0) m
            where m.id > coalesce(deletion, 0) order by m.id limit 1;
        if (pending_deletion(target, created ->> 'queue', final_id::text)).number is null then
            final_delivery := job_delivery(target, queue_number, final_id);
            select record_json(d.job) #>> '{batch,final}' into stored from delivery d where d.environment = target and d.sequence = final_delivery;
        end if;
        existing := coalesce(stored, existing);
    end if;
    batch_id := coalesce(existing, new_job_id());
    perform put_job_batch(target, batch_id, case when existing is null then created end,
        coalesce(nullif(batch -> 'jobs', 'null'), '[]'), option_boolean(batch, 'seal'), creator);
    if final_id is not null and existing is null then
        perform put_job_command(target, jsonb_build_object('batch', jsonb_build_array(batch_id, jsonb_build_object('marker', marker))));
    end if;
    return batch_id;
end $$;
comment on function create_job_batch(jsonb, jsonb) is
'Creates a batch of jobs when this transaction commits, and returns its ID. batch: final_job and, optionally, jobs, name, on_parent_failure and seal. Each job also has queue. options: environment.';
