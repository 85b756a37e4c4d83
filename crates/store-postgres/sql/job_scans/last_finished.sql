-- The @limit jobs of @queues that reached @state last, from the time @from_at up to but excluding the position
-- (@until_at, @until_sequence). `src/job_scans.rs` explains the heads and the edge.
with heads as materialized (
    select n.queue, h.due_at
    from unnest(@queues::bigint[]) n(queue)
    cross join lateral (
        select t.due_at, t.sequence
        from delivery t
        where t.environment = @environment and t.queue = n.queue and t.state = @state::bigint and t.state <> 1
            and t.due_at >= @from_at and (t.due_at, t.sequence) < (@until_at, @until_sequence)
        order by t.due_at desc, t.sequence desc
        limit 1
    ) h
    order by h.due_at desc, h.sequence desc
    limit @limit
),
ranked as (
    select queue, row_number() over (order by due_at desc) rank
    from heads n
),
edge as (
    select s.due_at
    from ranked n
    cross join lateral (
        select t.due_at
        from delivery t
        where t.environment = @environment and t.queue = n.queue and t.state = @state and t.state <> 1
            and t.due_at >= @from_at and (t.due_at, t.sequence) < (@until_at, @until_sequence)
        order by t.due_at desc, t.sequence desc
        limit @limit / n.rank
    ) s
    order by s.due_at desc
    offset @limit - 1
    limit 1
)
select m.sequence
from heads n
cross join lateral (
    select t.due_at, t.sequence
    from delivery t
    where t.environment = @environment and t.queue = n.queue and t.state = @state and t.state <> 1
        and t.due_at >= coalesce((table edge), @from_at) and (t.due_at, t.sequence) < (@until_at, @until_sequence)
    order by t.due_at desc, t.sequence desc
    limit @limit
) m
order by m.due_at desc, m.sequence desc
limit @limit
