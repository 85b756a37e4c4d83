-- Granted to nobody. A reader's condition on the environment or queue applies here, before any job entry is read.
create or replace view allowed_queues with (security_barrier) as
select q.*, e.name as environment_name
from queue q join environment e on e.number = q.environment
where q.role < 4 and not q.deleted and q.environment = any (array(select allowed_environments(current_user)))
offset 0;
