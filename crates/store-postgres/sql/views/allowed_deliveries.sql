-- Granted to nobody. What is dear to make, as an id is, is made outside of it, for rows that have met the reader's conditions.
--
-- `d.*` stands for the columns that `delivery` had in migration 3. List them before you change this view: the table has more
-- now, and PostgreSQL cannot insert columns into a view.
create or replace view allowed_deliveries with (security_barrier) as
select d.*, e.name as environment_name, coalesce(g.name, q.name, d.dead_queue) as queue_name
from delivery d join environment e on e.number = d.environment
left join queue q on q.environment = d.environment and q.number = d.queue
left join queue g on q.role = 4 and g.environment = d.environment and g.number = q.parent
where d.environment = any (array(select allowed_environments(current_user)))
    -- What was purged, or deleted with its queue, only waits to be removed.
    and (q.deleted or d.state in (0, 1) and d.entered <= q.purged_through or d.state = 4 and d.entered <= q.dead_purged_through) is not true
offset 0;
