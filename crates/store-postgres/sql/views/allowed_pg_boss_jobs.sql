-- Granted to nobody. The stored jobs that `pg_boss_job` may show in each state.
--
-- The barrier lets a reader's leakproof comparison of `id` down to `message`. `order by` keeps that subquery from being merged into
-- the join, so each scan has the conditions on the environment and the queue, and `explain analyze` counts no other rows.
--
-- No index has both the ID and the state, because each change of a job would write it. So the planner has to start from
-- `message_job_id` if the reader names IDs, and otherwise from `delivery_due` and `delivery_ready`, whatever its statistics say:
--
-- - `message_job_id` is partial, and only the reader's condition on `id` makes it usable.
-- - The planner takes each array of `q` to have ten elements, so a scan by state seems dearer than a lookup of
--   hundreds of IDs. `[:]` keeps it from moving a condition out of the `or`.
-- - `costly_null` makes every other scan seem dearer still.
-- - The ranges and `num_nulls` seem selective, which keeps the estimates too low for a hash join or for JIT compilation.
create or replace view allowed_pg_boss_jobs with (security_barrier) as
select q.environment, q.environment_name, q.number, q.queue, q.name, q.policy, s.shown, j.*
from (values ('created', 0, false), ('retry', 0, true), ('active', 2, null), ('completed', 3, null), ('failed', 4, null),
    ('cancelled', 5, null)) s(shown, state, is_retry)
cross join lateral (
    -- While a queue has edits in the intake, an open job may show as completed or cancelled.
    select t.*, case when t.is_edited and s.state in (3, 5) then '{0, 2}'::smallint[] end || s.state::smallint as states,
           case when t.is_edited and s.state in (3, 5) or s.state = 0 then t.numbers end as ready_numbers
    from (select * from pg_boss_scans() offset 0) t order by s.state) q
cross join lateral (
    select m.job_id as id, t.sequence, t.state, t.priority_descending, t.delivery_count, t.sent_at, t.leased_at, t.due_at, t.entered,
           t.job, t.start_at, t.keep_until
    from delivery t join message m on m.environment = t.environment and m.sequence = t.sequence
    where m.environment = any (array[q.environment]) and m.job_queue = coalesce(q.number, costly_null()) and num_nulls(m.job_id) = 0
        and (t.state <> 1 and t.environment = any (q.environments) and t.queue = any (q.numbers) and t.state = any (q.states)
                and t.queue between q.number and coalesce(q.number, costly_null()) and t.due_at between -q.time_max and q.time_max
            or t.state = 1 and t.environment = any (q.environments[:]) and t.queue = any (q.numbers[:]) and t.queue = any (q.ready_numbers)
                and t.queue between q.ready_numbers[1] and q.ready_numbers[1] and t.order_at between -q.time_max and q.time_max)
        and (s.is_retry = coalesce(strpos(t.job, '"retrying":') > 0, false)) is not false
    order by q.number) j;
