-- The server prunes a queue's samples when it writes the next, so an idle queue can hold some beyond the retention.
create or replace view queue_statistics with (security_barrier) as
select q.environment_name as environment, q.name as queue, s.*
from allowed_queues q
cross join lateral (
    select at((r.stored ->> 'at')::bigint) as sampled_at,
           (r.stored #>> '{gauges,queued}')::bigint as queued_count, (r.stored #>> '{gauges,deferred}')::bigint as deferred_count,
           (r.stored #>> '{gauges,ready}')::bigint as ready_count, (r.stored #>> '{gauges,active}')::bigint as active_count,
           (r.stored #>> '{gauges,failed}')::bigint as failed_count, (r.stored #>> '{gauges,total}')::bigint as total_count,
           (r.stored ->> 'ready_oldest')::double precision / 1000 as ready_oldest_seconds,
           (r.stored ->> 'backlog_warning')::boolean as backlog_warning,
           (r.stored #>> '{deltas,created}')::bigint as created_delta, (r.stored #>> '{deltas,completed}')::bigint as completed_delta,
           (r.stored #>> '{deltas,failed}')::bigint as failed_delta, (r.stored ->> 'interval')::double precision / 1000 as delta_seconds,
           array(select nullif((r.stored -> 'wait' ->> bin)::integer, 0) from generate_series(0, 47) bin) as wait_bins,
           array(select nullif((r.stored -> 'run' ->> bin)::integer, 0) from generate_series(0, 47) bin) as run_bins
    from (select t.value::jsonb #> '{job,1,sample}' as stored from record t where t.environment = q.environment
        and t.key > job_key(q.number, 'sample', '') and t.key < job_key(q.number, 'sample', 'g') offset 0) r
    where at((r.stored ->> 'at')::bigint) >= statement_timestamp() - coalesce((select duration((t.value::jsonb ->> 'sample_retention')::bigint)
        from record t where t.environment = q.environment and t.key = 'sample_retention'), interval '168 hours')
    offset 0) s;
comment on view queue_statistics is 'Samples of the counts and latencies of job queues, queues and groups.';
