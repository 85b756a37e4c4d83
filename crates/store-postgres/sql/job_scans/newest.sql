-- The @limit newest jobs of @queues, among those whose position in creation order is from @first to @last.
-- `src/job_scans.rs` explains the heads and the edge.
with heads as materialized (
    select n.queue, h.job_order
    from unnest(@queues::bigint[]) n(queue)
    cross join lateral (
        select t.job_order
        from message t
        where t.environment = @environment and t.job_queue = n.queue and t.job_order between @first and @last
        order by t.job_order desc
        limit 1
    ) h
    order by h.job_order desc
    limit @limit
),
ranked as (
    select queue, row_number() over (order by job_order desc) rank
    from heads n
),
edge as (
    select s.job_order
    from ranked n
    cross join lateral (
        select t.job_order
        from message t
        where t.environment = @environment and t.job_queue = n.queue and t.job_order between @first and @last
        order by t.job_order desc
        limit @limit / n.rank
    ) s
    order by s.job_order desc
    offset @limit - 1
    limit 1
)
select m.sequence
from heads n
cross join lateral (
    select t.sequence, t.job_order
    from message t
    where t.environment = @environment and t.job_queue = n.queue
        and t.job_order between coalesce((table edge), @first) and @last
    order by t.job_order desc
    limit @limit
) m
order by m.job_order desc
limit @limit
