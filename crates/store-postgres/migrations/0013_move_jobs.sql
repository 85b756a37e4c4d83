-- Moves jobs from records into their messages and deliveries. Applications see the records until this commits, and can send
-- meanwhile. The security rules at the top of 0002_functions.sql and 0003_views.sql apply.

-- A key is `job/`, eight digits of the queue, `/` and the kind. A queue's `ready` entries sort after its `job` entries, so they
-- still exist when those are moved. An entry without a delivery belongs to a deleted queue.
do $$
declare
    total bigint := (select count(*) from record r where r.key > 'job/' and r.key < 'job0');
    done bigint := 0;
    page bigint;
    target integer;
    previous pg_catalog.text;
    last_key pg_catalog.text;
    log_at pg_catalog.timestamptz := clock_timestamp();
begin
    for target in select e.number from environment e order by e.number loop
        previous := 'job/';
        loop
            select count(*), max(p.key) into page, last_key from (select r.key from record r
                where r.environment = target and r.key > previous and r.key < 'job0' order by r.key limit 20000) p;
            exit when page = 0;
            with moved as (
                update delivery d set job_id = (n.stored ->> 'id')::uuid, start_at = (n.stored -> 'start_at')::bigint,
                    keep_until = (n.stored -> 'keep_until')::bigint,
                    listed = case d.state when 0 then not n.stored ? 'pending_parents'
                        when 1 then (select true from record r where r.environment = target and r.key = job_key(d.queue, 'ready',
                            lpad(to_hex(2147483647 + d.priority_descending), 8, '0') || lpad(to_hex(d.entered), 12, '0'))) is not null
                        else false end,
                    job = nullif(n.stored - array['id', 'delivery', 'start_at', 'keep_until', 'settings']
                        || coalesce(nullif(jsonb_build_object('settings', n.settings), '{"settings": null}'), '{}'), '{}')::text
                from (select s.stored, (select t.ctid from delivery t
                        where t.environment = target and t.sequence = (s.stored -> 'delivery')::bigint) as place,
                    (select jsonb_object_agg(o.key, o.value) from jsonb_each(s.stored -> 'settings') o where o.value is distinct from
                        '{"retry_limit": 2, "retry_delay": 0, "retry_backoff": false, "expire_in": 900000, "retention": 1209600000, "delete_after": 604800000}'::jsonb -> o.key) as settings
                    from (select record_json(r.value) #> '{job,1,row}' as stored from record r where r.environment = target
                        and r.key > previous and r.key <= last_key and substr(r.key, 14, 4) = 'job/' offset 0) s offset 0) n
                where d.ctid = n.place
                returning d.job_id, d.queue, d.entered,
                    (select t.ctid from message t where t.environment = target and t.sequence = d.sequence) as place)
            update message m set job_id = n.job_id, job_queue = n.queue, job_order = n.entered,
                attributes = coalesce(nullif(m.attributes,
                    '{"id":"' || n.job_id || '","source":"job","type":"job","datacontenttype":"application/json"}'), '')
            from moved n where m.ctid = n.place;
            delete from record r where r.environment = target and r.key > previous and r.key <= last_key
                and split_part(r.key, '/', 3) in ('deferred', 'id', 'job', 'ready');
            previous := last_key;
            done := done + page;
            if clock_timestamp() >= log_at or done >= total then
                raise info 'migrating stored rows: % of %', done, total;
                log_at := clock_timestamp() + interval '2 seconds';
            end if;
        end loop;
    end loop;
end $$;

-- Each has its own condition, so that a lookup in one cannot be planned on the other.
create index message_job_id on message (environment, job_queue, job_id) where job_id is not null;
create index message_job_order on message (environment, job_queue, job_order) where job_order is not null;
create index delivery_listed on delivery (environment, queue, state, priority_descending, entered) where listed;

-- Takes the exclusive locks that the rest needs. Giving up would discard the work above, so it tries until it succeeds. The
-- first attempts end before PostgreSQL would abort an application for a deadlock, and later ones outlast slower readers.
-- `lock table` on a view would also lock every table behind it, so the views are locked by altering nothing.
do $$
declare
    attempt integer := 0;
begin
    loop
        attempt := attempt + 1;
        perform set_config('lock_timeout', case when attempt % 30 = 0 then '10s' else '200ms' end, true);
        begin
            alter view pg_boss_job reset (security_barrier);
            alter view messages set (security_barrier);
            alter view jobs set (security_barrier);
            alter view allowed_pg_boss_ids set (security_barrier);
            lock table record;
            exit;
        exception when lock_not_available or deadlock_detected then
            if attempt % 10 = 0 then
                raise info 'the migration is waiting for open transactions that have used the schema';
            end if;
            perform pg_sleep(0.3);
        end;
    end loop;
end $$;

drop index record_job_id;

-- The ID is compared as a range, so that only `message_job_id` gives the order, also in a plan that was made for an empty table.
create or replace function job_delivery(target integer, queue bigint, id uuid) returns bigint
language plpgsql volatile as $$
begin
    if id is null then
        raise exception using errcode = '22023', message = 'id is null: it has to be a UUID';
    end if;
    return (select m.sequence from message m where m.environment = target and m.job_queue = queue and m.job_id between id and id
        order by m.job_id limit 1);
end $$;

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

-- A job stores only the settings that differ from the defaults, which this view and `pg_boss_job` add. Here and in
-- `allowed_pg_boss_ids` the queue is also compared as a range, which the planner takes to be selective. It would otherwise
-- expect a queue of average size, and scan all messages for a small one.
create or replace view jobs with (security_barrier) as
select q.environment_name as environment, q.name as queue, i.id, j.*
from allowed_queues q
cross join lateral (select m.job_id as id, m.sequence from message m
    where m.environment = q.environment and m.job_queue = q.number and m.job_id is not null
        and m.job_queue between q.number and q.number offset 0) i
cross join lateral (
    select message_id(d.sent_at, d.sequence, d.nonce) as message_id,
           case when d.state >= 2 then (array['active', 'completed', 'failed', 'cancelled'])[d.state - 1]
                when r.stored -> 'retrying' = 'true' then 'retry' else 'created' end as state,
           (-d.priority_descending)::integer as priority,
           (select case m.data_kind when 1 then t.data::json when 2 then to_json(t.data) end from message m
                cross join lateral (select data_text(m.data_kind, case when m.chunks = 0 then m.data else (select string_agg(c.data, '' order by c.number)
                    from chunk c where c.environment = m.environment and c.sequence = m.sequence) end) as data offset 0) t
                where m.environment = q.environment and m.sequence = d.sequence) as data,
           (select embedded_json(record_json(o.value) #>> '{job,1,text}') from record o
                where r.stored ? 'output_bytes' and o.environment = q.environment
                    and o.key = job_key(q.number, 'output', lpad(to_hex(d.entered), 12, '0'))) as output,
           r.stored ->> 'key' as singleton_key, at((r.stored ->> 'throttled_at')::bigint) as throttled_at,
           r.stored #>> '{group,id}' as group_id, r.stored #>> '{group,tier}' as group_tier,
           greatest(d.delivery_count - 1, 0)::integer as retry_count,
           (r.settings ->> 'retry_limit')::integer as retry_limit,
           duration((r.settings ->> 'retry_delay')::bigint) as retry_delay,
           (r.settings ->> 'retry_backoff')::boolean as retry_backoff,
           duration((r.settings ->> 'retry_delay_max')::bigint) as retry_delay_max,
           duration((r.settings ->> 'expire_in')::bigint) as expire_in,
           duration((r.settings ->> 'heartbeat')::bigint) as heartbeat,
           duration((r.settings ->> 'retention')::bigint) as retention,
           duration((r.settings ->> 'delete_after')::bigint) as delete_after,
           r.settings ->> 'dead_letter' as dead_letter,
           at(d.sent_at) as created_at, at(d.start_at) as start_at,
           at(d.keep_until) as keep_until,
           case when d.delivery_count > 0 then at(d.leased_at) end as started_at,
           case when d.state >= 3 then at(d.due_at) end as finished_at,
           case when d.state = 2 then at(d.due_at) end as lease_until,
           case when d.state = 2 then d.lease_generation end as lease_generation,
           coalesce((r.stored ->> 'pending_parents')::integer, 0) as pending_dependencies,
           coalesce((r.stored ->> 'blocking')::boolean, false) as blocking,
           r.stored #>> '{source,queue}' as source_queue, (r.stored #>> '{source,id}')::uuid as source_id,
           (r.stored ->> 'root')::uuid as root_id
    from (select t.* from delivery t
        where t.environment = q.environment and t.sequence = i.sequence offset 0) d
    cross join lateral (select t.stored, '{"retry_limit": 2, "retry_delay": 0, "retry_backoff": false, "expire_in": 900000, "retention": 1209600000, "delete_after": 604800000}'
            || coalesce(t.stored -> 'settings', '{}') as settings
        from (select record_json(d.job) as stored offset 0) t offset 0) r
    offset 0) j;
comment on view jobs is 'Jobs in every state. Filter by queue: a lookup by id scans the jobs of the queues that match.';

alter view allowed_pg_boss_ids rename to former_pg_boss_ids;

-- Granted to nobody. This is the one place where a reader's condition reaches a table: the barrier lets a leakproof comparison
-- of `id` down to the index. `order by` keeps the subquery from being merged into the join, so the same scan always has the
-- conditions on the environment and the queue, and `explain analyze` counts no other rows.
create view allowed_pg_boss_ids with (security_barrier) as
select q.environment, q.environment_name, q.number, q.queue, q.name, q.policy, i.id, i.delivery
from allowed_pg_boss_queues q
cross join lateral (select m.job_id as id, m.sequence as delivery from message m
    where m.environment = q.environment and m.job_queue = q.number and m.job_id is not null
        and m.job_queue between q.number and q.number order by m.environment) i;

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

drop view former_pg_boss_ids;
select revoke_defaults('allowed_pg_boss_ids');
