-- To read. Rows of those environments that the role which asks may use; nobody writes here.
--
-- A security barrier still lets simple comparisons down to the scans of tables, and `explain analyze` tells how many rows met them, of all
-- environments: a body can be read so, byte by byte. No condition passes `offset 0`, so every table stands behind one.

create function at(millis bigint) returns timestamptz
language sql immutable parallel safe
return to_timestamp(millis / 1000.0);

create function state_name(state smallint) returns text
language sql immutable parallel safe
return (array['delayed', 'ready', 'leased', 'completed', 'dead', 'cancelled'])[state + 1];

-- What views call runs as who reads them, on their search path. Their bodies are read here and now, so that nobody puts a function or an
-- operator of their own in the place of one of these. A text with U+0000 cannot be one here.
create function data_text(kind smallint, data bytea) returns text
language sql immutable parallel safe
return case when kind in (1, 2) and position(decode('00', 'hex') in data) = 0 then convert_from(data, 'UTF8') end;

create view queues with (security_barrier) as
select e.name as environment, q.name as queue,
       (array['queue', 'topic', 'partition', 'group'])[q.role + 1] as role,
       at(q.created_at) as created_at, at(q.updated_at) as updated_at, at(q.paused_at) as paused_since,
       q.settled_by_sql, q.spec::json as policies, q.annotations::json as annotations
from queue q join environment e on e.number = q.environment
where q.role < 4 and not q.deleted and q.environment = any (array(select allowed_environments(current_user)))
offset 0;
comment on view queues is 'Queues, topics, partitions and groups, with their policies.';

create view stats with (security_barrier) as
select e.name as environment, q.name as queue, c.ready, c.delayed, c.leased, c.dead, c.completed, c.cancelled,
       c.waiting_bytes, c.leased_bytes, c.dead_bytes, c.finished_bytes,
       c.total_sent, c.total_delivered, c.total_undone, c.total_acked, c.total_dead, c.total_expired,
       at(nullif(c.consumer_seen_at, 0)) as consumer_seen_at
from queue q join environment e on e.number = q.environment
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number
    order by n.written desc limit 1) c
where q.role < 4 and not q.deleted and q.environment = any (array(select allowed_environments(current_user)))
offset 0;
comment on view stats is 'Counts of each queue, exact as of the last commit of the server. What a topic''s groups have before them is not here.';

-- Granted to nobody. What is dear to make, as an id is, is made outside of it, for rows that have met the reader's conditions.
create view allowed_deliveries with (security_barrier) as
select d.*, e.name as environment_name, coalesce(g.name, q.name, d.dead_queue) as queue_name
from delivery d join environment e on e.number = d.environment
left join queue q on q.environment = d.environment and q.number = d.queue
left join queue g on q.role = 4 and g.environment = d.environment and g.number = q.parent
where d.environment = any (array(select allowed_environments(current_user)))
    -- What was purged, or deleted with its queue, only waits to be removed.
    and (q.deleted or d.state in (0, 1) and d.entered <= q.purged_through or d.state = 4 and d.entered <= q.dead_purged_through) is not true
offset 0;

create view deliveries with (security_barrier) as
select d.environment_name as environment, d.queue_name as queue,
       message_id(d.sent_at, coalesce(d.message, d.sequence), d.nonce) as message_id, d.sequence as delivery,
       state_name(d.state) as state, -d.priority_descending as priority, at(d.sent_at) as sent_at,
       case when d.state = 0 then at(d.due_at) end as visible_at,
       case when d.state = 2 then at(d.due_at) end as lease_until,
       case when d.state in (3, 4, 5) then at(d.due_at) end as finished_at,
       at(d.expires_at) as expires_at, d.lease_generation, d.delivery_count, d.failure_count, d.lost_lease_count,
       d.size_bytes, at(d.dead_at) as dead_at, d.dead_queue,
       (array['attempts_spent', 'leases_lost', 'cancelled', 'deduplicated', 'queue_deleted', 'refused'])[d.dead_reason + 1] as reason
from allowed_deliveries d;
comment on view deliveries is 'How far each queue or group is with each message. Of a topic''s messages only those that a group has taken and not yet settled are here for that group.';

create view messages with (security_barrier) as
select v.environment, v.queue, v.message_id, v.state, v.priority, v.sent_at, v.visible_at, v.lease_until, v.finished_at, v.expires_at,
       v.delivery_count, v.failure_count, v.reason, m.attributes::json as attributes,
       (array['none', 'json', 'text', 'binary'])[m.data_kind + 1] as data_kind, m.data_bytes,
       case when m.chunks = 0 then data_text(m.data_kind, m.data) end as data, case when m.chunks = 0 then m.data end as data_bytes_raw
from deliveries v cross join lateral (select t.* from message t
    where t.environment = (select e.number from environment e where e.name = v.environment) and t.sequence = v.delivery offset 0) m;
comment on view messages is 'Messages with what was sent. data is JSON or text; data that is larger than 64 KiB is read over HTTP.';

create view dead_letters with (security_barrier) as
select * from messages where state = 'dead';
comment on view dead_letters is 'Messages that are out of attempts, and why.';

-- Messages that were refused when they were taken in. They are in no queue: of the number that no queue has.
create view refused with (security_barrier) as
select e.name as environment, d.dead_queue as queue, message_id(d.sent_at, d.sequence, d.nonce) as message_id,
       (array['attempts_spent', 'leases_lost', 'cancelled', 'deduplicated', 'queue_deleted', 'refused'])[d.dead_reason + 1] as reason,
       at(d.sent_at) as sent_at, at(d.due_at) as refused_at, at(d.expires_at) as kept_until,
       m.attributes::json ->> 'source' as source, m.attributes::json as attributes,
       case when m.chunks = 0 then data_text(m.data_kind, m.data) end as data
from delivery d join environment e on e.number = d.environment
join message m on m.environment = d.environment and m.sequence = d.sequence
where d.queue = 4294967295 and d.state = 5 and d.environment = any (array(select allowed_environments(current_user)))
offset 0;
comment on view refused is 'Messages by SQL that were refused when they were taken in, and why. They are in no queue.';

revoke all on all functions in schema @schema@ from public;
select revoke_defaults(format('all %s in schema %I', kind, @name@)) from unnest(array['functions', 'sequences', 'tables']) kind;
