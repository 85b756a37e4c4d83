create or replace view limits with (security_barrier) as
select e.name as environment, l.stored ->> 'name' as limit_name,
       (l.stored #>> '{settings,max}')::bigint as max, duration((l.stored #>> '{settings,per}')::bigint) as per,
       (l.stored #>> '{settings,per_group}')::boolean as per_group, (l.stored #>> '{settings,count_resumes}')::boolean as count_resumes,
       at((l.stored ->> 'held_until')::bigint) as held_until,
       (l.stored #>> '{settings,concurrency}')::integer as concurrency,
       (l.stored #>> '{settings,group_concurrency}')::integer as group_concurrency
from environment e
cross join lateral (select record_json(r.value) -> 'limit' as stored from record r
    where r.environment = e.number and r.key >= 'limit/' and r.key < 'limit0' offset 0) l
where e.number = any (array(select allowed_environments(current_user))) and (l.stored ->> 'is_deleted')::boolean is not true
offset 0;
comment on view limits is 'Named limits on rate and concurrency, which job queues share.';
