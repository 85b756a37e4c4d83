-- pg-boss's tables `job`, `queue` and `schedule` as views. The security rules at the top of 0002_functions.sql and
-- 0003_views.sql apply.
--
-- `create_pg_boss_views` creates views and triggers in an application's schema. They depend on the views `pg_boss_*` and
-- the functions `check_environment` and `pg_boss_trigger`, so a later migration must replace these in place, and can
-- only append columns.

-- Finds a job's ID entry without reading the others. The `case` keeps the cast from running on other records.
create index record_job_id on record (environment, left(key, 12), (case when key like 'job/________/id/%' then right(key, 36)::uuid end))
    where key like 'job/________/id/%';

-- Returns whether this transaction looks for pending changes of jobs. Under `serializable` those reads would make unrelated
-- transactions conflict, so there it looks only once it has written to a view, which has read them anyway.
create function reads_pending_changes() returns boolean
language sql stable
return current_setting('transaction_isolation') <> 'serializable' or current_setting('millpond.writes_views', true) is not distinct from 'on';

-- Returns the commands in the intake that change a job. The ID is compared as a range, so that only `intake_job` gives the
-- order, also in a plan that was made for an empty intake.
create function pending_changes(target integer, id text) returns table (number bigint, transaction xid8, queue text, command jsonb)
language plpgsql volatile as $$
begin
    return query select i.id, i.transaction, i.queue, convert_from(i.data, 'UTF8')::jsonb from intake i
        where reads_pending_changes() and i.environment = target and i.kind in (6, 7)
            and i.key >= pending_changes.id and i.key <= pending_changes.id order by i.key;
end $$;

-- Returns the last command in the intake that deletes a job. `is_reused` tells whether a send has already taken the ID again.
create function pending_deletion(target integer, queue text, id text, out number bigint, out is_reused boolean)
language plpgsql volatile as $$
begin
    select c.number, c.command ? 'settle' into number, is_reused from pending_changes(target, id) c
        where c.queue = pending_deletion.queue and c.command @@ '$.*[1].action == "delete"' order by c.number desc limit 1;
end $$;

-- Returns the intake row of a later transaction that this transaction's next command must follow, if any: the later of
-- `wanted` and the row that its previous command follows. Otherwise the next command would overtake the previous one.
create function follow_command(target integer, wanted bigint) returns bigint
language plpgsql volatile as $$
declare
    setting pg_catalog.text := 'millpond.follows_' || target;
    previous bigint := nullif(current_setting(setting, true), '');
    latest bigint;
begin
    if wanted is null and previous is null then
        return null;
    end if;
    select i.id into latest from unnest(array[wanted, previous]) n(id)
        cross join lateral (select t.id, t.environment, t.transaction from intake t where t.id >= n.id and t.id <= n.id order by t.id offset 0) i
        where i.environment = target and i.transaction > pg_current_xact_id() order by i.transaction desc limit 1;
    perform set_config(setting, coalesce(latest::text, ''), true);
    return latest;
end $$;

-- Prepares a command that sends jobs under the IDs of jobs that a statement has deleted. That deletion is skipped if the old
-- job starts first, and the new job would then be dropped as a duplicate, so this adds an unconditional one.
create function free_job_ids(target integer, data bytea) returns void
language plpgsql volatile as $$
declare
    sent pg_catalog.record;
    deletion pg_catalog.record;
begin
    for sent in select c.queue, c.job ->> 'id' as id from command_jobs(data) c loop
        deletion := pending_deletion(target, sent.queue, sent.id);
        perform follow_command(target, deletion.number);
        if not deletion.is_reused then
            perform put_job_command(target, jsonb_build_object('settle', jsonb_build_array(sent.queue,
                jsonb_build_object('action', 'delete', 'jobs', jsonb_build_array(jsonb_build_object('id', sent.id))))));
        end if;
    end loop;
end $$;

-- A job command now records its time, which is the creation time of a job that is still in the intake. One that edits, cancels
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
        and command #>> '{settle,1,action}' in ('cancel', 'delete') then command #>> '{settle,1,jobs,0,id}' end,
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

-- Each subscriber's job gets its ID here, so that it can be selected and changed while it is in the intake.
create or replace function publish_job(event text, job jsonb, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    made pg_catalog.jsonb;
    subscriber pg_catalog.record;
    ids pg_catalog.jsonb := '{}';
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    perform job_text(to_jsonb(coalesce(event, '')), 'event', 255);
    perform check_job_fields(job, '{}');
    made := new_job(job, null);
    for subscriber in select q.name, r.stored ->> 'policy' as policy
        from (select record_json(t.value) -> 'job_queue' as stored from record t
            where t.environment = target and t.key >= 'job_queue/' and t.key < 'job_queue0' offset 0) r
        join queue q on q.environment = target and q.number = (r.stored -> 'queue')::bigint
        where r.stored -> 'events' ? event and not q.deleted
    loop
        perform check_job_fits(target, subscriber.name, subscriber.policy, made);
        ids := ids || jsonb_build_object(subscriber.name, coalesce((made ->> 'id')::uuid, new_job_id()));
    end loop;
    perform put_job_command(target, jsonb_build_object('publish', jsonb_build_array(event, made, ids)));
end $$;

-- Returns the intake row that a command on a job must follow, if any. The intake is read in transaction order, so the
-- command would overtake a waiting send or edit of a transaction that began later.
create function job_command_ahead(target integer, queue bigint, id uuid) returns bigint
language plpgsql volatile as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
begin
    if job_delivery(target, queue, id) is not null and not exists (select from pending_changes(target, id::text)) then
        return null;
    end if;
    return (select i.id from intake i where i.environment = target and i.transaction > own and i.kind in (6, 7)
            and position(convert_to(format(': "%s"', job_command_ahead.id), 'UTF8') in i.data) > 0
        order by i.transaction desc, i.id desc limit 1);
end $$;

create or replace function cancel_job(queue text, id uuid, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    perform check_options(options, array['environment', 'finish_active']);
    target := environment_number(options ->> 'environment');
    perform put_job_command(target, jsonb_build_object('settle', jsonb_build_array(queue,
        jsonb_build_object('action', case when option_boolean(options, 'finish_active') then 'stop' else 'cancel' end,
            'jobs', jsonb_build_array(jsonb_build_object('id', id))))),
        behind => job_command_ahead(target, (job_queue(target, queue, 'queue')).number, id));
end $$;

-- Reading

-- A payload as jsonb, which rejects U+0000 and unpaired surrogates. One such job would fail every query on `data`, so they
-- are replaced: U+0000 as in `record_json`, and a surrogate by U+FFFD.
create function payload_jsonb(value text) returns jsonb
language sql immutable strict parallel safe
return (case when strpos(value, E'\\u') = 0 then value else regexp_replace(
    replace(replace(value, E'\\\\', E'\\u005c'), E'\\u0000', chr(1114111) || '0'),
    E'\\\\ud[89ab]..(?!\\\\ud[c-f])|(?<!\\\\ud[89ab]..)\\\\ud[c-f]..', chr(65533), 'gi') end)::jsonb;

-- A stored duration as pg-boss's integer seconds.
create function pg_boss_seconds(millis text) returns integer
language sql immutable parallel safe
return case when millis::bigint > 2147483647000 then 2147483647 else (millis::bigint / 1000)::integer end;

-- Returns the `NewJob`s of a job command. Those of a flow also have `pending_parents` and `blocking`.
create function command_jobs(data bytea) returns table (queue text, job jsonb)
language plpgsql immutable parallel safe rows 1 set search_path = @schema@, pg_temp as $$
declare
    command pg_catalog.jsonb := convert_from(data, 'UTF8')::jsonb;
    parents pg_catalog.jsonb := jsonb_path_query_array(command, '$.flow[*].parents[*]');
begin
    return query select command #>> '{send,0}', j from jsonb_array_elements(command #> '{send,1}') j;
    return query select p.key, command #> '{publish,1}' || jsonb_build_object('id', p.value) from jsonb_each(command #> '{publish,2}') p;
    return query select f.value ->> 'queue', f.value -> 'job' || jsonb_build_object(
            'pending_parents', jsonb_array_length(f.value -> 'parents'), 'blocking', parents @> to_jsonb(f.ordinality - 1))
        from jsonb_array_elements(command -> 'flow') with ordinality f;
end $$;

-- Returns the row of pg-boss's `job` for a `NewJob` that the server has not stored yet. `stored` is its queue's record.
create function pg_boss_sent(queue text, stored jsonb, job jsonb, sent_at bigint) returns jsonb
language plpgsql stable parallel safe set search_path = @schema@, pg_temp as $$
declare
    settings pg_catalog.jsonb := stored -> 'settings' || coalesce(job -> 'options', '{}');
    start_at bigint := coalesce((job #>> '{start,at}')::bigint, sent_at);
    parents integer := coalesce((job ->> 'pending_parents')::integer, 0);
begin
    return jsonb_build_object(
        'id', job -> 'id', 'name', replace(queue, '~', '/'), 'priority', coalesce(job -> 'priority', '0'), 'data', (job ->> 'data')::jsonb,
        'state', 'created', 'retry_limit', settings -> 'retry_limit', 'retry_count', 0,
        'retry_delay', pg_boss_seconds(settings ->> 'retry_delay'), 'retry_backoff', settings -> 'retry_backoff',
        'retry_delay_max', pg_boss_seconds(settings ->> 'retry_delay_max'), 'expire_seconds', pg_boss_seconds(settings ->> 'expire_in'),
        'deletion_seconds', pg_boss_seconds(settings ->> 'delete_after'), 'singleton_key', job -> 'key',
        'singleton_on', at(sent_at - sent_at % (job ->> 'throttle')::bigint) at time zone 'UTC',
        'group_id', job #> '{group,id}', 'group_tier', job #> '{group,tier}', 'start_after', at(start_at), 'created_on', at(sent_at),
        'keep_until', at(start_at + (settings ->> 'retention')::bigint), 'dead_letter', replace(settings ->> 'dead_letter', '~', '/'),
        'policy', stored -> 'policy', 'heartbeat_seconds', pg_boss_seconds(settings ->> 'heartbeat'),
        'blocked', parents > 0, 'blocking', coalesce(job -> 'blocking', 'false'), 'pending_dependencies', parents,
        'trace_context', job -> 'trace_context');
end $$;

create view environments with (security_barrier) as
select e.name as environment from environment e where e.number = any (array(select allowed_environments(current_user)))
offset 0;
comment on view environments is 'The environments that the role can access.';

-- Raises an error unless the reader may use the environment. Without it, a statement would silently match no rows.
create function check_environment(wanted text) returns boolean
language plpgsql stable set search_path = @schema@, pg_temp as $$
begin
    if not exists (select from environments e where e.environment = wanted) then
        raise exception using errcode = '42501', message = format('role %s may not use environment %s, or it does not exist', current_user, wanted),
            hint = format('The owner of the schema can allow it: select %I.grant_access(%L, %L).', @name@, current_user, wanted);
    end if;
    return true;
end $$;

-- Granted to nobody. Job queues under the names that pg-boss's API uses, without the adapter's own.
create view allowed_pg_boss_queues with (security_barrier) as
select q.environment, q.environment_name, q.number, q.name as queue, replace(q.name, '~', '/') collate "default" as name,
       q.created_at, q.updated_at, q.paused_at, j.stored, j.stored ->> 'policy' as policy
from allowed_queues q
cross join lateral (select record_json(r.value) -> 'job_queue' as stored from record r
    where r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
where not starts_with(q.name, '__millpond__')
offset 0;

-- Granted to nobody. This is the one place where a reader's condition reaches a table: the barrier lets a leakproof comparison
-- of `id` down to the index. `order by` keeps the subquery from being merged into the join, so the same scan always has the
-- conditions on the environment and the queue, and `explain analyze` counts no other rows.
create view allowed_pg_boss_ids with (security_barrier) as
select q.environment, q.environment_name, q.number, q.queue, q.name, q.policy, i.id, i.value
from allowed_pg_boss_queues q
cross join lateral (select case when r.key like 'job/________/id/%' then right(r.key, 36)::uuid end as id, r.value from record r
    where r.environment = q.environment and left(r.key, 12) = 'job/' || lpad(to_hex(q.number), 8, '0') and r.key like 'job/________/id/%'
    order by r.environment) i;

-- Granted to nobody. What the intake will do to each job: the number of the last command of each kind, with its value.
-- Readers compare `id` as a range, as `pending_changes` does.
create view allowed_job_edits as
select i.environment, i.queue, i.key as id, max(i.id) filter (where c.action = '"delete"') as deleted,
       max(array[i.id, i.sent_at]) filter (where c.action = '"cancel"') as cancelled,
       max(array[i.id, c.priority]) filter (where c.priority is not null) as priority,
       max(array[i.id, c.start_at]) filter (where c.start_at is not null) as start_at
from intake i
cross join lateral (select a.action, (a.action #>> '{update,priority}')::bigint as priority, (a.action #>> '{update,start_at}')::bigint as start_at
    from (select jsonb_path_query_first(convert_from(i.data, 'UTF8')::jsonb, '$.*[1].action') as action offset 0) a) c
-- Not `= any`, which would draw the planner to the index by environment.
where array_position(array(select allowed_environments(current_user)), i.environment) is not null and i.kind in (6, 7) and i.key is not null
group by i.environment, i.key, i.queue;

-- Granted to nobody. The IDs in `allowed_job_edits`, as the keys of one object that a statement builds once. A statement
-- that was planned on an empty intake would otherwise scan, for each job, all the commands that it has written itself.
create view allowed_edited_ids as
select jsonb_object_agg(i.key, true) as ids from intake i
where i.environment = any (array(select allowed_environments(current_user))) and i.kind in (6, 7) and i.key is not null;

-- Not a barrier, so that a condition on `state` or `singleton_key` saves reading the rest of a job. Every table is read behind
-- `offset 0`, by the keys of a row that the reader may see. Edits in the intake are shown as if they had been applied, or
-- a statement would act again on jobs that an earlier one has deleted or changed.
create view pg_boss_job as
select i.environment_name as environment, i.id, i.name, d.priority,
       (select case m.data_kind when 1 then payload_jsonb(t.data) when 2 then to_jsonb(t.data) end from message m
            cross join lateral (select data_text(m.data_kind, case when m.chunks = 0 then m.data else (select string_agg(c.data, '' order by c.number)
                from chunk c where c.environment = m.environment and c.sequence = m.sequence) end) as data offset 0) t
            where m.environment = i.environment and m.sequence = e.delivery) as data,
       d.state, r.retry_limit, d.retry_count, r.retry_delay, r.retry_backoff, r.retry_delay_max, r.expire_seconds, r.deletion_seconds,
       k.singleton_key, r.singleton_on, r.group_id, r.group_tier, coalesce(at(n.start_at[2]), r.start_after) as start_after,
       d.created_on, d.started_on, d.completed_on,
       coalesce(at(n.start_at[2]) + (r.keep_until - r.start_after), r.keep_until) as keep_until,
       (select payload_jsonb(embedded_json(record_json(o.value) #>> '{job,1,text}')::text) from record o
            where o.environment = i.environment and o.key = job_key(i.number, 'output', e.entered)) as output,
       r.dead_letter, i.policy,
       case when d.started_on is not null and d.state not in ('created', 'retry') then greatest(d.started_on, r.heartbeat_at) end as heartbeat_on,
       r.heartbeat_seconds, r.pending_dependencies > 0 as blocked, r.blocking, r.pending_dependencies,
       r.source_name, r.source_id, r.source_created_on, r.source_retry_count,
       (select payload_jsonb(embedded_json(record_json(o.value) #>> '{job,1,text}')::text) from record o
            where r.source_id is not null and o.environment = i.environment and o.key = job_key(i.number, 'source', e.entered)) as source_output,
       r.source_root_id, null::jsonb as trace_context, null::boolean as upsert_by_key
from allowed_pg_boss_ids i
left join lateral (select t.* from allowed_job_edits t where (select ids from allowed_edited_ids) ? i.id::text
    and t.environment = i.environment and t.queue = i.queue and t.id between i.id::text and i.id::text offset 0) n on true
cross join lateral (select lpad(to_hex((t.ref ->> 0)::bigint), 12, '0') as entered, (t.ref ->> 1)::bigint as delivery
    from (select i.value::jsonb #> '{job,1,ref}' as ref offset 0) t offset 0) e
-- The searches for a field's name save parsing the rows that lack it.
cross join lateral (select (select case when strpos(t.value, '"key":') > 0 then record_json(t.value) #>> '{job,1,row,key}' end from record t
    where t.environment = i.environment and t.key = job_key(i.number, 'job', e.entered)) as singleton_key offset 0) k
cross join lateral (
    select case when t.state < 3 and n.cancelled is not null then 'cancelled'
                when t.state >= 2 then (array['active', 'completed', 'failed', 'cancelled'])[t.state - 1]
                when (select strpos(j.value, '"retrying":true') > 0 from record j
                    where j.environment = i.environment and j.key = job_key(i.number, 'job', e.entered)) then 'retry'
                else 'created' end as state,
           coalesce(n.priority[2], -t.priority_descending)::integer as priority,
           greatest(t.delivery_count - 1, 0)::integer as retry_count, at(t.sent_at) as created_on,
           case when t.delivery_count > 0 then at(t.leased_at) end as started_on,
           at(case when t.state >= 3 then t.due_at else n.cancelled[2] end) as completed_on
    from delivery t where t.environment = i.environment and t.sequence = e.delivery offset 0) d
cross join lateral (
    select (s.stored #>> '{settings,retry_limit}')::integer as retry_limit, pg_boss_seconds(s.stored #>> '{settings,retry_delay}') as retry_delay,
           (s.stored #>> '{settings,retry_backoff}')::boolean as retry_backoff,
           pg_boss_seconds(s.stored #>> '{settings,retry_delay_max}') as retry_delay_max,
           pg_boss_seconds(s.stored #>> '{settings,expire_in}') as expire_seconds,
           pg_boss_seconds(s.stored #>> '{settings,delete_after}') as deletion_seconds,
           pg_boss_seconds(s.stored #>> '{settings,heartbeat}') as heartbeat_seconds,
           replace(s.stored #>> '{settings,dead_letter}', '~', '/') as dead_letter,
           at((s.stored ->> 'throttled_at')::bigint) at time zone 'UTC' as singleton_on,
           s.stored #>> '{group,id}' as group_id, s.stored #>> '{group,tier}' as group_tier,
           at((s.stored ->> 'start_at')::bigint) as start_after, at((s.stored ->> 'keep_until')::bigint) as keep_until,
           at((s.stored ->> 'heartbeat_at')::bigint) as heartbeat_at,
           coalesce((s.stored ->> 'pending_parents')::integer, 0) as pending_dependencies, coalesce((s.stored ->> 'blocking')::boolean, false) as blocking,
           replace(s.stored #>> '{source,queue}', '~', '/') as source_name, (s.stored #>> '{source,id}')::uuid as source_id,
           at((s.stored #>> '{source,created_at}')::bigint) as source_created_on, (s.stored #>> '{source,retry_count}')::integer as source_retry_count,
           (s.stored ->> 'root')::uuid as source_root_id
    from (select (select record_json(t.value) #> '{job,1,row}' from record t
        where t.environment = i.environment and t.key = job_key(i.number, 'job', e.entered)) as stored offset 0) s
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
        and (select true from record t where t.environment = e.number and t.key = job_key(q.number, 'id', w.job ->> 'id')) is null end
    offset 0) p;
comment on view pg_boss_job is 'Jobs, including sends and edits in the intake, with the columns of pg-boss''s table job.';

-- Here and in `pg_boss_schedule`, `distinct on` makes `for update` an error. It would lock rows that the server writes.
create view pg_boss_queue with (security_barrier) as
select distinct on (q.environment, q.number)
       q.environment_name as environment, q.name, q.policy, (q.stored #>> '{settings,retry_limit}')::integer as retry_limit,
       pg_boss_seconds(q.stored #>> '{settings,retry_delay}') as retry_delay, (q.stored #>> '{settings,retry_backoff}')::boolean as retry_backoff,
       pg_boss_seconds(q.stored #>> '{settings,retry_delay_max}') as retry_delay_max,
       pg_boss_seconds(q.stored #>> '{settings,expire_in}') as expire_seconds,
       pg_boss_seconds(q.stored #>> '{settings,retention}') as retention_seconds,
       pg_boss_seconds(q.stored #>> '{settings,delete_after}') as deletion_seconds,
       replace(q.stored #>> '{settings,dead_letter}', '~', '/') as dead_letter,
       coalesce(q.stored #>> '{annotations,pg-boss-partition}' = 'true', false) as partition, 'job'::text as table_name,
       (c.delayed - b.blocked)::integer as deferred_count, b.blocked::integer as blocked_count, (c.ready + c.delayed)::integer as queued_count,
       c.ready::integer as ready_count, least((q.stored ->> 'warning_size')::numeric, 2147483647)::integer as warning_queued,
       c.leased::integer as active_count, c.dead::integer as failed_count,
       (c.ready + c.delayed + c.leased + c.completed + c.cancelled + c.dead)::integer as total_count,
       null::integer as retained_count, null::timestamptz as retained_on,
       coalesce((s.sample #>> '{deltas,created}')::integer, 0) as created_delta,
       coalesce((s.sample #>> '{deltas,completed}')::integer, 0) as completed_delta,
       coalesce((s.sample #>> '{deltas,failed}')::integer, 0) as failed_delta,
       at((s.sample ->> 'at')::bigint) as delta_on, pg_boss_seconds(s.sample ->> 'interval') as delta_seconds,
       case when s.sample is not null then array(select nullif((s.sample -> 'wait' ->> bin)::integer, 0) from generate_series(0, 47) bin) end as wait_bins,
       case when s.sample is not null then array(select nullif((s.sample -> 'run' ->> bin)::integer, 0) from generate_series(0, 47) bin) end as run_bins,
       pg_boss_seconds(s.sample ->> 'ready_oldest') as ready_oldest_seconds, '{}'::integer[] as ready_history,
       pg_boss_seconds(q.stored #>> '{settings,heartbeat}') as heartbeat_seconds,
       coalesce(q.stored #>> '{annotations,pg-boss-notify}' = 'true', false) as notify, at(q.paused_at) as paused_on,
       (select array_agg(substr(r.key, length(job_key(q.number, 'unique', 'active/')) + 1) collate "default" order by r.key) from record r
            where r.environment = q.environment and r.key >= job_key(q.number, 'unique', 'active/')
                and r.key < job_key(q.number, 'unique', 'active0')) as singletons_active,
       -- The counts are current, which `monitor_on` says in pg-boss.
       null::timestamptz as monitor_claim_on, statement_timestamp() as monitor_on, null::timestamptz as maintain_on,
       at(q.created_at) as created_on, at(q.updated_at) as updated_on
from allowed_pg_boss_queues q
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number order by n.written desc limit 1) c
cross join lateral (select coalesce((select (r.value::jsonb #>> '{job,1,count}')::bigint from record r
    where r.environment = q.environment and r.key = job_key(q.number, 'blocked', '')), 0) as blocked offset 0) b
cross join lateral (select (select r.value::jsonb #> '{job,1,sample}' from record r where r.environment = q.environment
    and r.key > job_key(q.number, 'sample', '') and r.key < job_key(q.number, 'sample', 'g') order by r.key limit 1) as sample offset 0) s
offset 0;
comment on view pg_boss_queue is 'Job queues, with the columns of pg-boss''s table queue.';

create view pg_boss_schedule with (security_barrier) as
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
offset 0;
comment on view pg_boss_schedule is 'Schedules, with the columns of pg-boss''s table schedule.';

-- Writing. Rows are passed as JSON objects with pg-boss's column names.

create function pg_boss_refuse(what text, remedy text) returns void
language plpgsql volatile as $$
begin
    raise exception using errcode = '0A000', message = format('Millpond does not support %s. %s', what, remedy);
end $$;

-- A row's `start_after` in milliseconds.
create function pg_boss_start(job jsonb) returns bigint
language plpgsql volatile as $$
declare
    start_at bigint := option_time(job, 'start_after');
begin
    if start_at > now_millis() + 3155760000000 then
        raise exception using errcode = '22023', message = format(
            'start_after is %s: it has to be at most 100 years from now', job -> 'start_after');
    end if;
    return start_at;
end $$;

-- Converts an inserted row to the core's `NewJob`. A column that is null takes the queue's setting.
create function pg_boss_new_job(job jsonb, policy text) returns jsonb
language plpgsql volatile as $$
declare
    start_at bigint := pg_boss_start(job);
    retention bigint := option_time(job, 'keep_until') - coalesce(start_at, now_millis());
    fixed pg_catalog.jsonb := '{"state": "created", "retry_count": 0, "blocked": false, "blocking": false, "pending_dependencies": 0}';
    other pg_catalog.record;
begin
    fixed := fixed || jsonb_build_object('policy', policy);
    -- The server sets the creation time, so only the current time is accepted for it.
    if (job ->> 'created_on')::timestamptz between now() - interval '1 minute' and clock_timestamp() + interval '1 minute' then
        job := job - 'created_on';
    end if;
    select c.key, c.value into other from jsonb_each(job - array['id', 'name', 'priority', 'data', 'retry_limit', 'retry_delay', 'retry_backoff',
            'retry_delay_max', 'expire_seconds', 'deletion_seconds', 'singleton_key', 'group_id', 'group_tier', 'start_after', 'keep_until',
            'dead_letter', 'heartbeat_seconds']) c
        where c.value <> 'null' and c.value is distinct from fixed -> c.key limit 1;
    if found then
        perform pg_boss_refuse(format('inserting a job whose %s is %s', other.key, left(other.value::text, 100)), case
            when other.key = 'singleton_on' then 'Use send() with singletonSeconds.'
            when other.key in ('blocked', 'blocking', 'pending_dependencies') then 'Use flow().'
            else 'Omit that column, or use send() or insert().' end);
    elsif retention not between 1000 and 3155760000000 then
        raise exception using errcode = '22023', message = format(
            'keep_until is %s: it has to be 1 second to 100 years after start_after', job -> 'keep_until');
    elsif job ->> 'group_tier' is not null and job ->> 'group_id' is null then
        raise exception using errcode = '22023', message = format('group_tier is %s: it requires group_id', job -> 'group_tier');
    end if;
    return new_job(jsonb_strip_nulls(jsonb_build_object(
        'id', job -> 'id', 'priority', job -> 'priority', 'start_at', at(start_at), 'retention', retention / 1000.0,
        'singleton_key', nullif(job ->> 'singleton_key', ''), 'retry_limit', job -> 'retry_limit', 'retry_backoff', job -> 'retry_backoff',
        'retry_delay', job -> 'retry_delay', 'retry_delay_max', job -> 'retry_delay_max',
        'expire_in', option_integer(job, 'expire_seconds', 1, 1209600), 'heartbeat', option_integer(job, 'heartbeat_seconds', 1, 1209600),
        'delete_after', option_integer(job, 'deletion_seconds', 0, 2147483647), 'dead_letter', replace(job ->> 'dead_letter', '/', '~'),
        'group', case when job ->> 'group_id' is not null then jsonb_build_object('id', job -> 'group_id', 'tier', job -> 'group_tier') end))
        || jsonb_build_object('data', job -> 'data'), new_job_id());
end $$;

-- Sends an inserted row. Returns it with its defaults, or null if a stored job has its ID.
create function pg_boss_insert(environment text, job jsonb) returns jsonb
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer := environment_number(environment);
    queue pg_catalog.text := replace(job ->> 'name', '/', '~');
    found_queue pg_catalog.record := job_queue(target, queue, 'queue');
    made pg_catalog.jsonb := pg_boss_new_job(job, found_queue.policy);
    id pg_catalog.uuid := made ->> 'id';
begin
    perform check_job_fits(target, queue, found_queue.policy, made);
    -- The intake is read first, so that a deletion which the server applies between the two lookups is not missed.
    if job ->> 'id' is not null
        and coalesce((pending_deletion(target, queue, id::text)).is_reused, job_delivery(target, found_queue.number, id) is not null) then
        -- Skipping the second half of a move would lose the job.
        if exists (select from pending_changes(target, id::text) c where c.transaction = pg_current_xact_id()
            and c.command #>> '{edit,0}' <> replace(job ->> 'name', '/', '~') and c.command #>> '{edit,1,action}' = 'delete') then
            raise exception using errcode = '23505', message = format('cannot move job %s: queue %s has a job with that ID', id, job ->> 'name');
        end if;
        return null;
    end if;
    perform put_job_command(target, jsonb_build_object('send', jsonb_build_array(queue, jsonb_build_array(made))));
    return pg_boss_sent(queue, (select record_json(r.value) -> 'job_queue' from record r
        where r.environment = target and r.key = 'job_queue/' || lpad(to_hex(found_queue.number), 8, '0')), made, now_millis());
end $$;

-- Returns the core's `EditAction` for an update, or null if it changes nothing.
create function pg_boss_action(old jsonb, new jsonb) returns jsonb
language plpgsql volatile as $$
declare
    changed pg_catalog.text[] := array(select c.key from jsonb_each(new) c where c.value is distinct from old -> c.key);
    is_cancel boolean := new ->> 'state' = 'cancelled' and changed && array['state', 'completed_on'];
    other pg_catalog.text;
begin
    select c into other from unnest(changed) c
        where c <> all (case when is_cancel then array['state', 'completed_on'] else array['priority', 'start_after'] end)
        order by c <> 'state' limit 1;
    if other = 'state' then
        perform pg_boss_refuse(format('setting a job''s state to %s', new -> 'state'), 'Use complete(), fail(), retry() or resume().');
    elsif other is not null then
        perform pg_boss_refuse(format('changing a job''s %s%s', other, case when is_cancel then ' while cancelling it' end), case
            when other in ('output', 'completed_on') then 'Use complete() or fail().'
            when other = 'heartbeat_on' then 'Use touch().'
            else 'Use update(), or delete the job and send it again.' end);
    elsif is_cancel then
        if old ->> 'state' in ('completed', 'failed') then
            perform pg_boss_refuse(format('cancelling job %s, which is %s', old ->> 'id', old ->> 'state'),
                'Add state < ''completed'' to the condition, or use cancel().');
        end if;
        return '"cancel"';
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

create unlogged table job_lock (
    environment     integer     not null,
    id              uuid        not null,
    primary key (environment, id)
);
comment on table job_lock is 'Always empty. Makes the transactions that write to one job through pg-boss''s view wait for each other.';

-- Waits for the other transactions that have written to a job, and makes later ones wait for this one. An insert waits for
-- the transaction that inserted the same key, even if that has deleted it again. Advisory locks would fill PostgreSQL's lock
-- table, and locks on the job's own rows would block the server.
create function lock_job(target integer, id uuid) returns void
language plpgsql volatile as $$
declare
    place pg_catalog.tid;
begin
    insert into job_lock values (target, lock_job.id) returning ctid into place;
    delete from job_lock l where l.ctid = place;
end $$;

-- Returns whether a job has been deleted, cancelled or finished since a statement saw it in `state`.
create function job_has_ended(target integer, queue text, number bigint, id uuid, state text) returns boolean
language plpgsql volatile as $$
declare
    is_open boolean := state in ('created', 'retry', 'active');
    latest pg_catalog.jsonb;
    stored bigint;
begin
    select c.command into latest from pending_changes(target, id::text) c where c.queue = job_has_ended.queue order by c.number desc limit 1;
    if found then
        return latest #>> '{edit,1,action}' is not distinct from 'delete'
            or is_open and coalesce(latest #>> '{edit,1,action}', latest #>> '{settle,1,action}', '') = 'cancel';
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

-- Requests an update of a row, or its deletion if `new` is null. Returns false, and requests nothing, if the job has ended since
-- the statement saw it.
create function pg_boss_edit(environment text, old jsonb, new jsonb) returns boolean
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
    perform put_job_command(target, jsonb_build_object('edit', jsonb_build_array(queue,
        jsonb_build_object('id', id, 'state', state, 'attempts', coalesce(attempts, 0), 'action', action))),
        behind => job_command_ahead(target, number, id));
    return true;
end $$;

-- The function of all triggers on an application's views. Their argument is the environment. It runs with the caller's
-- rights, because converting a row to JSON can call casts that the caller has defined.
create function pg_boss_trigger() returns trigger
language plpgsql volatile set search_path = @schema@, pg_temp as $$
declare
    inserted pg_catalog.jsonb;
begin
    if tg_table_name = 'queue' then
        perform pg_boss_refuse(format('%s on %I.queue', tg_op, tg_table_schema),
            'Use createQueue(), updateQueue(), pauseQueue(), resumeQueue() or deleteQueue().');
    elsif tg_table_name = 'schedule' then
        perform pg_boss_refuse(format('%s on %I.schedule', tg_op, tg_table_schema), 'Use schedule() or unschedule().');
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

-- Runs with the caller's rights, so the caller needs the right to create the objects, and owns them.
create function create_pg_boss_views(schema name, environment text) returns void
language plpgsql volatile set search_path = @schema@, pg_temp set lock_timeout = '5s' as $$
declare
    relation pg_catalog.text;
    columns pg_catalog.text;
begin
    perform check_environment(environment);
    if to_regnamespace(quote_ident(schema)) is null then
        execute format('create schema %I', schema);
    end if;
    -- The type outlives views that were dropped with Millpond's schema.
    if to_regtype(format('%I.job_state', schema)) is null then
        execute format('create type %I.job_state as enum (''created'', ''retry'', ''active'', ''completed'', ''cancelled'', ''failed'')', schema);
    end if;
    foreach relation in array array['job', 'queue', 'schedule'] loop
        continue when exists (select from pg_trigger t where t.tgrelid = to_regclass(format('%I.%I', schema, relation))
            and t.tgfoid = 'pg_boss_trigger'::regproc and t.tgargs = convert_to(environment, 'UTF8') || decode('00', 'hex'));
        select string_agg(case when a.attname = 'state' then format('state::%I.job_state as state', schema) else quote_ident(a.attname) end,
                          ', ' order by a.attnum) into columns
            from pg_attribute a where a.attrelid = ('pg_boss_' || relation)::regclass and a.attnum > 1;
        execute format('create view %I.%I as select %s from %I where environment = %L and check_environment(%5$L)',
            schema, relation, columns, 'pg_boss_' || relation, environment);
        execute format('create trigger millpond instead of insert or update or delete on %I.%I for each row execute function pg_boss_trigger(%L)',
            schema, relation, environment);
    end loop;
end $$;
comment on function create_pg_boss_views(name, text) is
'Creates the views job, queue and schedule of one environment in a schema, with pg-boss''s columns, unless they exist.';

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
                 'pg_boss_sent(text, jsonb, jsonb, bigint)', 'pg_boss_trigger()']
$$;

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
        || 'batches, environments, pg_boss_job, pg_boss_queue, pg_boss_schedule to %I', role);
end $$;

revoke all on all functions in schema @schema@ from public;
-- Only the new objects: what was granted on older ones stays.
select revoke_defaults('allowed_edited_ids, allowed_job_edits, allowed_pg_boss_ids, allowed_pg_boss_queues, environments, job_lock, '
    || 'pg_boss_job, pg_boss_queue, pg_boss_schedule');
select revoke_defaults('function check_environment, command_jobs, create_pg_boss_views, follow_command, free_job_ids, job_command_ahead, '
    || 'job_has_ended, lock_job, payload_jsonb, pending_changes, pending_deletion, pg_boss_action, pg_boss_edit, '
    || 'pg_boss_insert, pg_boss_new_job, pg_boss_refuse, pg_boss_seconds, pg_boss_sent, pg_boss_start, pg_boss_trigger, '
    || 'reads_pending_changes');

-- Roles that already have access to an environment get the new functions and views.
select grant_objects(r.rolname) from pg_roles r where r.oid in (select a.grantee from pg_type t, aclexplode(t.typacl) a
    where t.typnamespace = (select n.oid from pg_namespace n where n.nspname = @name@) and t.typname ~ '^environment_[0-9]+$'
        and a.grantee <> t.typowner);

-- Finds the commands in the intake that change a job. It comes last because it blocks sends from SQL until the commit.
create index intake_job on intake (environment, key) where kind in (6, 7) and key is not null;
