-- The job with the ID @id in each of @queues. The ID is compared as a range, so that only `message_job_id` gives the order.
select m.sequence
from unnest(@queues::bigint[]) n(queue)
cross join lateral (
    select t.sequence
    from message t
    where t.environment = @environment and t.job_queue = n.queue and t.job_id between @id and @id
    order by t.job_id
    limit 1
) m
