-- Granted for `pg_boss_scans`. For each job queue, the keys under which `delivery` has its jobs, and whether it has any in
-- `allowed_job_edits`.
create or replace view allowed_pg_boss_scans with (security_barrier) as
select q.environment, q.environment_name, q.number, q.queue, q.name, q.policy,
       array[q.environment] as environments, array[q.number] as numbers, 9223372036854775807 as time_max,
       q.environment || '/' || q.queue = any (array(select distinct i.environment || '/' || i.queue from intake i
           where i.environment = any (array(select allowed_environments(current_user))) and i.kind in (6, 7) and i.key is not null)) as is_edited
from allowed_pg_boss_queues q
offset 0;
