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
       duration((j.stored #>> '{circuit_breaker,max_open}')::bigint) as circuit_breaker_max_open,
       duration((j.stored #>> '{settings,delete_failed_after}')::bigint) as delete_failed_after
from allowed_queues q
cross join lateral (select record_json(r.value) -> 'job_queue' as stored from record r
    where r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number order by n.written desc limit 1) c
cross join lateral (select coalesce((select (r.value::jsonb #>> '{job,1,count}')::bigint from record r
    where r.environment = q.environment and r.key = job_key(q.number, 'blocked', '')), 0) as blocked offset 0) b
offset 0;
comment on view job_queues is 'Job queues with their defaults and exact counts.';
