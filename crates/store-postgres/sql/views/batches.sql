create or replace view batches with (security_barrier) as
select q.environment_name as environment, q.name as queue, b.*
from allowed_queues q
cross join lateral (
    select (r.stored ->> 'number')::bigint as batch, (r.stored ->> 'version')::bigint as version,
           at((r.stored ->> 'started_at')::bigint) as started_at, at((r.stored ->> 'ended_at')::bigint) as ended_at,
           r.stored ->> 'outcome' as outcome, r.stored ->> 'reason' as reason,
           (r.stored ->> 'delivered')::integer as delivered, (r.stored ->> 'acked')::integer as acked,
           (r.stored ->> 'retried')::integer as retried, (r.stored ->> 'dead')::integer as dead
    from (select record_json(t.value) -> 'batch' as stored from record t
        where t.environment = q.environment and t.key >= 'batch/' || lpad(to_hex(q.number), 8, '0') || '/'
            and t.key < 'batch/' || lpad(to_hex(q.number), 8, '0') || '0' offset 0) r
    offset 0) b;
comment on view batches is 'The running and the last 100 ended batches of each queue that an app consumes.';
