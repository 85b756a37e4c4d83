-- The view of the app's batches, which the server stores as records.

create view batches with (security_barrier) as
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

create or replace function grant_objects(role name) returns void
language plpgsql volatile as $$
declare
    granted pg_catalog.text;
begin
    execute format('grant usage on schema %I to %I', @name@, role);
    foreach granted in array public_functions() loop
        execute format('grant execute on function %I.%s to %I', @name@, granted, role);
    end loop;
    execute format('grant select on queues, messages, deliveries, dead_letters, stats, refused, job_queues, jobs, job_schedules, queue_statistics, batches to %I', role);
end $$;


select revoke_defaults('batches');

-- Roles that already have access to an environment get the new view.
select grant_objects(r.rolname) from pg_roles r where r.oid in (select a.grantee from pg_type t, aclexplode(t.typacl) a
    where t.typnamespace = (select n.oid from pg_namespace n where n.nspname = @name@) and t.typname ~ '^environment_[0-9]+$'
        and a.grantee <> t.typowner);
