-- Grants what every role with access to an environment needs.
create or replace function grant_objects(role name) returns void
language plpgsql volatile as $$
declare
    granted pg_catalog.text;
begin
    execute format('grant usage on schema %I to %I', @name@, role);
    foreach granted in array public_functions() loop
        execute format('grant execute on function %I.%s to %I', @name@, granted, role);
    end loop;
    execute format('grant select on queues, messages, deliveries, dead_letters, stats, refused, job_queues, jobs, job_schedules, queue_statistics, '
        || 'batches, environments, limits, pg_boss_job, pg_boss_queue, pg_boss_schedule, pg_boss_queue_stats, pg_boss_version, '
        || 'allowed_pg_boss_scans, allowed_pg_boss_sends to %I', role);
end $$;
