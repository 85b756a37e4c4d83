-- Indexed filters on `state` and completions in pg-boss's view `job`, deletions in `schedule`, its views `queue_stats` and
-- `version`, and the health of each server that shares the schema.

-- Readers lock these views in any order. An attempt ends before PostgreSQL would abort one of them for a deadlock.
do $$
declare
    timeout pg_catalog.text := current_setting('lock_timeout');
begin
    set local lock_timeout = '300ms';
    for attempt in 1..20 loop
        begin
            alter view pg_boss_job reset (security_barrier);
            alter view pg_boss_schedule set (security_barrier);
            -- For the next migration, which is in the same transaction.
            lock table delivery;
            exit;
        exception when lock_not_available or deadlock_detected then
            if attempt = 20 then
                raise;
            end if;
            perform pg_sleep(0.2);
        end;
    end loop;
    perform set_config('lock_timeout', timeout, true);
end $$;

-- Generated from sql/functions/allowed_environments.sql
-- Environments that a role may use. Every view calls this, so it is in PL/pgSQL, which keeps its plans.
create or replace function allowed_environments(role name) returns setof integer
language plpgsql stable security definer set search_path = @schema@, pg_temp as $$
begin
    if is_operator(role) then
        return query select number from environment;
    else
        return query select number from (select substr(t.typname, 13)::integer as number from pg_type t where t.typname ~ '^environment_[0-9]+$'
            and t.typnamespace = (select oid from pg_namespace where nspname = @name@) offset 0) granted where is_granted(role, number);
    end if;
end $$;
-- End of generated text.

-- Generated from sql/functions/costly_null.sql
-- `coalesce(x, costly_null())` is `x`, but the planner charges for each row that it compares with it, and so avoids scans that
-- filter by `x`. A view cannot turn `enable_seqscan` off.
create or replace function costly_null() returns bigint
language plpgsql stable cost 10000 as $$
begin
    return null;
end $$;
-- End of generated text.

-- Generated from sql/views/allowed_job_edits.sql
-- Granted to nobody. What the intake will do to each job: the number of the last command of each kind, with its value.
-- Readers compare `id` as a range, as `pending_changes` does.
create or replace view allowed_job_edits as
select i.environment, i.queue, i.key as id, max(i.id) filter (where c.action = '"delete"') as deleted,
       max(array[i.id, i.sent_at]) filter (where c.action = '"cancel"') as cancelled,
       max(array[i.id, c.priority]) filter (where c.priority is not null) as priority,
       max(array[i.id, c.start_at]) filter (where c.start_at is not null) as start_at,
       max(array[i.id, i.sent_at]) filter (where c.action = '"complete_queued"') as completed,
       (array_agg(convert_from(i.data, 'UTF8')::jsonb #>> '{settle,1,output}' order by i.id desc)
           filter (where c.action = '"complete_queued"'))[1] as output
from intake i
cross join lateral (select a.action, (a.action #>> '{update,priority}')::bigint as priority, (a.action #>> '{update,start_at}')::bigint as start_at
    from (select jsonb_path_query_first(convert_from(i.data, 'UTF8')::jsonb, '$.*[1].action') as action offset 0) a) c
-- Not `= any`, which would draw the planner to the index by environment.
where array_position(array(select allowed_environments(current_user)), i.environment) is not null and i.kind in (6, 7) and i.key is not null
group by i.environment, i.key, i.queue;
-- End of generated text.

-- Generated from sql/views/allowed_pg_boss_scans.sql
-- Granted for `pg_boss_scans`. For each job queue, the keys under which `delivery` has its jobs, and whether it has any in
-- `allowed_job_edits`.
create or replace view allowed_pg_boss_scans with (security_barrier) as
select q.environment, q.environment_name, q.number, q.queue, q.name, q.policy,
       array[q.environment] as environments, array[q.number] as numbers, 9223372036854775807 as time_max,
       q.environment || '/' || q.queue = any (array(select distinct i.environment || '/' || i.queue from intake i
           where i.environment = any (array(select allowed_environments(current_user))) and i.kind in (6, 7) and i.key is not null)) as is_edited
from allowed_pg_boss_queues q
offset 0;
-- End of generated text.

-- Generated from sql/functions/pg_boss_scans.sql
-- Reads `allowed_pg_boss_scans` with a kept plan, as `pg_boss_sends` does.
create or replace function pg_boss_scans() returns setof allowed_pg_boss_scans
language plpgsql stable rows 1 set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    return query select * from allowed_pg_boss_scans;
end $$;
-- End of generated text.

-- Generated from sql/views/allowed_pg_boss_sends.sql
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
-- End of generated text.

-- Generated from sql/functions/pg_boss_sends.sql
-- Reads `allowed_pg_boss_sends` with the caller's rights and snapshot. Its plan is kept, and would otherwise take longer to make
-- than most queries of `pg_boss_job` take to run.
create or replace function pg_boss_sends(wanted text) returns setof allowed_pg_boss_sends
language plpgsql stable rows 10 set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off
set plan_cache_mode = force_generic_plan as $$
begin
    return query select * from allowed_pg_boss_sends s where s.environment = wanted;
end $$;
-- End of generated text.

-- Generated from sql/views/allowed_pg_boss_jobs.sql
-- Granted to nobody. The stored jobs that `pg_boss_job` may show in each state.
--
-- The barrier lets a reader's leakproof comparison of `id` down to `message`. `order by` keeps that subquery from being merged into
-- the join, so each scan has the conditions on the environment and the queue, and `explain analyze` counts no other rows.
--
-- No index has both the ID and the state, because each change of a job would write it. So the planner has to start from
-- `message_job_id` if the reader names IDs, and otherwise from `delivery_due` and `delivery_ready`, whatever its statistics say:
--
-- - `message_job_id` is partial, and only the reader's condition on `id` makes it usable.
-- - The planner takes each array of `q` to have ten elements, so a scan by state seems dearer than a lookup of
--   hundreds of IDs. `[:]` keeps it from moving a condition out of the `or`.
-- - `costly_null` makes every other scan seem dearer still.
-- - The ranges and `num_nulls` seem selective, which keeps the estimates too low for a hash join or for JIT compilation.
create or replace view allowed_pg_boss_jobs with (security_barrier) as
select q.environment, q.environment_name, q.number, q.queue, q.name, q.policy, s.shown, j.*
from (values ('created', 0, false), ('retry', 0, true), ('active', 2, null), ('completed', 3, null), ('failed', 4, null),
    ('cancelled', 5, null)) s(shown, state, is_retry)
cross join lateral (
    -- While a queue has edits in the intake, an open job may show as completed or cancelled.
    select t.*, case when t.is_edited and s.state in (3, 5) then '{0, 2}'::smallint[] end || s.state::smallint as states,
           case when t.is_edited and s.state in (3, 5) or s.state = 0 then t.numbers end as ready_numbers
    from (select * from pg_boss_scans() offset 0) t order by s.state) q
cross join lateral (
    select m.job_id as id, t.sequence, t.state, t.priority_descending, t.delivery_count, t.sent_at, t.leased_at, t.due_at, t.entered,
           t.job, t.start_at, t.keep_until
    from delivery t join message m on m.environment = t.environment and m.sequence = t.sequence
    where m.environment = any (array[q.environment]) and m.job_queue = coalesce(q.number, costly_null()) and num_nulls(m.job_id) = 0
        and (t.state <> 1 and t.environment = any (q.environments) and t.queue = any (q.numbers) and t.state = any (q.states)
                and t.queue between q.number and coalesce(q.number, costly_null()) and t.due_at between -q.time_max and q.time_max
            or t.state = 1 and t.environment = any (q.environments[:]) and t.queue = any (q.numbers[:]) and t.queue = any (q.ready_numbers)
                and t.queue between q.ready_numbers[1] and q.ready_numbers[1] and t.order_at between -q.time_max and q.time_max)
        and (s.is_retry = coalesce(strpos(t.job, '"retrying":') > 0, false)) is not false
    order by q.number) j;
-- End of generated text.

-- Generated from sql/views/pg_boss_job.sql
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
-- End of generated text.

drop view allowed_pg_boss_ids;

-- Generated from sql/functions/put_job_command.sql
-- Writes a job command. `delivery` and `generation` are the lease that it has claimed. `behind` is the intake row of a
-- later transaction that it must follow; the server moves it there, as it does for `cancel`.
--
-- A command records its time, which is the creation time of a job that is still in the intake. One that edits, ends
-- or deletes a job without holding its lease also records the queue, and the job's ID as `key`. So does a send of one job in a
-- transaction that writes to a view, which may go on to change that job.
create or replace function put_job_command(target integer, command jsonb, jobs integer default 1, delivery bigint default null,
                                           generation bigint default null, behind bigint default null) returns void
language plpgsql volatile as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    encoded pg_catalog.bytea := convert_to(command::text, 'UTF8');
    edited pg_catalog.text;
begin
    edited := coalesce(command #>> '{edit,1,id}', case when put_job_command.delivery is null
        and command #>> '{settle,1,action}' in ('cancel', 'complete_queued', 'delete') then command #>> '{settle,1,jobs,0,id}' end,
        case when jobs = 1 and current_setting('millpond.writes_views', true) = 'on' then command #>> '{send,1,0,id}' end);
    if command ?| array['send', 'flow', 'publish'] and reads_pending_changes() then
        perform from intake i where i.environment = target and i.kind in (6, 7) and i.key is not null order by i.key limit 1;
        if found then
            perform free_job_ids(target, encoded);
        end if;
    end if;
    behind := follow_command(target, behind);
    -- An import waits only for transactions that have an ID, so check again now that this one has.
    insert into intake (id, environment, transaction, kind, queue, key, sequence, sent_at, data_kind, data, delivery, generation)
    select nextval('external_sequence'), target, own, case when behind is null then 7 else 6 end,
           case when edited is not null then coalesce(command #>> '{edit,0}', command #>> '{settle,0}', command #>> '{send,0}') end, edited,
           behind, now_millis(), jobs, encoded, put_job_command.delivery, put_job_command.generation
        from environment e where e.number = target and not e.importing;
    if not found then
        raise exception using errcode = '55000', message = 'the environment is being imported or was deleted';
    end if;
    perform wake();
end $$;
-- End of generated text.

-- Generated from sql/functions/job_has_ended.sql
-- Returns whether a job has been deleted, cancelled or finished since a statement saw it in `state`.
create or replace function job_has_ended(target integer, queue text, number bigint, id uuid, state text) returns boolean
language plpgsql volatile as $$
declare
    is_open boolean := state in ('created', 'retry', 'active');
    latest pg_catalog.jsonb;
    stored bigint;
begin
    select c.command into latest from pending_changes(target, id::text) c where c.queue = job_has_ended.queue order by c.number desc limit 1;
    if found then
        return latest #>> '{edit,1,action}' is not distinct from 'delete'
            or is_open and coalesce(latest #>> '{edit,1,action}', latest #>> '{settle,1,action}', '') in ('cancel', 'complete_queued');
    end if;
    stored := job_delivery(target, number, id);
    if stored is null then
        perform from intake i where i.environment = target and i.kind in (6, 7) and i.key is null
            and position(convert_to(format(': "%s"', job_has_ended.id), 'UTF8') in i.data) > 0 limit 1;
        -- The second lookup covers a send that was applied meanwhile.
        return not found and job_delivery(target, number, id) is null;
    end if;
    return is_open and coalesce((select d.state >= 3 from delivery d where d.environment = target and d.sequence = stored), false);
end $$;
-- End of generated text.

-- Generated from sql/functions/pg_boss_action.sql
-- Returns the core's `EditAction` for an update, or its `JobAction` for a completion. Returns null if it changes nothing.
create or replace function pg_boss_action(old jsonb, new jsonb) returns jsonb
language plpgsql volatile as $$
declare
    changed pg_catalog.text[] := array(select c.key from jsonb_each(new) c where c.value is distinct from old -> c.key);
    is_cancel boolean := new ->> 'state' = 'cancelled' and changed && array['state', 'completed_on'];
    is_complete boolean := new ->> 'state' = 'completed' and 'state' = any (changed);
    ending pg_catalog.text := case when is_cancel then 'cancelling' when is_complete then 'completing' end;
    other pg_catalog.text;
begin
    select c into other from unnest(changed) c
        where c <> all (case when is_cancel then array['state', 'completed_on']
            when is_complete then array['state', 'completed_on', 'output'] else array['priority', 'start_after'] end)
        order by c <> 'state' limit 1;
    if other = 'state' then
        perform pg_boss_refuse(format('setting a job''s state to %s', new -> 'state'), 'Use fetch(), fail(), retry() or resume().');
    elsif other is not null then
        perform pg_boss_refuse(format('changing a job''s %s%s', other, ' while ' || ending || ' it'), case
            when other in ('output', 'completed_on') then 'Use complete() or fail().'
            when other = 'heartbeat_on' then 'Use touch().'
            else 'Use update(), or delete the job and send it again.' end);
    elsif ending is not null then
        if old ->> 'state' in ('completed', 'failed') or is_complete and old ->> 'state' = 'cancelled' then
            perform pg_boss_refuse(format('%s job %s, which is %s', ending, old ->> 'id', old ->> 'state'),
                format('Add state < ''completed'' to the condition, or use %s().', case when is_cancel then 'cancel' else 'complete' end));
        end if;
        return case when is_cancel then '"cancel"' else '"complete_queued"' end::jsonb;
    elsif old ->> 'state' not in ('created', 'retry') then
        if changed <> '{}' then
            perform pg_boss_refuse(format('changing the %s of job %s, which is %s', changed[1], old ->> 'id', old ->> 'state'),
                'Add state < ''active'' to the condition, or use update().');
        end if;
        return null;
    elsif new ->> 'priority' is null or new ->> 'start_after' is null then
        raise exception using errcode = '23502', message = 'priority and start_after of a job cannot be null';
    end if;
    return case when changed <> '{}' then jsonb_build_object('update', jsonb_build_object(
        'priority', case when 'priority' = any (changed) then option_integer(new, 'priority', -2147483648, 2147483647) end,
        'start_at', case when 'start_after' = any (changed) then pg_boss_start(new) end)) end;
end $$;
-- End of generated text.

-- Generated from sql/functions/pg_boss_edit.sql
-- Requests an update of a row, or its deletion if `new` is null. Returns false, and requests nothing, if the job has ended since
-- the statement saw it.
create or replace function pg_boss_edit(environment text, old jsonb, new jsonb) returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer := environment_number(environment);
    queue pg_catalog.text := replace(old ->> 'name', '/', '~');
    number bigint := (job_queue(target, queue, 'queue')).number;
    id pg_catalog.uuid := old ->> 'id';
    state pg_catalog.text := old ->> 'state';
    action pg_catalog.jsonb := case when new is null then '"delete"' else pg_boss_action(old, new) end;
    attempts bigint := case when old ->> 'started_on' is not null then option_integer(old, 'retry_count', 0, 2147483647) + 1 end;
begin
    if state is null or state not in ('created', 'retry', 'active', 'completed', 'cancelled', 'failed') then
        raise exception using errcode = '22023', message = format('state is %L: it has to be a job''s state', left(state, 100));
    elsif action is null then
        return true;
    end if;
    perform lock_job(target, id);
    if job_has_ended(target, queue, number, id, state) then
        return false;
    end if;
    perform put_job_command(target, case when action = '"complete_queued"'
        then jsonb_build_object('settle', jsonb_build_array(queue, jsonb_build_object('action', action,
            'output', job_payload(new -> 'output', 'output', 1048576), 'jobs', jsonb_build_array(jsonb_build_object('id', id)))))
        else jsonb_build_object('edit', jsonb_build_array(queue,
            jsonb_build_object('id', id, 'state', state, 'attempts', coalesce(attempts, 0), 'action', action))) end,
        behind => job_command_ahead(target, number, id));
    return true;
end $$;
-- End of generated text.

-- Generated from sql/functions/pg_boss_unschedule.sql
-- Requests the deletion of a schedule.
create or replace function pg_boss_unschedule(environment text, queue text, key text) returns void
language plpgsql volatile strict security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer := environment_number(environment);
    named pg_catalog.text := replace(queue, '/', '~');
begin
    perform job_queue(target, named, 'queue'), job_text(to_jsonb(nullif(key, '')), 'key', 1024);
    perform put_job_command(target, jsonb_build_object('unschedule', jsonb_build_array(named, key)));
end $$;
-- End of generated text.

-- Generated from sql/views/pg_boss_schedule.sql
create or replace view pg_boss_schedule with (security_barrier) as
select distinct on (e.number, s.key)
       e.name as environment, replace(s.stored ->> 'queue', '~', '/') as name, s.stored #>> '{spec,key}' as key,
       -- No valid cron expression contains this, and every valid rule does.
       case when s.stored #>> '{spec,expression}' ~* 'FREQ=' then 'rrule' else 'cron' end as kind,
       s.stored #>> '{spec,expression}' as cron, s.stored #>> '{spec,time_zone}' as timezone,
       payload_jsonb(embedded_json(s.stored #>> '{spec,job,data}')::text) as data,
       coalesce(payload_jsonb(embedded_json(s.stored #>> '{spec,annotations,pg-boss-options}')::text), '{}') as options,
       at((s.stored ->> 'created_at')::bigint) as created_on, at((s.stored ->> 'updated_at')::bigint) as updated_on,
       (s.stored ->> 'last_job')::uuid as last_job_id,
       at(greatest((s.stored ->> 'created_at')::bigint, (s.stored ->> 'last_at')::bigint, (s.stored #>> '{skipped,last_at}')::bigint)) as sent_on
from environment e
cross join lateral (select r.key, record_json(r.value) -> 'schedule' as stored from record r
    where r.environment = e.number and r.key >= 'schedule/' and r.key < 'schedule0' offset 0) s
where e.number = any (array(select allowed_environments(current_user)))
    -- Deletions in the intake are shown as if they had been applied.
    and (e.number, jsonb_build_array(s.stored -> 'queue', s.stored #> '{spec,key}')) not in (
        select i.environment, convert_from(i.data, 'UTF8')::jsonb -> 'unschedule' from intake i
        where i.environment = any (array(select allowed_environments(current_user))) and i.kind in (6, 7) and substr(i.data, 3, 4) = 'unsc')
offset 0;
comment on view pg_boss_schedule is 'Schedules, with the columns of pg-boss''s table schedule.';
-- End of generated text.

-- Generated from sql/functions/pg_boss_trigger.sql
-- The function of all triggers on an application's views. Their argument is the environment. It runs with the caller's
-- rights, because converting a row to JSON can call casts that the caller has defined.
create or replace function pg_boss_trigger() returns trigger
language plpgsql volatile set search_path = @schema@, pg_temp as $$
declare
    inserted pg_catalog.jsonb;
begin
    if tg_table_name = 'queue' then
        perform pg_boss_refuse(format('%s on %I.queue', tg_op, tg_table_schema),
            'Use createQueue(), updateQueue(), pauseQueue(), resumeQueue() or deleteQueue().');
    elsif tg_table_name = 'schedule' and tg_op = 'DELETE' then
        perform pg_boss_unschedule(tg_argv[0], old.name, old.key);
        return old;
    elsif tg_table_name = 'schedule' then
        perform pg_boss_refuse(format('%s on %I.schedule', tg_op, tg_table_schema), 'Use schedule().');
    elsif tg_table_name in ('queue_stats', 'version') then
        perform pg_boss_refuse(format('%s on %I.%I', tg_op, tg_table_schema, tg_table_name), 'The server maintains it: remove the statement.');
    end if;
    perform set_config('millpond.writes_views', 'on', true);
    if tg_op = 'INSERT' then
        inserted := pg_boss_insert(tg_argv[0], to_jsonb(new));
        if inserted is null then
            return null;
        end if;
        return jsonb_populate_record(new, inserted);
    elsif tg_op = 'DELETE' then
        if pg_boss_edit(tg_argv[0], to_jsonb(old), null) then
            return old;
        end if;
    elsif pg_boss_edit(tg_argv[0], to_jsonb(old), to_jsonb(new)) then
        return new;
    end if;
    return null;
end $$;
-- End of generated text.

-- Generated from sql/views/pg_boss_queue_stats.sql
-- A sample's ID is made of its queue's number and its time. `distinct on` makes `for update` an error, as in `pg_boss_queue`.
create or replace view pg_boss_queue_stats as
select q.environment_name as environment,
       (lpad(to_hex(q.number), 16, '0') || lpad(to_hex((extract(epoch from s.sampled_at) * 1000)::bigint), 16, '0'))::uuid as id, q.name,
       s.deferred_count::integer, s.queued_count::integer, s.ready_count::integer, s.active_count::integer, s.failed_count::integer,
       s.total_count::integer, s.created_delta::integer, s.completed_delta::integer, s.failed_delta::integer, s.delta_seconds::integer,
       s.sampled_at as delta_on, s.wait_bins, s.run_bins, s.ready_oldest_seconds::integer, s.sampled_at as captured_on
from allowed_pg_boss_queues q
cross join lateral (select distinct on (t.sampled_at) t.* from queue_statistics t
    where t.environment = q.environment_name and t.queue = q.queue offset 0) s;
comment on view pg_boss_queue_stats is 'Samples of job queues, with the columns of pg-boss''s table queue_stats.';
-- End of generated text.

-- Generated from sql/views/pg_boss_version.sql
-- The version is that of the adapter's `schemaVersion()`. `distinct` makes `for update` an error, as in `pg_boss_queue`.
create or replace view pg_boss_version as
select distinct e.environment, 48 as version, null::timestamptz as cron_on, null::timestamptz as bam_on, null::timestamptz as flow_on,
       null::timestamptz as reindex_on, null::timestamptz as monitor_backoff_on
from environments e;
comment on view pg_boss_version is 'One row for each environment, with the columns of pg-boss''s table version.';
-- End of generated text.

-- Generated from sql/functions/create_pg_boss_extra_views.sql
-- Separate from `create_pg_boss_views`, because applications drop that function's three views by name, and then the schema.
create or replace function create_pg_boss_extra_views(schema name, environment text) returns void
language plpgsql volatile set search_path = @schema@, pg_temp set lock_timeout = '5s' as $$
declare
    relation pg_catalog.text;
begin
    perform create_pg_boss_views(schema, environment);
    foreach relation in array array['queue_stats', 'version'] loop
        continue when exists (select from pg_trigger t where t.tgrelid = to_regclass(format('%I.%I', schema, relation))
            and t.tgfoid = 'pg_boss_trigger'::regproc and t.tgargs = convert_to(environment, 'UTF8') || decode('00', 'hex'));
        execute format('create view %I.%I as select %s from %I where environment = %L and check_environment(%5$L)', schema, relation,
            (select string_agg(quote_ident(a.attname), ', ' order by a.attnum) from pg_attribute a
                where a.attrelid = ('pg_boss_' || relation)::regclass and a.attnum > 1), 'pg_boss_' || relation, environment);
        execute format('create trigger millpond instead of insert or update or delete on %I.%I for each row execute function pg_boss_trigger(%L)',
            schema, relation, environment);
    end loop;
end $$;
comment on function create_pg_boss_extra_views(name, text) is
'As create_pg_boss_views, and also creates the read-only views queue_stats and version.';
-- End of generated text.

-- Generated from sql/functions/public_functions.sql
-- What a role that may use an environment is granted.
create or replace function public_functions() returns text[]
language sql immutable as $$
    select array['send(text, jsonb, jsonb)', 'send_bytes(text, bytea, jsonb)', 'send_batch(text, jsonb[], jsonb)', 'complete(text, bigint, jsonb, jsonb)',
                 'fail(text, bigint, jsonb, jsonb)', 'extend(text, bigint, interval, jsonb)', 'cancel(text, text, jsonb)',
                 'allow_sql_settle(text, jsonb)', 'allowed_environments(name)', 'message_id(bigint, bigint, bigint)',
                 'base32(bigint, integer)', 'data_text(smallint, bytea)', 'at(bigint)', 'state_name(smallint)',
                 'send_job(text, jsonb, jsonb)', 'send_jobs(text, jsonb, jsonb)', 'send_flow(jsonb, jsonb)', 'publish_job(text, jsonb, jsonb)',
                 'cancel_job(text, uuid, jsonb)', 'complete_job(text, uuid, jsonb, jsonb)', 'fail_job(text, uuid, jsonb, jsonb)',
                 'touch_job(text, uuid, jsonb)', 'delete_job(text, uuid, jsonb)', 'job_queue_uid(text, jsonb)',
                 'job_key(bigint, text, text)', 'record_json(text)', 'embedded_json(text)', 'duration(bigint)', 'queue_uid(bytea)',
                 'cancel_all_jobs(text, jsonb)',
                 'check_environment(text)', 'command_jobs(bytea)', 'create_pg_boss_views(name, text)', 'payload_jsonb(text)',
                 'pg_boss_edit(text, jsonb, jsonb)', 'pg_boss_insert(text, jsonb)', 'pg_boss_refuse(text, text)', 'pg_boss_seconds(text)',
                 'pg_boss_sent(text, jsonb, jsonb, bigint)', 'pg_boss_trigger()',
                 'costly_null()', 'create_pg_boss_extra_views(name, text)', 'pg_boss_scans()', 'pg_boss_sends(text)',
                 'pg_boss_unschedule(text, text, text)']
$$;
-- End of generated text.

-- Generated from sql/functions/grant_objects.sql
-- Grants what every role with access to an environment needs.
create or replace function grant_objects(role name) returns void
language plpgsql volatile as $$
declare
    granted pg_catalog.text;
begin
    execute format('grant usage on schema %I to %I', @name@, role);
    foreach granted in array public_functions() loop
        execute format('grant execute on function %I.%s to %I', @name@, granted, role);
    end loop;
    execute format('grant select on queues, messages, deliveries, dead_letters, stats, refused, job_queues, jobs, job_schedules, queue_statistics, '
        || 'batches, environments, pg_boss_job, pg_boss_queue, pg_boss_schedule, pg_boss_queue_stats, pg_boss_version, '
        || 'allowed_pg_boss_scans, allowed_pg_boss_sends to %I', role);
end $$;
-- End of generated text.

revoke all on function costly_null, create_pg_boss_extra_views, pg_boss_scans, pg_boss_sends, pg_boss_unschedule from public;
select revoke_defaults('function costly_null, create_pg_boss_extra_views, pg_boss_scans, pg_boss_sends, pg_boss_unschedule');
select revoke_defaults('allowed_pg_boss_jobs, allowed_pg_boss_scans, allowed_pg_boss_sends, pg_boss_queue_stats, pg_boss_version');

-- Roles that already have access to an environment get the new objects.
select grant_objects(r.rolname) from pg_roles r where r.oid in (select a.grantee from pg_type t, aclexplode(t.typacl) a
    where t.typnamespace = (select n.oid from pg_namespace n where n.nspname = @name@) and t.typname ~ '^environment_[0-9]+$'
        and a.grantee <> t.typowner);

-- Null for a server of an earlier version, or one that is stopping. Earlier versions ignore added columns. This is the
-- last statement, so that its lock is brief.
alter table relay_server add column is_late boolean, add column has_workers boolean;
