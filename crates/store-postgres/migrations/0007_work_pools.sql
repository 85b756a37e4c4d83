-- The job options and cancellations that work pools use.

create or replace function job_fields() returns text[]
language sql immutable as $$
    select array['dead_letter', 'debounce', 'delay', 'delete_after', 'expire_in', 'group', 'heartbeat', 'id', 'priority', 'retention',
                 'retry_backoff', 'retry_delay', 'retry_delay_max', 'retry_limit', 'singleton_key', 'start_at', 'throttle',
                 'on_complete', 'rerun_lost', 'retry_factor_permille']
$$;

create or replace function job_options(job jsonb) returns jsonb
language plpgsql stable as $$
declare
    options pg_catalog.jsonb := '{}';
    field pg_catalog.text;
    value pg_catalog.jsonb;
begin
    for field in select jsonb_object_keys(job) loop
        value := case
            when field = 'retry_limit' then to_jsonb(option_integer(job, field, 0, 2147483647))
            when field = 'retry_factor_permille' then to_jsonb(option_integer(job, field, 1000, 1000000))
            when field in ('retry_backoff', 'rerun_lost') then to_jsonb(option_boolean(job, field))
            when field in ('retry_delay', 'retry_delay_max', 'delete_after') then to_jsonb(job_millis(job, field, 0, 3155760000))
            when field = 'retention' then to_jsonb(job_millis(job, field, 1, 3155760000))
            when field in ('expire_in', 'heartbeat') then to_jsonb(job_millis(job, field, 1, 1209600))
            when field in ('dead_letter', 'on_complete') then to_jsonb(job_text(job -> field, 'option ' || field, 255)) end;
        -- For these, null clears the queue's setting.
        if value is not null or field in ('dead_letter', 'heartbeat', 'on_complete', 'retry_delay_max', 'retry_factor_permille') then
            options := options || jsonb_build_object(field, value);
        end if;
    end loop;
    return options;
end $$;

create or replace function check_job_fits(target integer, queue text, policy text, job jsonb) returns void
language plpgsql volatile as $$
declare
    field pg_catalog.text;
    other pg_catalog.text;
begin
    if policy = 'key_strict_fifo' and not job ? 'key' then
        raise exception using errcode = '22023', message = format('option singleton_key is required in the key_strict_fifo queue %L', queue);
    end if;
    foreach field in array array['dead_letter', 'on_complete'] loop
        other := job -> 'options' ->> field;
        if other = queue then
            raise exception using errcode = '22023', message = format('option %s is %L: it has to be another queue', field, other);
        elsif other is not null then
            perform job_queue(target, other, field || ' queue');
        end if;
    end loop;
end $$;

create or replace function cancel_job(queue text, id uuid, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    behind bigint;
begin
    perform check_options(options, array['environment', 'finish_active']);
    target := environment_number(options ->> 'environment');
    -- The intake is read in transaction order, so this would overtake a waiting send of a transaction that began later.
    if job_delivery(target, (job_queue(target, queue, 'queue')).number, id) is null then
        select i.id into behind from intake i
            where i.environment = target and i.transaction > own and i.kind = 7
                and position(convert_to(format('"id": "%s"', cancel_job.id), 'UTF8') in i.data) > 0
            order by i.transaction desc, i.id desc limit 1;
    end if;
    perform put_job_command(target, jsonb_build_object('settle', jsonb_build_array(queue,
        jsonb_build_object('action', case when option_boolean(options, 'finish_active') then 'stop' else 'cancel' end,
            'jobs', jsonb_build_array(jsonb_build_object('id', id))))), behind => behind);
end $$;
comment on function cancel_job(text, uuid, jsonb) is
'Cancels a queued or active job when this transaction commits. Does nothing if the job is missing or finished, or while an open transaction is settling it. options: environment, and finish_active to let an active job finish without a retry.';

create function cancel_all_jobs(queue text, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    if (job_queue(target, queue, 'queue')).policy <> 'standard' then
        raise exception using errcode = '22023', message = format('queue %L has another policy than standard', queue);
    end if;
    perform put_job_command(target, jsonb_build_object('cancel_all', queue));
end $$;
comment on function cancel_all_jobs(text, jsonb) is
'Cancels the queued jobs of a standard queue when this transaction commits. options: environment.';

create or replace function public_functions() returns text[]
language sql immutable as $$
    select array['send(text, jsonb, jsonb)', 'send_bytes(text, bytea, jsonb)', 'send_batch(text, jsonb[], jsonb)', 'complete(text, bigint, jsonb, jsonb)',
                 'fail(text, bigint, jsonb, jsonb)', 'extend(text, bigint, interval, jsonb)', 'cancel(text, text, jsonb)',
                 'allow_sql_settle(text, jsonb)', 'allowed_environments(name)', 'message_id(bigint, bigint, bigint)',
                 'base32(bigint, integer)', 'data_text(smallint, bytea)', 'at(bigint)', 'state_name(smallint)',
                 'send_job(text, jsonb, jsonb)', 'send_jobs(text, jsonb, jsonb)', 'send_flow(jsonb, jsonb)', 'publish_job(text, jsonb, jsonb)',
                 'cancel_job(text, uuid, jsonb)', 'complete_job(text, uuid, jsonb, jsonb)', 'fail_job(text, uuid, jsonb, jsonb)',
                 'touch_job(text, uuid, jsonb)', 'delete_job(text, uuid, jsonb)', 'job_queue_uid(text, jsonb)',
                 'job_key(bigint, text, text)', 'record_json(text)', 'embedded_json(text)', 'duration(bigint)', 'queue_uid(bytea)',
                 'cancel_all_jobs(text, jsonb)']
$$;

revoke all on function cancel_all_jobs from public;
select revoke_defaults('function cancel_all_jobs');

-- Roles that already have access to an environment get the new function.
select grant_objects(r.rolname) from pg_roles r where r.oid in (select a.grantee from pg_type t, aclexplode(t.typacl) a
    where t.typnamespace = (select n.oid from pg_namespace n where n.nspname = @name@) and t.typname ~ '^environment_[0-9]+$'
        and a.grantee <> t.typowner);
