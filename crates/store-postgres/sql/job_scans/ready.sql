-- The first @limit jobs of @queues that are ready, among those whose position in creation order is from @first to @last.
-- @sign is 1 for the oldest first and -1 for the newest first. The inner order selects the index `delivery_ready`.
select m.sequence
from unnest(@queues::bigint[]) n(queue)
cross join lateral (
    select t.sequence, t.entered
    from delivery t
    where t.environment = @environment and t.queue = n.queue and t.state = 1
    order by t.priority_descending, t.retried, t.order_at
    offset 0
) m
where m.entered between @first and @last
order by m.entered * @sign
limit @limit
