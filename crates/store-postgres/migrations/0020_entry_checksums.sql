-- No table changes, but an earlier version cannot read a job entry that has a checksum.

-- Generated from sql/functions/now_millis.sql
-- Rounds down, as the server does, so that the time of a send is never in the future.
create or replace function now_millis() returns bigint
language sql volatile as $$
    select floor(extract(epoch from clock_timestamp()) * 1000)::bigint
$$;
-- End of generated text.

-- Generated from sql/functions/schema_version.sql
-- Returns the number of the last migration. A schema-only copy keeps this, but not the rows of `migration`.
create or replace function schema_version() returns integer
language sql immutable
return 20;
-- End of generated text.

-- The server calls this as soon as no other transaction uses these views.
create or replace procedure replace_views_20() language plpgsql as $$
begin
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
           case when not r.stored ? 'source' then coalesce(r.stored #>> '{batch,member}', r.stored #>> '{batch,final}')::uuid end as batch_id,
           r.stored ->> 'task' as task, r.settings ->> 'on_failure' as on_failure, r.settings ->> 'on_failure_task' as on_failure_task,
           case when not r.stored ? 'source' then r.stored #>> '{caller,queue}' end as caller_queue,
           case when not r.stored ? 'source' then (r.stored #>> '{caller,id}')::uuid end as caller_id,
           (r.settings ->> 'cost')::bigint as cost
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
       coalesce((j.stored ->> 'fair')::boolean, false) as fair, j.stored -> 'tier_weights' as tier_weights,
       case when j.stored ->> 'rate_limit' is not null
            then (j.stored ->> 'rate_skips_resumes')::boolean is not true end as rate_limit_count_resumes,
       case when j.stored ->> 'group_rate_limit' is not null
            then (j.stored ->> 'group_rate_skips_resumes')::boolean is not true end as group_rate_limit_count_resumes,
       j.stored #>> '{settings,on_failure}' as on_failure, j.stored #>> '{settings,on_failure_task}' as on_failure_task,
       (j.stored #>> '{settings,cost}')::bigint as cost, j.stored ->> 'limit' as limit_name,
       (j.stored #>> '{circuit_breaker,failures}')::integer as circuit_breaker_failures,
       duration((j.stored #>> '{circuit_breaker,max_open}')::bigint) as circuit_breaker_max_open
from allowed_queues q
cross join lateral (select record_json(r.value) -> 'job_queue' as stored from record r
    where r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number order by n.written desc limit 1) c
cross join lateral (select coalesce((select (r.value::jsonb #>> '{job,1,count}')::bigint from record r
    where r.environment = q.environment and r.key = job_key(q.number, 'blocked', '')), 0) as blocked offset 0) b
offset 0;
comment on view job_queues is 'Job queues with their defaults and exact counts.';
-- End of generated text.
end $$;
