create or replace view queues with (security_barrier) as
select e.name as environment, q.name as queue,
       (array['queue', 'topic', 'partition', 'group'])[q.role + 1] as role,
       at(q.created_at) as created_at, at(q.updated_at) as updated_at, at(q.paused_at) as paused_since,
       q.settled_by_sql, q.spec::json as policies, q.annotations::json as annotations
from queue q join environment e on e.number = q.environment
where q.role < 4 and not q.deleted and q.environment = any (array(select allowed_environments(current_user)))
offset 0;
comment on view queues is 'Queues, topics, partitions and groups, with their policies.';
