-- Not a barrier, so that a condition on `state` or `singleton_key` saves reading the rest of a job. Every table is read behind
-- `offset 0`, by the keys of a row that the reader may see. Edits in the intake are shown as if they had been applied, or
-- a statement would act again on jobs that an earlier one has deleted or changed.
create or replace view pg_boss_job as
select i.environment_name as environment, i.id, i.name, d.priority,
       (select case m.data_kind when 1 then payload_jsonb(t.data) when 2 then to_jsonb(t.data) end from message m
            cross join lateral (select data_text(m.data_kind, case when m.chunks = 0 then m.data else (select string_agg(c.data, '' order by c.number)
                from chunk c where c.environment = m.environment and c.sequence = m.sequence) end) as data offset 0) t
            where m.environment = i.environment and m.sequence = i.delivery) as data,
       d.state, r.retry_limit, d.retry_count, r.retry_delay, r.retry_backoff, r.retry_delay_max, r.expire_seconds, r.deletion_seconds,
       k.singleton_key, r.singleton_on, r.group_id, r.group_tier, coalesce(at(n.start_at[2]), r.start_after) as start_after,
       d.created_on, d.started_on, d.completed_on,
       coalesce(at(n.start_at[2]) + (r.keep_until - r.start_after), r.keep_until) as keep_until,
       (select payload_jsonb(embedded_json(record_json(o.value) #>> '{job,1,text}')::text) from record o
            where strpos(e.job, '"output_bytes":') > 0 and o.environment = i.environment
                and o.key = job_key(i.number, 'output', e.place)) as output,
       r.dead_letter, i.policy,
       case when d.started_on is not null and d.state not in ('created', 'retry') then greatest(d.started_on, r.heartbeat_at) end as heartbeat_on,
       r.heartbeat_seconds, r.pending_dependencies > 0 as blocked, r.blocking, r.pending_dependencies,
       r.source_name, r.source_id, r.source_created_on, r.source_retry_count,
       (select payload_jsonb(embedded_json(record_json(o.value) #>> '{job,1,text}')::text) from record o
            where r.source_id is not null and o.environment = i.environment and o.key = job_key(i.number, 'source', e.place)) as source_output,
       r.source_root_id, r.trace_context, null::boolean as upsert_by_key
from allowed_pg_boss_ids i
left join lateral (select t.* from allowed_job_edits t where (select ids from allowed_edited_ids) ? i.id::text
    and t.environment = i.environment and t.queue = i.queue and t.id between i.id::text and i.id::text offset 0) n on true
cross join lateral (select t.*, lpad(to_hex(t.entered), 12, '0') as place from delivery t
    where t.environment = i.environment and t.sequence = i.delivery offset 0) e
-- The searches for a field's name save parsing the rows that lack it.
cross join lateral (select case when strpos(e.job, '"key":') > 0 then record_json(e.job) ->> 'key' end as singleton_key offset 0) k
cross join lateral (
    select case when e.state < 3 and n.cancelled is not null then 'cancelled'
                when e.state >= 2 then (array['active', 'completed', 'failed', 'cancelled'])[e.state - 1]
                when strpos(e.job, '"retrying":') > 0 then 'retry'
                else 'created' end as state,
           coalesce(n.priority[2], -e.priority_descending)::integer as priority,
           greatest(e.delivery_count - 1, 0)::integer as retry_count, at(e.sent_at) as created_on,
           case when e.delivery_count > 0 then at(e.leased_at) end as started_on,
           at(case when e.state >= 3 then e.due_at else n.cancelled[2] end) as completed_on
    offset 0) d
cross join lateral (
    select (s.settings ->> 'retry_limit')::integer as retry_limit, pg_boss_seconds(s.settings ->> 'retry_delay') as retry_delay,
           (s.settings ->> 'retry_backoff')::boolean as retry_backoff,
           pg_boss_seconds(s.settings ->> 'retry_delay_max') as retry_delay_max,
           pg_boss_seconds(s.settings ->> 'expire_in') as expire_seconds,
           pg_boss_seconds(s.settings ->> 'delete_after') as deletion_seconds,
           pg_boss_seconds(s.settings ->> 'heartbeat') as heartbeat_seconds,
           replace(s.settings ->> 'dead_letter', '~', '/') as dead_letter,
           at((s.stored ->> 'throttled_at')::bigint) at time zone 'UTC' as singleton_on,
           s.stored #>> '{group,id}' as group_id, s.stored #>> '{group,tier}' as group_tier,
           at(e.start_at) as start_after, at(e.keep_until) as keep_until,
           at((s.stored ->> 'heartbeat_at')::bigint) as heartbeat_at,
           coalesce((s.stored ->> 'pending_parents')::integer, 0) as pending_dependencies, coalesce((s.stored ->> 'blocking')::boolean, false) as blocking,
           replace(s.stored #>> '{source,queue}', '~', '/') as source_name, (s.stored #>> '{source,id}')::uuid as source_id,
           at((s.stored #>> '{source,created_at}')::bigint) as source_created_on, (s.stored #>> '{source,retry_count}')::integer as source_retry_count,
           (s.stored ->> 'root')::uuid as source_root_id, (s.stored ->> 'trace_context')::jsonb as trace_context
    from (select t.stored, '{"retry_limit": 2, "retry_delay": 0, "retry_backoff": false, "expire_in": 900000, "retention": 1209600000, "delete_after": 604800000}'
            || coalesce(t.stored -> 'settings', '{}') as settings
        from (select record_json(e.job) as stored offset 0) t offset 0) s
    offset 0) r
where n.deleted is null
union all
-- Sends in the intake. The server drops one whose ID is taken, so only the first since the ID's last deletion is shown.
select e.name, p.*
from (select t.number, t.name from environment t where t.number = any (array(select allowed_environments(current_user))) offset 0) e
cross join lateral (
    select s.* from (
        select c.queue, c.job, coalesce(i.sent_at, (extract(epoch from now()) * 1000)::bigint) as sent_at, i.id as number,
               lag(i.id) over (partition by c.queue, c.job ->> 'id' order by i.id) as previous
        from intake i cross join lateral command_jobs(i.data) c
        where i.environment = e.number and i.kind in (6, 7) and substr(i.data, 3, 4) in ('send', 'flow', 'publ')
            -- Starts behind the index entries of consumed commands, which stay until the next vacuum.
            and i.transaction >= coalesce((select least(n.since, n.earlier[1]) from intake_reach n where n.environment = e.number
                order by n.since desc limit 1), 0)::text::xid8) w
    left join lateral (select t.* from allowed_job_edits t where (select ids from allowed_edited_ids) ? (w.job ->> 'id')
        and t.environment = e.number and t.queue = w.queue and t.id between w.job ->> 'id' and w.job ->> 'id' offset 0) n on true
    cross join lateral (select t.number from queue t
        where t.environment = e.number and t.name = w.queue and not t.deleted and not starts_with(t.name, '__millpond__') offset 0) q
    cross join lateral (select record_json(t.value) -> 'job_queue' as stored from record t
        where t.environment = e.number and t.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
    cross join lateral jsonb_to_record(pg_boss_sent(w.queue, j.stored, w.job
            || case when n.priority[1] > w.number then jsonb_build_object('priority', n.priority[2]) else '{}' end
            || case when n.start_at[1] > w.number then jsonb_build_object('start', jsonb_build_object('at', n.start_at[2])) else '{}' end,
            w.sent_at)
        || case when n.cancelled[1] > w.number then jsonb_build_object('state', 'cancelled', 'completed_on', at(n.cancelled[2])) else '{}' end) s(
        id uuid, name text, priority integer, data jsonb, state text, retry_limit integer, retry_count integer, retry_delay integer,
        retry_backoff boolean, retry_delay_max integer, expire_seconds integer, deletion_seconds integer, singleton_key text,
        singleton_on timestamp, group_id text, group_tier text, start_after timestamptz, created_on timestamptz, started_on timestamptz,
        completed_on timestamptz, keep_until timestamptz, output jsonb, dead_letter text, policy text, heartbeat_on timestamptz,
        heartbeat_seconds integer, blocked boolean, blocking boolean, pending_dependencies integer, source_name text, source_id uuid,
        source_created_on timestamptz, source_retry_count integer, source_output jsonb, source_root_id uuid, trace_context jsonb,
        upsert_by_key boolean)
    where case when n.deleted is not null then n.deleted between coalesce(w.previous, 0) and w.number else w.previous is null
        and (select true from message t where t.environment = e.number and t.job_queue = q.number
            and t.job_id between (w.job ->> 'id')::uuid and (w.job ->> 'id')::uuid order by t.job_id limit 1) is null end
    offset 0) p;
comment on view pg_boss_job is 'Jobs, including sends and edits in the intake, with the columns of pg-boss''s table job.';
