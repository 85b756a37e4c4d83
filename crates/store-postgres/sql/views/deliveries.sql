create or replace view deliveries with (security_barrier) as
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
