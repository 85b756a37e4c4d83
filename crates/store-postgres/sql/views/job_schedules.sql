create or replace view job_schedules with (security_barrier) as
select e.name as environment, s.stored ->> 'queue' as queue, s.stored #>> '{spec,key}' as key,
       s.stored #>> '{spec,expression}' as expression, s.stored #>> '{spec,time_zone}' as time_zone,
       case when s.stored #> '{spec,catch_up}' = 'true' then 'once' else 'skip' end as missed,
       duration((s.stored #>> '{spec,min_interval}')::bigint) as min_interval,
       embedded_json(s.stored #>> '{spec,job,data}') as data, s.stored #> '{spec,annotations}' as annotations,
       at((s.stored ->> 'created_at')::bigint) as created_at, at((s.stored ->> 'updated_at')::bigint) as updated_at,
       at((s.stored ->> 'next_at')::bigint) as next_at, at((s.stored ->> 'last_at')::bigint) as last_at,
       (s.stored ->> 'last_job')::uuid as last_job_id, at((s.stored ->> 'paused_at')::bigint) as paused_since
from environment e
cross join lateral (select record_json(r.value) -> 'schedule' as stored from record r
    where r.environment = e.number and r.key >= 'schedule/' and r.key < 'schedule0' offset 0) s
where e.number = any (array(select allowed_environments(current_user)))
offset 0;
comment on view job_schedules is 'Schedules, with their last and next occurrence.';
