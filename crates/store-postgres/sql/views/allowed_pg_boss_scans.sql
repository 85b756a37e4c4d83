-- Granted for `pg_boss_scans`. For each job queue and each state of pg-boss, the keys under which `delivery` has its jobs. `edited`
-- has the queue's IDs in `allowed_job_edits` as its keys. While there are any, an open job may show as completed or cancelled.
create or replace view allowed_pg_boss_scans with (security_barrier) as
select q.*, s.shown, s.is_retry, array[q.environment] as environments, array[q.number] as numbers,
       case when q.edited is not null and s.state in (3, 5) then '{0, 2}'::smallint[] end || s.state::smallint as states,
       case when q.edited is not null and s.state in (3, 5) or s.state = 0 then array[q.number] end as ready_numbers,
       9223372036854775807 as time_max
from (select t.environment, t.environment_name, t.number, t.queue, t.name, t.policy,
             (select jsonb_object_agg(e.environment || '/' || e.queue, e.ids) from (
                 select i.environment, i.queue, jsonb_object_agg(i.key, true) as ids from intake i
                 where i.environment = any (array(select allowed_environments(current_user))) and i.kind in (6, 7) and i.key is not null
                 group by i.environment, i.queue) e) -> (t.environment || '/' || t.queue) as edited
      from allowed_pg_boss_queues t offset 0) q
cross join (values ('created', 0, false), ('retry', 0, true), ('active', 2, null), ('completed', 3, null), ('failed', 4, null),
    ('cancelled', 5, null)) s(shown, state, is_retry)
offset 0;
