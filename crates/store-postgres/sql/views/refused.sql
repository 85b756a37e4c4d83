-- Messages that were refused when they were taken in. They are in no queue: of the number that no queue has.
create or replace view refused with (security_barrier) as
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
