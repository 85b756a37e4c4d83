-- Sends in the intake, as rows of `pg_boss_job`. The server drops one whose ID is taken, so only the first since the ID's last
-- deletion is shown. Granted for `pg_boss_sends`.
create or replace view allowed_pg_boss_sends as
select e.name as environment, p.*
from (select t.number, t.name from environment t where t.number = any (array(select allowed_environments(current_user))) offset 0) e
cross join lateral (
    select s.* from (
        select c.queue, c.job, coalesce(i.sent_at, (extract(epoch from now()) * 1000)::bigint) as sent_at, i.id as number,
               lag(i.id) over (partition by c.queue, c.job ->> 'id' order by i.id) as previous
        from intake i cross join lateral command_jobs(i.data) c
        where i.environment = e.number and i.kind in (6, 7) and substr(i.data, 3, 4) in ('send', 'flow', 'publ', 'batc')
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
        || case when n.completed[1] > w.number
                then jsonb_build_object('state', 'completed', 'completed_on', at(n.completed[2]), 'output', n.output::jsonb)
                when n.cancelled[1] > w.number then jsonb_build_object('state', 'cancelled', 'completed_on', at(n.cancelled[2])) else '{}' end) s(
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
