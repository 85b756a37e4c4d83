-- Not a barrier, so that any condition on `state` selects among the six states before a job is read, even through the cast to
-- pg-boss's enum. `order by` keeps that order of steps, and unlike `offset 0` lets conditions on `id` and `name` pass. Tables are
-- read only by the keys of a row that the reader may see. Edits in the intake are shown as if they had been applied, or
-- a statement would act again on jobs that an earlier one has deleted or changed.
create or replace view pg_boss_job as
select i.environment_name as environment, i.id, i.name, coalesce(n.priority[2], -i.priority_descending)::integer as priority,
       (select case m.data_kind when 1 then payload_jsonb(t.data) when 2 then to_jsonb(t.data) end from message m
            cross join lateral (select data_text(m.data_kind, case when m.chunks = 0 then m.data else (select string_agg(c.data, '' order by c.number)
                from chunk c where c.environment = m.environment and c.sequence = m.sequence) end) as data offset 0) t
            where m.environment = i.environment and m.sequence = i.sequence) as data,
       w.state, r.retry_limit, greatest(i.delivery_count - 1, 0)::integer as retry_count,
       r.retry_delay, r.retry_backoff, r.retry_delay_max, r.expire_seconds, r.deletion_seconds,
       -- The search for a field's name saves parsing the rows that lack it.
       case when strpos(i.job, '"key":') > 0 then record_json(i.job) #>> '{key}' end as singleton_key,
       r.singleton_on, r.group_id, r.group_tier, at(coalesce(n.start_at[2], i.start_at)) as start_after,
       at(i.sent_at) as created_on, case when i.delivery_count > 0 then at(i.leased_at) end as started_on,
       at(case when i.state >= 3 then i.due_at else coalesce(n.completed[2], n.cancelled[2]) end) as completed_on,
       coalesce(at(n.start_at[2]) + (r.keep_until - r.start_after), r.keep_until) as keep_until,
       case when i.state < 3 and n.completed is not null then n.output::jsonb else (
            select payload_jsonb(embedded_json(record_json(o.value) #>> '{job,1,text}')::text) from record o
            where strpos(i.job, '"output_bytes":') > 0 and o.environment = i.environment
                and o.key = job_key(i.number, 'output', lpad(to_hex(i.entered), 12, '0'))) end as output,
       r.dead_letter, i.policy,
       case when i.delivery_count > 0 and w.state not in ('created', 'retry') then greatest(at(i.leased_at), r.heartbeat_at) end as heartbeat_on,
       r.heartbeat_seconds, r.pending_dependencies > 0 as blocked, r.blocking, r.pending_dependencies,
       r.source_name, r.source_id, r.source_created_on, r.source_retry_count,
       (select payload_jsonb(embedded_json(record_json(o.value) #>> '{job,1,text}')::text) from record o
            where r.source_id is not null and o.environment = i.environment and o.key = job_key(i.number, 'source', lpad(to_hex(i.entered), 12, '0'))) as source_output,
       r.source_root_id, r.trace_context, null::boolean as upsert_by_key
from (select unnest('{created, retry, active, completed, cancelled, failed}'::text[]) as state offset 0) w
cross join lateral (select * from allowed_pg_boss_jobs t where t.shown = w.state order by w.state) i
left join lateral (select t.* from allowed_job_edits t where (select ids from allowed_edited_ids) ? i.id::text
    and t.environment = i.environment and t.queue = i.queue and t.id between i.id::text and i.id::text offset 0) n on true
-- `group by ()` tells the planner that these have one row, so it leaves them out unless the reader needs them.
left join lateral (select record_json(i.job) as stored group by () offset 0) s on true
left join lateral (select '{"retry_limit": 2, "retry_delay": 0, "retry_backoff": false, "expire_in": 900000, "retention": 1209600000, "delete_after": 604800000}'
    || coalesce(s.stored -> 'settings', '{}') as settings group by () offset 0) c on true
cross join lateral (
    select (c.settings ->> 'retry_limit')::integer as retry_limit, pg_boss_seconds(c.settings ->> 'retry_delay') as retry_delay,
           (c.settings ->> 'retry_backoff')::boolean as retry_backoff,
           pg_boss_seconds(c.settings ->> 'retry_delay_max') as retry_delay_max,
           pg_boss_seconds(c.settings ->> 'expire_in') as expire_seconds,
           pg_boss_seconds(c.settings ->> 'delete_after') as deletion_seconds,
           pg_boss_seconds(c.settings ->> 'heartbeat') as heartbeat_seconds,
           replace(c.settings #>> '{dead_letter}', '~', '/') as dead_letter,
           at((s.stored ->> 'throttled_at')::bigint) at time zone 'UTC' as singleton_on,
           s.stored #>> '{group,id}' as group_id, s.stored #>> '{group,tier}' as group_tier,
           at(i.start_at) as start_after, at(i.keep_until) as keep_until,
           at((s.stored ->> 'heartbeat_at')::bigint) as heartbeat_at,
           coalesce((s.stored ->> 'pending_parents')::integer, 0) as pending_dependencies, coalesce((s.stored ->> 'blocking')::boolean, false) as blocking,
           replace(s.stored #>> '{source,queue}', '~', '/') as source_name, (s.stored #>> '{source,id}')::uuid as source_id,
           at((s.stored #>> '{source,created_at}')::bigint) as source_created_on, (s.stored #>> '{source,retry_count}')::integer as source_retry_count,
           (s.stored ->> 'root')::uuid as source_root_id, (s.stored ->> 'trace_context')::jsonb as trace_context) r
where case when n.deleted is not null then false
           when i.state >= 3 then true
           when n.completed is not null then w.state = 'completed'
           when n.cancelled is not null then w.state = 'cancelled'
           else w.state not in ('completed', 'cancelled') end
union all
select e.environment, p.id, p.name, p.priority, p.data, p.state, p.retry_limit, p.retry_count, p.retry_delay, p.retry_backoff,
       p.retry_delay_max, p.expire_seconds, p.deletion_seconds, p.singleton_key, p.singleton_on, p.group_id, p.group_tier, p.start_after,
       p.created_on, p.started_on, p.completed_on, p.keep_until, p.output, p.dead_letter, p.policy, p.heartbeat_on, p.heartbeat_seconds,
       p.blocked, p.blocking, p.pending_dependencies, p.source_name, p.source_id, p.source_created_on, p.source_retry_count,
       p.source_output, p.source_root_id, p.trace_context, p.upsert_by_key
from environments e cross join lateral (select * from pg_boss_sends(e.environment) offset 0) p;
comment on view pg_boss_job is 'Jobs, including sends and edits in the intake, with the columns of pg-boss''s table job.';
