-- The trailing debounce in the job functions, and batches and fair queues in the views.

-- Readers lock these views in any order. An attempt ends before PostgreSQL would abort one of them for a deadlock.
do $$
begin
    set local lock_timeout = '300ms';
    for attempt in 1..20 loop
        begin
            alter view jobs set (security_barrier);
            alter view job_queues set (security_barrier);
            exit;
        exception when lock_not_available or deadlock_detected then
            if attempt = 20 then
                raise;
            end if;
            perform pg_sleep(0.2);
        end;
    end loop;
end $$;

-- Generated from sql/functions/job_fields.sql
-- The fields of a job, other than `data`.
create or replace function job_fields() returns text[]
language sql immutable as $$
    select array['dead_letter', 'debounce', 'delay', 'delete_after', 'expire_in', 'group', 'heartbeat', 'id', 'priority', 'retention',
                 'retry_backoff', 'retry_delay', 'retry_delay_max', 'retry_limit', 'singleton_key', 'start_at', 'throttle',
                 'on_complete', 'rerun_lost', 'retry_factor_permille', 'dedup_key', 'dedup_window', 'trace_context',
                 'debounce_delay', 'debounce_delay_max']
$$;
-- End of generated text.

-- Generated from sql/functions/new_job.sql
-- Converts a job with the HTTP API's field names to the core's `NewJob`. The caller has rejected unknown fields.
create or replace function new_job(job jsonb, default_id uuid) returns jsonb
language plpgsql volatile as $$
declare
    made pg_catalog.jsonb := '{}';
    throttle bigint;
    debounce bigint;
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
        if job ->> 'debounce_delay' is not null then
            debounce := job_millis(job, 'debounce_delay', 0, 3155760000);
            if job ->> 'singleton_key' is null then
                raise exception using errcode = '22023', message = 'option debounce_delay requires option singleton_key';
            elsif coalesce(job ->> 'delay', job ->> 'start_at', job ->> 'throttle', job ->> 'dedup_key') is not null then
                raise exception using errcode = '22023',
                    message = 'option debounce_delay cannot be combined with delay, start_at, throttle or dedup_key';
            end if;
        elsif job ->> 'debounce_delay_max' is not null then
            raise exception using errcode = '22023', message = 'option debounce_delay_max requires option debounce_delay';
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
            'debounce_delay', debounce,
            'debounce_delay_max', case when debounce is not null then job_millis(job, 'debounce_delay_max', debounce / 1000.0, 3155760000) end,
            'group', case when job -> 'group' <> 'null' then job_group(job -> 'group') end))
            || jsonb_build_object('options', job_options(job));
    end if;
    return made || jsonb_build_object('id', coalesce((job ->> 'id')::uuid, default_id), 'data', job_payload(job -> 'data', 'data', 4194304));
end $$;
-- End of generated text.

-- Generated from sql/functions/check_job_fits.sql
-- Checks the rules for a `NewJob` that depend on its queue.
create or replace function check_job_fits(target integer, queue text, policy text, job jsonb) returns void
language plpgsql volatile as $$
declare
    field pg_catalog.text;
    other pg_catalog.text;
begin
    if policy = 'key_strict_fifo' and not job ? 'key' then
        raise exception using errcode = '22023', message = format('option singleton_key is required in the key_strict_fifo queue %L', queue);
    elsif job ? 'debounce_delay' and policy not in ('standard', 'singleton', 'key_strict_fifo') then
        raise exception using errcode = '22023', message = format(
            'option debounce_delay is not allowed in the %s queue %L: its policy has to be standard, singleton or key_strict_fifo', policy, queue);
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
-- End of generated text.

-- Generated from sql/functions/send_flow.sql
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
            elsif given ->> 'debounce_delay' is not null then
                raise exception using errcode = '22023', message = 'option debounce_delay is not allowed in a flow';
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
-- End of generated text.

-- Generated from sql/views/jobs.sql
-- Three steps, each behind `offset 0`: queues, their jobs' IDs, and the rest of each job. A condition on `queue` or `id`
-- saves the later steps.
--
-- A job stores only the settings that differ from the defaults, which this view and `pg_boss_job` add. The queue is
-- also compared as a range, which the planner takes to be selective. It would otherwise expect a queue of average size, and
-- scan all messages for a small one.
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
           (r.stored ->> 'trace_context')::jsonb as trace_context,
           case when not r.stored ? 'source' then coalesce(r.stored #>> '{batch,member}', r.stored #>> '{batch,final}')::uuid end as batch_id
    from (select t.* from delivery t
        where t.environment = q.environment and t.sequence = i.sequence offset 0) d
    cross join lateral (select t.stored, '{"retry_limit": 2, "retry_delay": 0, "retry_backoff": false, "expire_in": 900000, "retention": 1209600000, "delete_after": 604800000}'
            || coalesce(t.stored -> 'settings', '{}') as settings
        from (select record_json(d.job) as stored offset 0) t offset 0) r
    offset 0) j;
comment on view jobs is 'Jobs in every state. Filter by queue: a lookup by id scans the jobs of the queues that match.';
-- End of generated text.

-- Generated from sql/views/job_queues.sql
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
       at((j.stored ->> 'held_until')::bigint) as held_until,
       coalesce((j.stored ->> 'fair')::boolean, false) as fair, j.stored -> 'tier_weights' as tier_weights
from allowed_queues q
cross join lateral (select record_json(r.value) -> 'job_queue' as stored from record r
    where r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number order by n.written desc limit 1) c
cross join lateral (select coalesce((select (r.value::jsonb #>> '{job,1,count}')::bigint from record r
    where r.environment = q.environment and r.key = job_key(q.number, 'blocked', '')), 0) as blocked offset 0) b
offset 0;
comment on view job_queues is 'Job queues with their defaults and exact counts.';
-- End of generated text.
