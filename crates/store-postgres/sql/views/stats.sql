create or replace view stats with (security_barrier) as
select e.name as environment, q.name as queue, c.ready, c.delayed, c.leased, c.dead, c.completed, c.cancelled,
       c.waiting_bytes, c.leased_bytes, c.dead_bytes, c.finished_bytes,
       c.total_sent, c.total_delivered, c.total_undone, c.total_acked, c.total_dead, c.total_expired,
       at(nullif(c.consumer_seen_at, 0)) as consumer_seen_at
from queue q join environment e on e.number = q.environment
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number
    order by n.written desc limit 1) c
where q.role < 4 and not q.deleted and q.environment = any (array(select allowed_environments(current_user)))
offset 0;
comment on view stats is 'Counts of each queue, exact as of the last commit of the server. What a topic''s groups have before them is not here.';
