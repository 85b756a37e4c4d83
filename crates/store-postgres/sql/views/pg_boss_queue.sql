-- Here and in `pg_boss_schedule`, `distinct on` makes `for update` an error. It would lock rows that the server writes.
create or replace view pg_boss_queue with (security_barrier) as
select distinct on (q.environment, q.number)
       q.environment_name as environment, q.name, q.policy, (q.stored #>> '{settings,retry_limit}')::integer as retry_limit,
       pg_boss_seconds(q.stored #>> '{settings,retry_delay}') as retry_delay, (q.stored #>> '{settings,retry_backoff}')::boolean as retry_backoff,
       pg_boss_seconds(q.stored #>> '{settings,retry_delay_max}') as retry_delay_max,
       pg_boss_seconds(q.stored #>> '{settings,expire_in}') as expire_seconds,
       pg_boss_seconds(q.stored #>> '{settings,retention}') as retention_seconds,
       pg_boss_seconds(q.stored #>> '{settings,delete_after}') as deletion_seconds,
       replace(q.stored #>> '{settings,dead_letter}', '~', '/') as dead_letter,
       coalesce(q.stored #>> '{annotations,pg-boss-partition}' = 'true', false) as partition, 'job'::text as table_name,
       (c.delayed - b.blocked)::integer as deferred_count, b.blocked::integer as blocked_count, (c.ready + c.delayed)::integer as queued_count,
       c.ready::integer as ready_count, least((q.stored ->> 'warning_size')::numeric, 2147483647)::integer as warning_queued,
       c.leased::integer as active_count, c.dead::integer as failed_count,
       (c.ready + c.delayed + c.leased + c.completed + c.cancelled + c.dead)::integer as total_count,
       null::integer as retained_count, null::timestamptz as retained_on,
       coalesce((s.sample #>> '{deltas,created}')::integer, 0) as created_delta,
       coalesce((s.sample #>> '{deltas,completed}')::integer, 0) as completed_delta,
       coalesce((s.sample #>> '{deltas,failed}')::integer, 0) as failed_delta,
       at((s.sample ->> 'at')::bigint) as delta_on, pg_boss_seconds(s.sample ->> 'interval') as delta_seconds,
       case when s.sample is not null then array(select nullif((s.sample -> 'wait' ->> bin)::integer, 0) from generate_series(0, 47) bin) end as wait_bins,
       case when s.sample is not null then array(select nullif((s.sample -> 'run' ->> bin)::integer, 0) from generate_series(0, 47) bin) end as run_bins,
       pg_boss_seconds(s.sample ->> 'ready_oldest') as ready_oldest_seconds, '{}'::integer[] as ready_history,
       pg_boss_seconds(q.stored #>> '{settings,heartbeat}') as heartbeat_seconds,
       coalesce(q.stored #>> '{annotations,pg-boss-notify}' = 'true', false) as notify, at(q.paused_at) as paused_on,
       (select array_agg(substr(r.key, length(job_key(q.number, 'unique', 'active/')) + 1) collate "default" order by r.key) from record r
            where r.environment = q.environment and r.key >= job_key(q.number, 'unique', 'active/')
                and r.key < job_key(q.number, 'unique', 'active0')) as singletons_active,
       -- The counts are current, which `monitor_on` says in pg-boss.
       null::timestamptz as monitor_claim_on, statement_timestamp() as monitor_on, null::timestamptz as maintain_on,
       at(q.created_at) as created_on, at(q.updated_at) as updated_on
from allowed_pg_boss_queues q
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number order by n.written desc limit 1) c
cross join lateral (select coalesce((select (r.value::jsonb #>> '{job,1,count}')::bigint from record r
    where r.environment = q.environment and r.key = job_key(q.number, 'blocked', '')), 0) as blocked offset 0) b
cross join lateral (select (select r.value::jsonb #> '{job,1,sample}' from record r where r.environment = q.environment
    and r.key > job_key(q.number, 'sample', '') and r.key < job_key(q.number, 'sample', 'g') order by r.key limit 1) as sample offset 0) s
offset 0;
comment on view pg_boss_queue is 'Job queues, with the columns of pg-boss''s table queue.';
