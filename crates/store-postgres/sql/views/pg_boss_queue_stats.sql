-- A sample's ID is made of its queue's number and its time. `distinct on` makes `for update` an error, as in `pg_boss_queue`.
create or replace view pg_boss_queue_stats as
select q.environment_name as environment,
       (lpad(to_hex(q.number), 16, '0') || lpad(to_hex((extract(epoch from s.sampled_at) * 1000)::bigint), 16, '0'))::uuid as id, q.name,
       s.deferred_count::integer, s.queued_count::integer, s.ready_count::integer, s.active_count::integer, s.failed_count::integer,
       s.total_count::integer, s.created_delta::integer, s.completed_delta::integer, s.failed_delta::integer, s.delta_seconds::integer,
       s.sampled_at as delta_on, s.wait_bins, s.run_bins, s.ready_oldest_seconds::integer, s.sampled_at as captured_on
from allowed_pg_boss_queues q
cross join lateral (select distinct on (t.sampled_at) t.* from queue_statistics t
    where t.environment = q.environment_name and t.queue = q.queue offset 0) s;
comment on view pg_boss_queue_stats is 'Samples of job queues, with the columns of pg-boss''s table queue_stats.';
