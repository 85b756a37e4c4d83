-- Granted to nobody. Job queues under the names that pg-boss's API uses, without the adapter's own.
create or replace view allowed_pg_boss_queues with (security_barrier) as
select q.environment, q.environment_name, q.number, q.name as queue, replace(q.name, '~', '/') collate "default" as name,
       q.created_at, q.updated_at, q.paused_at, j.stored, j.stored ->> 'policy' as policy
from allowed_queues q
cross join lateral (select record_json(r.value) -> 'job_queue' as stored from record r
    where r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
where not starts_with(q.name, '__millpond__')
offset 0;
