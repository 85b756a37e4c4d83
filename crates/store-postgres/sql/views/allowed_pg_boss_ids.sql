-- Granted to nobody. This is the one place where a reader's condition reaches a table: the barrier lets a leakproof comparison
-- of `id` down to the index. `order by` keeps the subquery from being merged into the join, so the same scan always has the
-- conditions on the environment and the queue, and `explain analyze` counts no other rows.
create or replace view allowed_pg_boss_ids with (security_barrier) as
select q.environment, q.environment_name, q.number, q.queue, q.name, q.policy, i.id, i.delivery
from allowed_pg_boss_queues q
cross join lateral (select m.job_id as id, m.sequence as delivery from message m
    where m.environment = q.environment and m.job_queue = q.number and m.job_id is not null
        and m.job_queue between q.number and q.number order by m.environment) i;
