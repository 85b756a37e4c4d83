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
           (r.settings ->> 'cost')::bigint as cost,
           duration((r.settings ->> 'delete_failed_after')::bigint) as delete_failed_after
    from (select t.* from delivery t
        where t.environment = q.environment and t.sequence = i.sequence offset 0) d
    cross join lateral (select t.stored, '{"retry_limit": 2, "retry_delay": 0, "retry_backoff": false, "expire_in": 900000, "retention": 1209600000, "delete_after": 604800000}'
            || coalesce(t.stored -> 'settings', '{}') as settings
        from (select record_json(d.job) as stored offset 0) t offset 0) r
    offset 0) j;
comment on view jobs is 'Jobs in every state. Filter by queue: a lookup by id scans the jobs of the queues that match.';
