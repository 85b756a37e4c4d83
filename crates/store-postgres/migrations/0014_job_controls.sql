-- Deduplication keys, retry delays, trace contexts and flows in the job functions, and every job option in the views.

-- Readers lock these views in any order. An attempt ends before PostgreSQL would abort one of them for a deadlock.
do $$
begin
    set local lock_timeout = '300ms';
    for attempt in 1..20 loop
        begin
            alter view jobs set (security_barrier);
            alter view job_queues set (security_barrier);
            alter view job_schedules set (security_barrier);
            exit;
        exception when lock_not_available or deadlock_detected then
            if attempt = 20 then
                raise;
            end if;
            perform pg_sleep(0.2);
        end;
    end loop;
end $$;

create or replace function job_fields() returns text[]
language sql immutable as $$
    select array['dead_letter', 'debounce', 'delay', 'delete_after', 'expire_in', 'group', 'heartbeat', 'id', 'priority', 'retention',
                 'retry_backoff', 'retry_delay', 'retry_delay_max', 'retry_limit', 'singleton_key', 'start_at', 'throttle',
                 'on_complete', 'rerun_lost', 'retry_factor_permille', 'dedup_key', 'dedup_window', 'trace_context']
$$;

create function job_trace_context(context jsonb) returns jsonb
language plpgsql immutable as $$
declare
    entry pg_catalog.record;
    entries integer := 0;
    bytes bigint := 0;
begin
    if jsonb_typeof(context) <> 'object' then
        raise exception using errcode = '22023', message = format(
            'option trace_context is %s: it has to be a JSON object', left(context::text, 100));
    end if;
    for entry in select e.key, e.value from jsonb_each(context) e loop
        perform job_text(to_jsonb(entry.key), 'a key of option trace_context', 64);
        if jsonb_typeof(entry.value) <> 'string' then
            raise exception using errcode = '22023', message = format(
                'option trace_context.%s is %s: it has to be a string', entry.key, left(entry.value::text, 100));
        end if;
        entries := entries + 1;
        bytes := bytes + octet_length(entry.key)
            + coalesce(octet_length(job_text(nullif(entry.value, '""'), 'option trace_context.' || entry.key, 8192)), 0);
    end loop;
    if entries > 16 or bytes > 8192 then
        raise exception using errcode = '22023', message = format(
            'option trace_context has %s entries of %s bytes: at most 16 entries of 8192 bytes', entries, bytes);
    end if;
    return nullif(context, '{}');
end $$;
revoke all on function job_trace_context from public;
select revoke_defaults('function job_trace_context');

create or replace function new_job(job jsonb, default_id uuid) returns jsonb
language plpgsql volatile as $$
declare
    made pg_catalog.jsonb := '{}';
    throttle bigint;
begin
    if job ->> 'id' !~ '^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$' then
        raise exception using errcode = '22023', message = format('option id is %s: it has to be a UUID', left((job -> 'id')::text, 100));
    end if;
    if job - 'data' - 'id' <> '{}' then
        throttle := job_millis(job, 'throttle', 1, 3155760000);
        if throttle % 1000 <> 0 then
            raise exception using errcode = '22023', message = format('option throttle is %s: it has to be whole seconds', job -> 'throttle');
        elsif option_boolean(job, 'debounce') and throttle is null then
            raise exception using errcode = '22023', message = 'option debounce requires option throttle';
        elsif job ->> 'dedup_window' is not null and job ->> 'dedup_key' is null then
            raise exception using errcode = '22023', message = 'option dedup_window requires option dedup_key';
        end if;
        made := jsonb_strip_nulls(jsonb_build_object(
            'priority', option_integer(job, 'priority', -2147483648, 2147483647),
            'start', case when job ?| array['delay', 'start_at'] then job_start(job) end,
            'key', job_text(job -> 'singleton_key', 'option singleton_key', 1024),
            'throttle', throttle,
            'dedup_key', case when job ? 'dedup_key' then job_text(job -> 'dedup_key', 'option dedup_key', 1024) end,
            'dedup_window', case when job ? 'dedup_window' then job_millis(job, 'dedup_window', 1, 3155760000) end,
            'trace_context', case when job -> 'trace_context' <> 'null' then job_trace_context(job -> 'trace_context') end,
            'debounce', option_boolean(job, 'debounce'),
            'group', case when job -> 'group' <> 'null' then job_group(job -> 'group') end))
            || jsonb_build_object('options', job_options(job));
    end if;
    return made || jsonb_build_object('id', coalesce((job ->> 'id')::uuid, default_id), 'data', job_payload(job -> 'data', 'data', 4194304));
end $$;

create or replace function send_flow(jobs jsonb, options jsonb default '{}') returns jsonb
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    positions pg_catalog.jsonb;
    given pg_catalog.jsonb;
    queue pg_catalog.text;
    job pg_catalog.jsonb;
    parents pg_catalog.jsonb;
    choice pg_catalog.text;
    flow pg_catalog.jsonb[] := '{}';
    dependencies bigint;
    twice pg_catalog.text;
    in_cycle integer;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    perform check_job_count(jobs, 1);
    positions := flow_positions(jobs);
    select sum(jsonb_array_length(j -> 'depends_on')) into dependencies from jsonb_array_elements(jobs) j
        where jsonb_typeof(j -> 'depends_on') = 'array';
    if dependencies > 10000 then
        raise exception using errcode = '22023', message = format('depends_on has %s refs in total: at most 10000', dependencies);
    end if;
    begin
        for given in select jsonb_array_elements(jobs) loop
            perform check_job_fields(given, array['depends_on', 'on_parent_failure', 'queue', 'ref']);
            queue := job_text(given -> 'queue', 'queue', 255);
            if queue is null then
                raise exception using errcode = '22023', message = 'queue is required';
            end if;
            job := new_job(given - array['depends_on', 'on_parent_failure', 'queue', 'ref'], new_job_id());
            perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
            parents := flow_parents(given -> 'depends_on', positions);
            choice := coalesce(given ->> 'on_parent_failure', 'block');
            if choice not in ('block', 'cancel', 'run') then
                raise exception using errcode = '22023', message = format(
                    'on_parent_failure is %s: it has to be block, cancel or run', left((given -> 'on_parent_failure')::text, 100));
            elsif choice <> 'block' and parents = '[]' then
                raise exception using errcode = '22023', message = 'on_parent_failure requires depends_on';
            end if;
            flow := array_append(flow, jsonb_build_object(
                'queue', queue, 'job', job, 'parents', parents, 'ref', given ->> 'ref', 'on_parent_failure', choice));
        end loop;
    exception when invalid_parameter_value or undefined_object then
        raise exception using errcode = sqlstate, message = format('jobs[%s]: %s', cardinality(flow), sqlerrm);
    end;
    select f #>> '{job,id}' into twice from unnest(flow) f group by f ->> 'queue', f #>> '{job,id}' having count(*) > 1 limit 1;
    if twice is not null then
        raise exception using errcode = '22023', message = format('id %s is used twice in one queue', twice);
    end if;
    in_cycle := flow_cycle(flow);
    if in_cycle is not null then
        raise exception using errcode = '22023', message = format('depends_on has a cycle through ref %L', jobs -> in_cycle ->> 'ref');
    end if;
    perform put_job_command(target, jsonb_build_object('flow', flow), cardinality(flow));
    return (select jsonb_object_agg(p.key, flow[p.value::integer + 1] #> '{job,id}') from jsonb_each(positions) p);
end $$;
comment on function send_flow(jsonb, jsonb) is
'Sends jobs that depend on each other when this transaction commits, and returns their IDs by ref. Each job also has ref, queue and, optionally, depends_on and on_parent_failure. If one is refused, all are stored as cancelled. options: environment.';

create or replace function settle_job(queue text, id uuid, action text, output jsonb, options jsonb) returns boolean
language plpgsql volatile as $$
declare
    target integer := environment_number(options ->> 'environment');
    fence bigint := option_integer(options, 'lease_generation', 0, 9223372036854775807);
    retry_count bigint := option_integer(options, 'retry_count', 0, 2147483647);
    delay bigint := case when options ? 'delay' then job_millis(options, 'delay', 0, 3155760000) end;
    written pg_catalog.text := job_payload(output, 'output', 1048576);
    found_queue pg_catalog.record := job_queue(target, queue, 'queue');
    wanted bigint := job_delivery(target, found_queue.number, id);
    has_one_snapshot boolean := current_setting('transaction_isolation') in ('repeatable read', 'serializable');
    seen_at bigint := case when has_one_snapshot then (extract(epoch from transaction_timestamp()) * 1000)::bigint else now_millis() end;
    held pg_catalog.record;
    command pg_catalog.jsonb;
begin
    if fence is null and retry_count is null then
        raise exception using errcode = '22023', message = 'option lease_generation or retry_count is required';
    elsif delay is not null and action <> 'fail' then
        raise exception using errcode = '22023', message = 'options delay and terminal cannot be combined';
    end if;
    select d.state, d.lease_generation, d.delivery_count - 1 as retries, d.due_at, h.leases_void_below into held
        from delivery d cross join lateral (select n.leases_void_below from head n where n.environment = d.environment
            order by n.commit_seq desc limit 1) h
        where d.environment = target and d.sequence = wanted;
    if not found or held.state <> 2 or held.lease_generation < fence or held.retries < retry_count then
        if has_one_snapshot then
            raise exception using errcode = 'MP011', message = format('this transaction does not see that attempt of job %s', id),
                hint = 'Its snapshot may be older than the lease: begin the transaction after fetching the job.';
        end if;
        return false;
    elsif held.lease_generation > fence or held.retries > retry_count or held.lease_generation < held.leases_void_below
        or held.due_at <= seen_at then
        return false;
    end if;
    command := jsonb_build_object('settle', jsonb_build_array(queue, jsonb_build_object('action', action, 'output', written,
        'jobs', jsonb_build_array(jsonb_build_object('id', id, 'generation', held.lease_generation, 'delay', delay)))));
    -- A heartbeat does not end the lease, so it claims nothing.
    if action = 'touch' then
        perform from settlement s where s.environment = target and s.delivery = wanted and s.generation = held.lease_generation;
        if found then
            return false;
        end if;
        perform put_job_command(target, command);
        return true;
    elsif not found_queue.settled_by_sql then
        raise exception using errcode = 'MP012', message = format('leases of %s may not be ended by SQL', queue),
            hint = format('Fetch with settled_by_sql, or run select %I.allow_sql_settle(%L) during setup.', @name@, queue);
    end if;
    insert into settlement (environment, delivery, generation, owner) values (target, wanted, held.lease_generation, false)
        on conflict do nothing;
    if not found then
        return false;
    end if;
    -- The lease may have ended, and its key may have been removed, since it was read.
    perform from (select t.state, t.lease_generation from delivery t where t.environment = target and t.sequence = wanted offset 0) d
        where d.state = 2 and d.lease_generation = held.lease_generation;
    if not found then
        -- The caller may still commit, and no command would remove this key.
        delete from settlement s where s.environment = target and s.delivery = wanted and s.generation = held.lease_generation;
        return false;
    end if;
    perform put_job_command(target, command, delivery => wanted, generation => held.lease_generation);
    return true;
end $$;

create or replace function fail_job(queue text, id uuid, output jsonb default null, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['delay', 'environment', 'lease_generation', 'retry_count', 'terminal']);
    return settle_job(queue, id, case when option_boolean(options, 'terminal') then 'fail_terminal' else 'fail' end, output, options);
end $$;
comment on function fail_job(text, uuid, jsonb, jsonb) is
'Fails an active job when this transaction commits. It is retried if it has retries left, after option delay if that is given, unless option terminal is true. Otherwise as complete_job.';

create or replace view job_queues with (security_barrier) as
select q.environment_name as environment, q.name as queue, queue_uid(q.uid) as uid, j.stored ->> 'policy' as policy,
       at(q.created_at) as created_at, at(q.updated_at) as updated_at, at(q.paused_at) as paused_since, q.settled_by_sql,
       (j.stored #>> '{settings,retry_limit}')::integer as retry_limit,
       duration((j.stored #>> '{settings,retry_delay}')::bigint) as retry_delay,
       (j.stored #>> '{settings,retry_backoff}')::boolean as retry_backoff,
       duration((j.stored #>> '{settings,retry_delay_max}')::bigint) as retry_delay_max,
       duration((j.stored #>> '{settings,expire_in}')::bigint) as expire_in,
       duration((j.stored #>> '{settings,heartbeat}')::bigint) as heartbeat,
       duration((j.stored #>> '{settings,retention}')::bigint) as retention,
       duration((j.stored #>> '{settings,delete_after}')::bigint) as delete_after,
       j.stored #>> '{settings,dead_letter}' as dead_letter, (j.stored ->> 'warning_size')::numeric as warning_size,
       j.stored -> 'annotations' as annotations, array(select jsonb_array_elements_text(j.stored -> 'events')) as events,
       c.ready + c.delayed as queued_count, c.delayed - b.blocked as deferred_count, b.blocked as blocked_count, c.ready as ready_count,
       c.leased as active_count, c.completed as completed_count, c.cancelled as cancelled_count, c.dead as failed_count,
       c.ready + c.delayed + c.leased + c.completed + c.cancelled + c.dead as total_count,
       (j.stored #>> '{settings,retry_factor_permille}')::integer as retry_factor_permille,
       j.stored #>> '{settings,on_complete}' as on_complete, coalesce((j.stored #>> '{settings,rerun_lost}')::boolean, false) as rerun_lost,
       (q.spec::jsonb ->> 'concurrency_max')::integer as concurrency_max,
       (j.stored #>> '{rate_limit,max}')::integer as rate_limit_max, duration((j.stored #>> '{rate_limit,per}')::bigint) as rate_limit_per,
       (j.stored #>> '{group_rate_limit,max}')::integer as group_rate_limit_max,
       duration((j.stored #>> '{group_rate_limit,per}')::bigint) as group_rate_limit_per,
       at((j.stored ->> 'held_until')::bigint) as held_until
from allowed_queues q
cross join lateral (select record_json(r.value) -> 'job_queue' as stored from record r
    where r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number order by n.written desc limit 1) c
cross join lateral (select coalesce((select (r.value::jsonb #>> '{job,1,count}')::bigint from record r
    where r.environment = q.environment and r.key = job_key(q.number, 'blocked', '')), 0) as blocked offset 0) b
offset 0;

create or replace view jobs with (security_barrier) as
select q.environment_name as environment, q.name as queue, i.id, j.*
from allowed_queues q
cross join lateral (select m.job_id as id, m.sequence from message m
    where m.environment = q.environment and m.job_queue = q.number and m.job_id is not null
        and m.job_queue between q.number and q.number offset 0) i
cross join lateral (
    select message_id(d.sent_at, d.sequence, d.nonce) as message_id,
           case when d.state >= 2 then (array['active', 'completed', 'failed', 'cancelled'])[d.state - 1]
                when r.stored -> 'retrying' = 'true' then 'retry' else 'created' end as state,
           (-d.priority_descending)::integer as priority,
           (select case m.data_kind when 1 then t.data::json when 2 then to_json(t.data) end from message m
                cross join lateral (select data_text(m.data_kind, case when m.chunks = 0 then m.data else (select string_agg(c.data, '' order by c.number)
                    from chunk c where c.environment = m.environment and c.sequence = m.sequence) end) as data offset 0) t
                where m.environment = q.environment and m.sequence = d.sequence) as data,
           (select embedded_json(record_json(o.value) #>> '{job,1,text}') from record o
                where r.stored ? 'output_bytes' and o.environment = q.environment
                    and o.key = job_key(q.number, 'output', lpad(to_hex(d.entered), 12, '0'))) as output,
           r.stored ->> 'key' as singleton_key, at((r.stored ->> 'throttled_at')::bigint) as throttled_at,
           r.stored #>> '{group,id}' as group_id, r.stored #>> '{group,tier}' as group_tier,
           greatest(d.delivery_count - 1, 0)::integer as retry_count,
           (r.settings ->> 'retry_limit')::integer as retry_limit,
           duration((r.settings ->> 'retry_delay')::bigint) as retry_delay,
           (r.settings ->> 'retry_backoff')::boolean as retry_backoff,
           duration((r.settings ->> 'retry_delay_max')::bigint) as retry_delay_max,
           duration((r.settings ->> 'expire_in')::bigint) as expire_in,
           duration((r.settings ->> 'heartbeat')::bigint) as heartbeat,
           duration((r.settings ->> 'retention')::bigint) as retention,
           duration((r.settings ->> 'delete_after')::bigint) as delete_after,
           r.settings ->> 'dead_letter' as dead_letter,
           at(d.sent_at) as created_at, at(d.start_at) as start_at,
           at(d.keep_until) as keep_until,
           case when d.delivery_count > 0 then at(d.leased_at) end as started_at,
           case when d.state >= 3 then at(d.due_at) end as finished_at,
           case when d.state = 2 then at(d.due_at) end as lease_until,
           case when d.state = 2 then d.lease_generation end as lease_generation,
           coalesce((r.stored ->> 'pending_parents')::integer, 0) as pending_dependencies,
           coalesce((r.stored ->> 'blocking')::boolean, false) as blocking,
           r.stored #>> '{source,queue}' as source_queue, (r.stored #>> '{source,id}')::uuid as source_id,
           (r.stored ->> 'root')::uuid as root_id,
           (r.settings ->> 'retry_factor_permille')::integer as retry_factor_permille, r.settings ->> 'on_complete' as on_complete,
           coalesce((r.settings ->> 'rerun_lost')::boolean, false) as rerun_lost,
           r.stored #>> '{dedup,key}' as dedup_key, at((r.stored #>> '{dedup,until}')::bigint) as dedup_until,
           (select embedded_json(record_json(o.value) #>> '{job,1,report,progress}') from record o
                where r.stored ? 'report_bytes' and o.environment = q.environment
                    and o.key = job_key(q.number, 'report', lpad(to_hex(d.entered), 12, '0'))) as progress,
           (r.stored #>> '{flow,id}')::uuid as flow_id, r.stored #>> '{flow,ref}' as ref,
           case when r.stored ? 'flow' then coalesce(r.stored #>> '{flow,on_parent_failure}', 'block') end as on_parent_failure,
           (r.stored ->> 'trace_context')::jsonb as trace_context
    from (select t.* from delivery t
        where t.environment = q.environment and t.sequence = i.sequence offset 0) d
    cross join lateral (select t.stored, '{"retry_limit": 2, "retry_delay": 0, "retry_backoff": false, "expire_in": 900000, "retention": 1209600000, "delete_after": 604800000}'
            || coalesce(t.stored -> 'settings', '{}') as settings
        from (select record_json(d.job) as stored offset 0) t offset 0) r
    offset 0) j;

create or replace view job_schedules with (security_barrier) as
select e.name as environment, s.stored ->> 'queue' as queue, s.stored #>> '{spec,key}' as key,
       s.stored #>> '{spec,expression}' as expression, s.stored #>> '{spec,time_zone}' as time_zone,
       case when s.stored #> '{spec,catch_up}' = 'true' then 'once' else 'skip' end as missed,
       duration((s.stored #>> '{spec,min_interval}')::bigint) as min_interval,
       embedded_json(s.stored #>> '{spec,job,data}') as data, s.stored #> '{spec,annotations}' as annotations,
       at((s.stored ->> 'created_at')::bigint) as created_at, at((s.stored ->> 'updated_at')::bigint) as updated_at,
       at((s.stored ->> 'next_at')::bigint) as next_at, at((s.stored ->> 'last_at')::bigint) as last_at,
       (s.stored ->> 'last_job')::uuid as last_job_id, at((s.stored ->> 'paused_at')::bigint) as paused_since
from environment e
cross join lateral (select record_json(r.value) -> 'schedule' as stored from record r
    where r.environment = e.number and r.key >= 'schedule/' and r.key < 'schedule0' offset 0) s
where e.number = any (array(select allowed_environments(current_user)))
offset 0;
