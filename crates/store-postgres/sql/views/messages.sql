-- A job's message has empty attributes if they would only repeat its ID.
create or replace view messages with (security_barrier) as
select v.environment, v.queue, v.message_id, v.state, v.priority, v.sent_at, v.visible_at, v.lease_until, v.finished_at, v.expires_at,
       v.delivery_count, v.failure_count, v.reason,
       coalesce(nullif(m.attributes, ''),
           '{"id":"' || m.job_id || '","source":"job","type":"job","datacontenttype":"application/json"}')::json as attributes,
       (array['none', 'json', 'text', 'binary'])[m.data_kind + 1] as data_kind, m.data_bytes,
       case when m.chunks = 0 then data_text(m.data_kind, m.data) end as data, case when m.chunks = 0 then m.data end as data_bytes_raw
from deliveries v cross join lateral (select t.* from message t
    where t.environment = (select e.number from environment e where e.name = v.environment) and t.sequence = v.delivery offset 0) m;
comment on view messages is 'Messages with what was sent. data is JSON or text; data that is larger than 64 KiB is read over HTTP.';
