-- Adds `declared_options`, `delete_failed_after`, `null_output` and `confirmed` to the functions, and the concurrency of limits
-- to their view. No table changes, but an earlier version cannot read a job entry that has a checksum.

-- Generated from sql/functions/now_millis.sql
-- Rounds down, as the server does, so that the time of a send is never in the future.
create or replace function now_millis() returns bigint
language sql volatile as $$
    select floor(extract(epoch from clock_timestamp()) * 1000)::bigint
$$;
-- End of generated text.

-- Generated from sql/functions/job_setting_set.sql
-- Converts `declared_options` to the core's `SettingSet`, in which each setting has the bit at its position in this list.
create or replace function job_setting_set(names jsonb) returns integer
language plpgsql immutable as $$
declare
    settings pg_catalog.text[];
begin
    settings := array['priority', 'retry_limit', 'retry_delay', 'retry_backoff', 'retry_delay_max', 'expire_in', 'retention',
        'delete_after', 'heartbeat', 'dead_letter', 'retry_factor_permille', 'on_complete', 'rerun_lost', null, null, null, null, null, null, null,
        'on_failure', 'on_failure_task', 'cost', null, null, 'delete_failed_after'];
    if jsonb_typeof(names) <> 'array' or not names <@ to_jsonb(array_remove(settings, null)) then
        raise exception using errcode = '22023',
            message = format('option declared_options is %s: it has to be an array of the names of job options', left(names::text, 100));
    end if;
    return (select coalesce(bit_or(1 << (array_position(settings, n) - 1)), 0) from jsonb_array_elements_text(names) n);
end $$;
-- End of generated text.

revoke all on function job_setting_set(jsonb) from public;
select revoke_defaults('function job_setting_set(jsonb)');

-- Generated from sql/functions/job_fields.sql
-- The fields of a job, other than `data`.
create or replace function job_fields() returns text[]
language sql immutable as $$
    select array['dead_letter', 'debounce', 'delay', 'delete_after', 'expire_in', 'group', 'heartbeat', 'id', 'priority', 'retention',
                 'retry_backoff', 'retry_delay', 'retry_delay_max', 'retry_limit', 'singleton_key', 'start_at', 'throttle',
                 'on_complete', 'rerun_lost', 'retry_factor_permille', 'dedup_key', 'dedup_window', 'trace_context',
                 'debounce_delay', 'debounce_delay_max', 'on_failure', 'on_failure_task', 'cost', 'declared_options',
                 'delete_failed_after']
$$;
-- End of generated text.

-- Generated from sql/functions/job_options.sql
-- The core's `JobOptions`. 3155760000 seconds are 100 years, and 1209600 are 14 days.
create or replace function job_options(job jsonb) returns jsonb
language plpgsql stable as $$
declare
    options pg_catalog.jsonb := '{}';
    field pg_catalog.text;
    value pg_catalog.jsonb;
begin
    for field in select jsonb_object_keys(job) loop
        value := case
            when field = 'retry_limit' then to_jsonb(option_integer(job, field, 0, 2147483647))
            when field = 'retry_factor_permille' then to_jsonb(option_integer(job, field, 1000, 1000000))
            when field = 'cost' then to_jsonb(option_integer(job, field, 0, 1000000000000))
            when field in ('retry_backoff', 'rerun_lost') then to_jsonb(option_boolean(job, field))
            when field in ('retry_delay', 'retry_delay_max', 'delete_after', 'delete_failed_after')
                then to_jsonb(job_millis(job, field, 0, 3155760000))
            when field = 'retention' then to_jsonb(job_millis(job, field, 1, 3155760000))
            when field in ('expire_in', 'heartbeat') then to_jsonb(job_millis(job, field, 1, 1209600))
            when field in ('dead_letter', 'on_complete', 'on_failure', 'on_failure_task')
                then to_jsonb(job_text(job -> field, 'option ' || field, 255)) end;
        -- For these, null clears the queue's setting.
        if value is not null or field in ('cost', 'dead_letter', 'heartbeat', 'on_complete', 'on_failure', 'on_failure_task',
                                          'delete_failed_after', 'retry_delay_max', 'retry_factor_permille') then
            options := options || jsonb_build_object(field, value);
        end if;
    end loop;
    return options;
end $$;
-- End of generated text.

-- Generated from sql/functions/new_job.sql
-- Converts a job with the HTTP API's field names to the core's `NewJob`. The caller has rejected unknown fields.
create or replace function new_job(job jsonb, default_id uuid) returns jsonb
language plpgsql volatile as $$
declare
    made pg_catalog.jsonb := '{}';
    throttle bigint;
    debounce bigint;
begin
    if job ->> 'id' !~ '^([0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|[0-9a-fA-F]{32})$' then
        raise exception using errcode = '22023', message = format('option id is %s: it has to be a UUID', left((job -> 'id')::text, 100));
    end if;
    if job - 'data' - 'id' <> '{}' then
        throttle := job_millis(job, 'throttle', 1, 3155760000);
        if throttle % 1000 <> 0 then
            raise exception using errcode = '22023', message = format('option throttle is %s: it has to be whole seconds', job -> 'throttle');
        elsif option_boolean(job, 'debounce') and throttle is null then
            raise exception using errcode = '22023', message = 'option debounce requires option throttle';
        elsif job ->> 'dedup_window' is not null and job ->> 'dedup_key' is null then
            raise exception using errcode = '22023', message = 'option dedup_window requires option dedup_key';
        end if;
        if job ->> 'debounce_delay' is not null then
            debounce := job_millis(job, 'debounce_delay', 0, 3155760000);
            if job ->> 'singleton_key' is null then
                raise exception using errcode = '22023', message = 'option debounce_delay requires option singleton_key';
            elsif coalesce(job ->> 'delay', job ->> 'start_at', job ->> 'throttle', job ->> 'dedup_key') is not null then
                raise exception using errcode = '22023',
                    message = 'option debounce_delay cannot be combined with delay, start_at, throttle or dedup_key';
            end if;
        elsif job ->> 'debounce_delay_max' is not null then
            raise exception using errcode = '22023', message = 'option debounce_delay_max requires option debounce_delay';
        end if;
        made := jsonb_strip_nulls(jsonb_build_object(
            'priority', option_integer(job, 'priority', -2147483648, 2147483647),
            'has_zero_priority', case when job ->> 'priority' = '0' then true end,
            'start', case when job ?| array['delay', 'start_at'] then job_start(job) end,
            'key', job_text(job -> 'singleton_key', 'option singleton_key', 1024),
            'throttle', throttle,
            'dedup_key', case when job ? 'dedup_key' then job_text(job -> 'dedup_key', 'option dedup_key', 1024) end,
            'dedup_window', case when job ? 'dedup_window' then job_millis(job, 'dedup_window', 1, 3155760000) end,
            'trace_context', case when job -> 'trace_context' <> 'null' then job_trace_context(job -> 'trace_context') end,
            'debounce', option_boolean(job, 'debounce'),
            'debounce_delay', debounce,
            'debounce_delay_max', case when debounce is not null then job_millis(job, 'debounce_delay_max', debounce / 1000.0, 3155760000) end,
            'declared_options', case when job -> 'declared_options' <> 'null' then job_setting_set(job -> 'declared_options') end,
            'group', case when job -> 'group' <> 'null' then job_group(job -> 'group') end))
            || jsonb_build_object('options', job_options(job));
    end if;
    return made || jsonb_build_object('id', coalesce((job ->> 'id')::uuid, default_id), 'data', job_payload(job -> 'data', 'data', 4194304));
end $$;
-- End of generated text.

-- Generated from sql/functions/settle_job.sql
-- Applies an action to one attempt of a job, with the checks of `settle`. Returns false if that attempt is not active.
create or replace function settle_job(queue text, id uuid, action text, output jsonb, options jsonb) returns boolean
language plpgsql volatile as $$
declare
    target integer := environment_number(options ->> 'environment');
    fence bigint := option_integer(options, 'lease_generation', 0, 9223372036854775807);
    retry_count bigint := option_integer(options, 'retry_count', 0, 2147483647);
    delay bigint := case when options ? 'delay' then job_millis(options, 'delay', 0, 3155760000) end;
    confirmed boolean := option_boolean(options, 'confirmed');
    null_output boolean := coalesce(option_boolean(options, 'null_output'), false);
    written pg_catalog.text := job_payload(output, 'output', 1048576);
    found_queue pg_catalog.record := job_queue(target, queue, 'queue');
    wanted bigint := job_delivery(target, found_queue.number, id);
    has_one_snapshot boolean := current_setting('transaction_isolation') in ('repeatable read', 'serializable');
    seen_at bigint := case when has_one_snapshot then (extract(epoch from transaction_timestamp()) * 1000)::bigint else now_millis() end;
    held pg_catalog.record;
    command pg_catalog.jsonb;
begin
    if fence is null and retry_count is null then
        raise exception using errcode = '22023', message = 'option lease_generation or retry_count is required';
    elsif delay is not null and action <> 'fail' then
        raise exception using errcode = '22023', message = 'options delay and terminal cannot be combined';
    elsif null_output and written is not null then
        raise exception using errcode = '22023', message = 'option null_output cannot be combined with an output';
    end if;
    select d.state, d.lease_generation, d.delivery_count - 1 as retries, d.due_at, h.leases_void_below into held
        from delivery d cross join lateral (select n.leases_void_below from head n where n.environment = d.environment
            order by n.commit_seq desc limit 1) h
        where d.environment = target and d.sequence = wanted;
    if not found or held.state <> 2 or held.lease_generation < fence or held.retries < retry_count then
        if has_one_snapshot then
            raise exception using errcode = 'MP011', message = format('this transaction does not see that attempt of job %s', id),
                hint = 'Its snapshot may be older than the lease: begin the transaction after fetching the job.';
        end if;
        return false;
    elsif held.lease_generation > fence or held.retries > retry_count or held.lease_generation < held.leases_void_below
        or held.due_at <= seen_at then
        return false;
    end if;
    command := jsonb_build_object('settle', jsonb_build_array(queue, jsonb_build_object('action', action, 'output', written,
        'jobs', jsonb_build_array(jsonb_build_object('id', id, 'generation', held.lease_generation, 'delay', delay,
            'null_output', null_output)))));
    -- A heartbeat does not end the lease, so it claims nothing.
    if action = 'touch' then
        perform from settlement s where s.environment = target and s.delivery = wanted and s.generation = held.lease_generation;
        if found then
            return false;
        end if;
        perform put_job_command(target, command);
        return true;
    elsif not found_queue.settled_by_sql and has_one_snapshot and confirmed is not null then
        -- The snapshot can be older than the mark. The server claims only the leases that it ends after the mark, so the
        -- caller has to confirm that this one has outlived it.
        if not confirmed then
            return false;
        end if;
    elsif not found_queue.settled_by_sql then
        raise exception using errcode = 'MP012', message = format('leases of %s may not be ended by SQL', queue),
            hint = format('Fetch with settled_by_sql, or run select %I.allow_sql_settle(%L) during setup.', @name@, queue);
    end if;
    insert into settlement (environment, delivery, generation, owner) values (target, wanted, held.lease_generation, false)
        on conflict do nothing;
    if not found then
        return false;
    end if;
    -- The lease may have ended, and its key may have been removed, since it was read.
    perform from (select t.state, t.lease_generation from delivery t where t.environment = target and t.sequence = wanted offset 0) d
        where d.state = 2 and d.lease_generation = held.lease_generation;
    if not found then
        -- The caller may still commit, and no command would remove this key.
        delete from settlement s where s.environment = target and s.delivery = wanted and s.generation = held.lease_generation;
        return false;
    end if;
    perform put_job_command(target, command, delivery => wanted, generation => held.lease_generation);
    return true;
end $$;
-- End of generated text.

-- Generated from sql/functions/complete_job.sql
create or replace function complete_job(queue text, id uuid, output jsonb default null, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'environment', 'lease_generation', 'null_output', 'retry_count']);
    return settle_job(queue, id, 'complete', output, options);
end $$;
comment on function complete_job(text, uuid, jsonb, jsonb) is
'Completes an active job when this transaction commits. Returns false if the attempt is not active: roll back then. options: environment, confirmed, null_output, and lease_generation or retry_count.';
-- End of generated text.

-- Generated from sql/functions/settle.sql
-- Ends a lease: the part that complete and fail share.
create or replace function settle(message_id text, lease_generation bigint, kind smallint, output jsonb, delay bigint, options jsonb) returns void
language plpgsql volatile as $$
#variable_conflict use_column
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    part pg_catalog.record;
    wanted bigint;
    held pg_catalog.record;
    is_held boolean;
    has_one_snapshot boolean := current_setting('transaction_isolation') in ('repeatable read', 'serializable');
    seen_at bigint := case when has_one_snapshot then (extract(epoch from transaction_timestamp()) * 1000)::bigint else now_millis() end;
    number bigint;
begin
    target := environment_number(options ->> 'environment');
    part := read_message_id(message_id);
    if settle.lease_generation is null then
        raise exception using errcode = '22023', message = 'lease_generation is null: it has to be the generation of a lease';
    end if;
    wanted := coalesce(option_integer(options, 'delivery', 0, 9223372036854775807), part.sequence);
    if octet_length(output::text) > 65536 then
        raise exception using errcode = '22023', message = format('output has %s bytes: at most 65536', octet_length(output::text));
    end if;
    select d.state, d.lease_generation, d.due_at, d.nonce, d.sent_at, coalesce(d.message, d.sequence) as message,
           coalesce(g.name, q.name) as queue, coalesce(g.settled_by_sql, q.settled_by_sql) as allowed,
           coalesce(g.deleted, q.deleted) as deleted, h.leases_void_below
        into held
        from delivery d cross join lateral (select n.leases_void_below from head n where n.environment = d.environment
            order by n.commit_seq desc limit 1) h
        join queue q on q.environment = d.environment and q.number = d.queue
        left join queue g on q.role = 4 and g.environment = d.environment and g.number = q.parent
        where d.environment = target and d.sequence = wanted;
    -- One snapshot sees no heartbeat that came after it. It can tell that a lease was over when it began; from then on the key decides.
    is_held := found and held.state = 2 and held.message = part.sequence and held.nonce = part.nonce
        and held.sent_at = part.sent_at and held.lease_generation = settle.lease_generation
        and held.lease_generation >= held.leases_void_below and held.due_at > seen_at and not held.deleted;
    if not is_held then
        if has_one_snapshot and (held.lease_generation is null or held.lease_generation < settle.lease_generation or held.state <> 2) then
            raise exception using errcode = 'MP011', message = format(
                'this transaction does not see lease %s of %s', settle.lease_generation, message_id),
                hint = 'Its snapshot may be older than the lease: begin the transaction after taking the message.';
        end if;
        raise exception using errcode = 'MP010', message = format('lease %s of %s is not held any more', settle.lease_generation, message_id);
    end if;
    -- As in settle_job, a caller can confirm a mark that is newer than its snapshot.
    if not held.allowed and not (has_one_snapshot and option_boolean(options, 'confirmed') is true) then
        raise exception using errcode = 'MP012', message = format('leases of %s may not be ended by SQL', held.queue),
            hint = format('Once, ahead: select %I.allow_sql_settle(%L). It takes effect when the server has taken it in.', @name@, held.queue);
    end if;
    -- Who inserts the key first ends the lease. The server does the same before it gives one up, and waits for nobody.
    insert into settlement (environment, delivery, generation, owner) values (target, wanted, settle.lease_generation, false)
        on conflict do nothing;
    if not found then
        raise exception using errcode = 'MP010', message = format('lease %s of %s is not held any more', settle.lease_generation, message_id);
    end if;
    -- Once more: the lease may have ended between, and its key may have been removed since.
    perform from (select t.state, t.lease_generation from delivery t where t.environment = target and t.sequence = wanted offset 0) d
        where d.state = 2 and d.lease_generation = settle.lease_generation;
    if not found then
        raise exception using errcode = 'MP010', message = format('lease %s of %s is not held any more', settle.lease_generation, message_id);
    end if;
    number := nextval('external_sequence');
    insert into intake (id, environment, transaction, kind, sequence, sent_at, nonce, delivery, generation, output, delay)
    values (number, target, own, kind, part.sequence, part.sent_at, part.nonce, wanted, settle.lease_generation, output::text, delay);
    perform wake();
end $$;
-- End of generated text.

-- Generated from sql/functions/complete.sql
create or replace function complete(message_id text, lease_generation bigint, output jsonb default null, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'delivery', 'environment']);
    perform settle(message_id, lease_generation, 1::smallint, output, null, options);
end $$;
comment on function complete(text, bigint, jsonb, jsonb) is
'Ends a lease because the work is done, together with what this transaction writes: both are committed, or neither. Raises MP010 if the lease is not held any more, so that the writes are rolled back; under repeatable read and serializable 40001 if it was lost after the snapshot was taken. While this transaction is open its lease is not taken away, even after its end; the server does not wait for it.
The queue has to be allowed ahead by allow_sql_settle. options: environment; confirmed; delivery (of a group''s lease).';
-- End of generated text.

-- Generated from sql/functions/fail.sql
create or replace function fail(message_id text, lease_generation bigint, output jsonb default null, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'delivery', 'environment', 'retry_after']);
    perform settle(message_id, lease_generation, 2::smallint, output, option_millis(options, 'retry_after', 0, 604800), options);
end $$;
comment on function fail(text, bigint, jsonb, jsonb) is
'Ends a lease because the work failed, together with what this transaction writes. The message is tried again after the queue''s backoff, or after option retry_after (seconds, or an interval), or is dead if that was its last attempt. Raises as complete does.';
-- End of generated text.

-- Generated from sql/functions/fail_job.sql
create or replace function fail_job(queue text, id uuid, output jsonb default null, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'delay', 'environment', 'lease_generation', 'retry_count', 'terminal']);
    return settle_job(queue, id, case when option_boolean(options, 'terminal') then 'fail_terminal' else 'fail' end, output, options);
end $$;
comment on function fail_job(text, uuid, jsonb, jsonb) is
'Fails an active job when this transaction commits. It is retried if it has retries left, after option delay if that is given, unless option terminal is true. Otherwise as complete_job.';
-- End of generated text.

-- Generated from sql/functions/delete_job.sql
create or replace function delete_job(queue text, id uuid, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'delete', null, options);
end $$;
comment on function delete_job(text, uuid, jsonb) is
'Deletes an active job when this transaction commits. Its result and options are those of complete_job, except null_output.';
-- End of generated text.

-- Generated from sql/functions/put_job_batch.sql
-- Writes the command that adds jobs to a batch. With `created` it first creates the batch, which otherwise has to be stored or in
-- the intake. Batches belong to no queue, and sort newest first, so `entry` has the complement of the ID.
-- `creator` is the transaction that created the batch, if known, at which the search of the intake starts.
create or replace function put_job_batch(target integer, batch uuid, created jsonb, jobs jsonb, seal boolean, creator xid8 default null) returns void
language plpgsql volatile as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    prefix pg_catalog.bytea := convert_to(format('{"batch": ["%s"', batch), 'UTF8');
    entry pg_catalog.text := job_key(4294967295, 'batch', translate(batch::text, '0123456789abcdef-', 'fedcba9876543210'));
    stored pg_catalog.jsonb;
    is_pending boolean;
    ahead bigint;
    given pg_catalog.jsonb;
    members pg_catalog.jsonb[] := '{}';
    queue_number bigint;
    member_id pg_catalog.uuid;
    skipped pg_catalog.text;
begin
    perform check_job_count(jobs, 0);
    if created is null then
        -- One statement, because the server may be moving the batch from the intake to its record.
        select r.batch, r.batch is null and exists (select from intake i
                   where i.environment = target and i.transaction >= coalesce(creator, '0') and i.kind in (6, 7)
                       and substr(i.data, 1, length(prefix)) = prefix),
               (select i.id from intake i where i.environment = target and i.transaction > own and i.kind in (6, 7)
                   and substr(i.data, 1, length(prefix)) = prefix order by i.transaction desc, i.id desc limit 1)
            into stored, is_pending, ahead
            from (select (select record_json(t.value) #> '{job,1,batch}' from record t
                where t.environment = target and t.key = entry) as batch offset 0) r;
        if stored is null and not is_pending then
            raise exception using errcode = '42704', column = 'batch', message = format('there is no batch %s', batch);
        elsif stored -> 'cancelled' = 'true' then
            raise exception using errcode = '55000', message = format('batch %s was cancelled', batch);
        end if;
    end if;
    begin
        for given in select jsonb_array_elements(jobs) loop
            members := array_append(members, new_batch_job(target, given, batch));
        end loop;
    exception when invalid_parameter_value or undefined_object then
        raise exception using errcode = sqlstate, message = format('jobs[%s]: %s', cardinality(members), sqlerrm);
    end;
    -- A sealed batch accepts a repeat: jobs whose IDs are taken, or which it has skipped.
    if stored -> 'sealed' = 'true' then
        foreach given in array members loop
            queue_number := (job_queue(target, given ->> 'queue', 'queue')).number;
            member_id := given #>> '{job,id}';
            skipped := job_key(queue_number, 'skipped', format('%s/%s', batch, member_id));
            if job_delivery(target, queue_number, member_id) is null and not exists (select from record t
                    where t.environment = target and t.key >= skipped || '/' and t.key < skipped || '0') then
                raise exception using errcode = '55000', message = format('batch %s is sealed', batch);
            end if;
        end loop;
    end if;
    perform put_job_command(target, jsonb_build_object('batch', jsonb_build_array(batch,
        jsonb_build_object('new', created, 'jobs', members, 'seal', seal is true))), cardinality(members) + 1, behind => ahead);
end $$;
-- End of generated text.

-- Generated from sql/functions/schema_version.sql
-- Returns the number of the last migration. A schema-only copy keeps this, but not the rows of `migration`.
create or replace function schema_version() returns integer
language sql immutable
return 20;
-- End of generated text.

-- The server calls this as soon as no other transaction uses these views.
create or replace procedure replace_views_20() language plpgsql as $$
begin
-- Generated from sql/views/jobs.sql
-- Three steps, each behind `offset 0`: queues, their jobs' IDs, and the rest of each job. A condition on `queue` or `id`
-- saves the later steps.
--
-- A job stores only the settings that differ from the defaults, which this view and `pg_boss_job` add. The queue is
-- also compared as a range, which the planner takes to be selective. It would otherwise expect a queue of average size, and
-- scan all messages for a small one.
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
           (r.stored ->> 'root')::uuid as root_id,
           (r.settings ->> 'retry_factor_permille')::integer as retry_factor_permille, r.settings ->> 'on_complete' as on_complete,
           coalesce((r.settings ->> 'rerun_lost')::boolean, false) as rerun_lost,
           r.stored #>> '{dedup,key}' as dedup_key, at((r.stored #>> '{dedup,until}')::bigint) as dedup_until,
           (select embedded_json(record_json(o.value) #>> '{job,1,report,progress}') from record o
                where r.stored ? 'report_bytes' and o.environment = q.environment
                    and o.key = job_key(q.number, 'report', lpad(to_hex(d.entered), 12, '0'))) as progress,
           (r.stored #>> '{flow,id}')::uuid as flow_id, r.stored #>> '{flow,ref}' as ref,
           case when r.stored ? 'flow' then coalesce(r.stored #>> '{flow,on_parent_failure}', 'block') end as on_parent_failure,
           (r.stored ->> 'trace_context')::jsonb as trace_context,
           case when not r.stored ? 'source' then coalesce(r.stored #>> '{batch,member}', r.stored #>> '{batch,final}')::uuid end as batch_id,
           r.stored ->> 'task' as task, r.settings ->> 'on_failure' as on_failure, r.settings ->> 'on_failure_task' as on_failure_task,
           case when not r.stored ? 'source' then r.stored #>> '{caller,queue}' end as caller_queue,
           case when not r.stored ? 'source' then (r.stored #>> '{caller,id}')::uuid end as caller_id,
           (r.settings ->> 'cost')::bigint as cost,
           duration((r.settings ->> 'delete_failed_after')::bigint) as delete_failed_after
    from (select t.* from delivery t
        where t.environment = q.environment and t.sequence = i.sequence offset 0) d
    cross join lateral (select t.stored, '{"retry_limit": 2, "retry_delay": 0, "retry_backoff": false, "expire_in": 900000, "retention": 1209600000, "delete_after": 604800000}'
            || coalesce(t.stored -> 'settings', '{}') as settings
        from (select record_json(d.job) as stored offset 0) t offset 0) r
    offset 0) j;
comment on view jobs is 'Jobs in every state. Filter by queue: a lookup by id scans the jobs of the queues that match.';
-- End of generated text.

-- Generated from sql/views/job_queues.sql
create or replace view job_queues with (security_barrier) as
select q.environment_name as environment, q.name as queue, queue_uid(q.uid) as uid, j.stored ->> 'policy' as policy,
       at(q.created_at) as created_at, at(q.updated_at) as updated_at, at(q.paused_at) as paused_since, q.settled_by_sql,
       (j.stored #>> '{settings,retry_limit}')::integer as retry_limit,
       duration((j.stored #>> '{settings,retry_delay}')::bigint) as retry_delay,
       (j.stored #>> '{settings,retry_backoff}')::boolean as retry_backoff,
       duration((j.stored #>> '{settings,retry_delay_max}')::bigint) as retry_delay_max,
       duration((j.stored #>> '{settings,expire_in}')::bigint) as expire_in,
       duration((j.stored #>> '{settings,heartbeat}')::bigint) as heartbeat,
       duration((j.stored #>> '{settings,retention}')::bigint) as retention,
       duration((j.stored #>> '{settings,delete_after}')::bigint) as delete_after,
       j.stored #>> '{settings,dead_letter}' as dead_letter, (j.stored ->> 'warning_size')::numeric as warning_size,
       j.stored -> 'annotations' as annotations, array(select jsonb_array_elements_text(j.stored -> 'events')) as events,
       c.ready + c.delayed as queued_count, c.delayed - b.blocked as deferred_count, b.blocked as blocked_count, c.ready as ready_count,
       c.leased as active_count, c.completed as completed_count, c.cancelled as cancelled_count, c.dead as failed_count,
       c.ready + c.delayed + c.leased + c.completed + c.cancelled + c.dead as total_count,
       (j.stored #>> '{settings,retry_factor_permille}')::integer as retry_factor_permille,
       j.stored #>> '{settings,on_complete}' as on_complete, coalesce((j.stored #>> '{settings,rerun_lost}')::boolean, false) as rerun_lost,
       (q.spec::jsonb ->> 'concurrency_max')::integer as concurrency_max,
       (j.stored #>> '{rate_limit,max}')::integer as rate_limit_max, duration((j.stored #>> '{rate_limit,per}')::bigint) as rate_limit_per,
       (j.stored #>> '{group_rate_limit,max}')::integer as group_rate_limit_max,
       duration((j.stored #>> '{group_rate_limit,per}')::bigint) as group_rate_limit_per,
       at((j.stored ->> 'held_until')::bigint) as held_until,
       coalesce((j.stored ->> 'fair')::boolean, false) as fair, j.stored -> 'tier_weights' as tier_weights,
       case when j.stored ->> 'rate_limit' is not null
            then (j.stored ->> 'rate_skips_resumes')::boolean is not true end as rate_limit_count_resumes,
       case when j.stored ->> 'group_rate_limit' is not null
            then (j.stored ->> 'group_rate_skips_resumes')::boolean is not true end as group_rate_limit_count_resumes,
       j.stored #>> '{settings,on_failure}' as on_failure, j.stored #>> '{settings,on_failure_task}' as on_failure_task,
       (j.stored #>> '{settings,cost}')::bigint as cost, j.stored ->> 'limit' as limit_name,
       (j.stored #>> '{circuit_breaker,failures}')::integer as circuit_breaker_failures,
       duration((j.stored #>> '{circuit_breaker,max_open}')::bigint) as circuit_breaker_max_open,
       duration((j.stored #>> '{settings,delete_failed_after}')::bigint) as delete_failed_after
from allowed_queues q
cross join lateral (select record_json(r.value) -> 'job_queue' as stored from record r
    where r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number order by n.written desc limit 1) c
cross join lateral (select coalesce((select (r.value::jsonb #>> '{job,1,count}')::bigint from record r
    where r.environment = q.environment and r.key = job_key(q.number, 'blocked', '')), 0) as blocked offset 0) b
offset 0;
comment on view job_queues is 'Job queues with their defaults and exact counts.';
-- End of generated text.

-- Generated from sql/views/limits.sql
create or replace view limits with (security_barrier) as
select e.name as environment, l.stored ->> 'name' as limit_name,
       (l.stored #>> '{settings,max}')::bigint as max, duration((l.stored #>> '{settings,per}')::bigint) as per,
       (l.stored #>> '{settings,per_group}')::boolean as per_group, (l.stored #>> '{settings,count_resumes}')::boolean as count_resumes,
       at((l.stored ->> 'held_until')::bigint) as held_until,
       (l.stored #>> '{settings,concurrency}')::integer as concurrency,
       (l.stored #>> '{settings,group_concurrency}')::integer as group_concurrency
from environment e
cross join lateral (select record_json(r.value) -> 'limit' as stored from record r
    where r.environment = e.number and r.key >= 'limit/' and r.key < 'limit0' offset 0) l
where e.number = any (array(select allowed_environments(current_user))) and (l.stored ->> 'is_deleted')::boolean is not true
offset 0;
comment on view limits is 'Named limits on rate and concurrency, which job queues share.';
-- End of generated text.
end $$;
