create or replace view pg_boss_schedule with (security_barrier) as
select distinct on (e.number, s.key)
       e.name as environment, replace(s.stored ->> 'queue', '~', '/') as name, s.stored #>> '{spec,key}' as key,
       -- No valid cron expression contains this, and every valid rule does.
       case when s.stored #>> '{spec,expression}' ~* 'FREQ=' then 'rrule' else 'cron' end as kind,
       s.stored #>> '{spec,expression}' as cron, s.stored #>> '{spec,time_zone}' as timezone,
       payload_jsonb(embedded_json(s.stored #>> '{spec,job,data}')::text) as data,
       coalesce(payload_jsonb(embedded_json(s.stored #>> '{spec,annotations,pg-boss-options}')::text), '{}') as options,
       at((s.stored ->> 'created_at')::bigint) as created_on, at((s.stored ->> 'updated_at')::bigint) as updated_on,
       (s.stored ->> 'last_job')::uuid as last_job_id,
       at(greatest((s.stored ->> 'created_at')::bigint, (s.stored ->> 'last_at')::bigint, (s.stored #>> '{skipped,last_at}')::bigint)) as sent_on
from environment e
cross join lateral (select r.key, record_json(r.value) -> 'schedule' as stored from record r
    where r.environment = e.number and r.key >= 'schedule/' and r.key < 'schedule0' offset 0) s
where e.number = any (array(select allowed_environments(current_user)))
    -- Deletions in the intake are shown as if they had been applied.
    and (e.number, jsonb_build_array(s.stored -> 'queue', s.stored #> '{spec,key}')) not in (
        select i.environment, convert_from(i.data, 'UTF8')::jsonb -> 'unschedule' from intake i
        where i.environment = any (array(select allowed_environments(current_user))) and i.kind in (6, 7) and substr(i.data, 3, 4) = 'unsc')
offset 0;
comment on view pg_boss_schedule is 'Schedules, with the columns of pg-boss''s table schedule.';
