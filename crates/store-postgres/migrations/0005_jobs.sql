-- Functions and views for jobs. The security rules at the top of 0002_functions.sql and 0003_views.sql apply.
--
-- A job command is one intake row of kind 7 whose `data` is the JSON of the core's `ExternalJob`. A row that does not
-- decode stops its environment, so every value is parsed and written again: no caller's JSON is copied into a command,
-- except as a string. Its `data_kind` is the number of its jobs, by which the server limits the size of a commit.
--
-- Job entries are rows of `record`. The core's `job/entry.rs` lists their keys.

alter table record reset (autovacuum_vacuum_threshold);
alter table record set (autovacuum_vacuum_scale_factor = 0.02, autovacuum_analyze_scale_factor = 0.2);
comment on table record is 'Subscriptions, fan-outs, job queues and schedules, which the server loads in full, and job entries (keys under job/), which it reads by range.';

-- The key of a job entry, or with an empty `rest` the prefix of a kind.
create function job_key(queue bigint, kind text, rest text) returns text
language sql immutable parallel safe
return 'job/' || lpad(to_hex(queue), 8, '0') || '/' || kind || '/' || rest;

-- Parses a record. jsonb rejects an escaped U+0000, so it becomes U+10FFFF followed by `0`, as in stored text. Escaped
-- backslashes are rewritten first, so that the text after one is not mistaken for an escape.
create function record_json(value text) returns jsonb
language sql immutable parallel safe
return replace(replace(value, E'\\\\', E'\\u005c'), E'\\u0000', chr(1114111) || '0')::jsonb;

-- A payload or output that a record holds as a string. It is json, because jsonb rejects some valid documents.
create function embedded_json(value text) returns json
language sql immutable parallel safe
return replace(value, repeat(chr(1114111), 2), chr(1114111))::json;

create function duration(millis bigint) returns interval
language sql immutable parallel safe
return make_interval(secs => millis / 1000.0);

-- A queue's UID as the HTTP API shows it: 48, 40 and 40 bits as 26 digits.
create function queue_uid(uid bytea) returns text
language sql immutable parallel safe
return 'que_' || base32(('x' || encode(substr(uid, 1, 6), 'hex'))::bit(48)::bigint, 10)
    || base32(('x' || encode(substr(uid, 7, 5), 'hex'))::bit(40)::bigint, 8)
    || base32(('x' || encode(substr(uid, 12, 5), 'hex'))::bit(40)::bigint, 8);

-- A UUIDv7. The 12 bits after the version hold the fraction of the millisecond, so a session's IDs ascend.
create function new_job_id() returns uuid
language plpgsql volatile as $$
declare
    micros bigint := extract(epoch from clock_timestamp()) * 1000000;
begin
    return (lpad(to_hex(micros / 1000), 12, '0') || '7' || lpad(to_hex(micros % 1000 * 4096 / 1000), 3, '0')
        || right(gen_random_uuid()::text, 17))::uuid;
end $$;

-- As option_millis. PostgreSQL 14 cannot read an interval of more than 2^31 seconds, so "30s" is read as a number.
create function job_millis(job jsonb, field text, lowest double precision, highest double precision) returns bigint
language plpgsql stable as $$
begin
    if job ->> field ~ '^[0-9]{1,12}([.][0-9]{1,3})?s$' then
        job := jsonb_build_object(field, rtrim(job ->> field, 's')::numeric);
    end if;
    return option_millis(job, field, lowest, highest);
end $$;

create function option_boolean(options jsonb, option text) returns boolean
language plpgsql immutable as $$
begin
    if jsonb_typeof(options -> option) not in ('boolean', 'null') then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be true or false', option, left((options -> option)::text, 100));
    end if;
    return options ->> option;
end $$;

-- A name or key, which the server makes part of an entry's key. A number counts as its text.
create function job_text(value jsonb, field text, most integer) returns text
language plpgsql immutable as $$
declare
    given pg_catalog.text := value #>> '{}';
begin
    if jsonb_typeof(value) not in ('string', 'number', 'null') then
        raise exception using errcode = '22023', message = format('%s is %s: it has to be a string', field, left(value::text, 100));
    elsif octet_length(given) not between 1 and most then
        raise exception using errcode = '22023', message = format(
            '%s has %s bytes: it has to have 1 to %s', field, octet_length(given), most);
    elsif strpos(given, chr(1)) > 0 or strpos(given, chr(1114111)) > 0 then
        raise exception using errcode = '22023', message = format('%s is %s: it must not contain U+0001 or U+10FFFF', field, value);
    end if;
    return given;
end $$;

-- The text of a payload or output, or null if there is none.
create function job_payload(value jsonb, field text, most integer) returns text
language plpgsql immutable as $$
declare
    written pg_catalog.text := nullif(value, 'null');
    fault pg_catalog.text;
begin
    if octet_length(written) > most then
        raise exception using errcode = '22023', message = format('%s has %s bytes: at most %s', field, octet_length(written), most);
    end if;
    if may_be_odd(value, written) then
        fault := data_fault(value);
    end if;
    if fault is not null then
        raise exception using errcode = '22023', message = regexp_replace(fault, '^data', field);
    end if;
    return written;
end $$;

-- The fields of a job, other than `data`.
create function job_fields() returns text[]
language sql immutable as $$
    select array['dead_letter', 'debounce', 'delay', 'delete_after', 'expire_in', 'group', 'heartbeat', 'id', 'priority', 'retention',
                 'retry_backoff', 'retry_delay', 'retry_delay_max', 'retry_limit', 'singleton_key', 'start_at', 'throttle']
$$;

-- The core's `JobOptions`. 3155760000 seconds are 100 years, and 1209600 are 14 days.
create function job_options(job jsonb) returns jsonb
language plpgsql stable as $$
declare
    options pg_catalog.jsonb := '{}';
    field pg_catalog.text;
    value pg_catalog.jsonb;
begin
    for field in select jsonb_object_keys(job) loop
        value := case
            when field = 'retry_limit' then to_jsonb(option_integer(job, field, 0, 2147483647))
            when field = 'retry_backoff' then to_jsonb(option_boolean(job, field))
            when field in ('retry_delay', 'retry_delay_max', 'delete_after') then to_jsonb(job_millis(job, field, 0, 3155760000))
            when field = 'retention' then to_jsonb(job_millis(job, field, 1, 3155760000))
            when field in ('expire_in', 'heartbeat') then to_jsonb(job_millis(job, field, 1, 1209600))
            when field = 'dead_letter' then to_jsonb(job_text(job -> field, 'option dead_letter', 255)) end;
        -- For these three, null clears the queue's setting.
        if value is not null or field in ('dead_letter', 'heartbeat', 'retry_delay_max') then
            options := options || jsonb_build_object(field, value);
        end if;
    end loop;
    return options;
end $$;

-- The core's `StartTime`, or null to start when the server applies the send.
create function job_start(job jsonb) returns jsonb
language plpgsql volatile as $$
declare
    delay bigint := job_millis(job, 'delay', 0, 3155760000);
    start_at bigint := option_time(job, 'start_at');
begin
    if delay is not null and start_at is not null then
        raise exception using errcode = '22023', message = 'options delay and start_at cannot be combined';
    elsif start_at > now_millis() + 3155760000000 then
        raise exception using errcode = '22023', message = format(
            'option start_at is %s: it has to be at most 100 years from now', job -> 'start_at');
    elsif delay > 0 then
        start_at := now_millis() + delay;
    end if;
    return case when start_at is not null then jsonb_build_object('at', start_at) end;
end $$;

-- The core's `JobGroup`.
create function job_group(given jsonb) returns jsonb
language plpgsql immutable as $$
begin
    if given ->> 'id' is null or given - 'id' - 'tier' <> '{}' then
        raise exception using errcode = '22023', message = format(
            'option group is %s: it has to be an object with id and, optionally, tier', left(given::text, 100));
    end if;
    return jsonb_build_object('id', job_text(given -> 'id', 'option group.id', 255), 'tier', job_text(given -> 'tier', 'option group.tier', 255));
end $$;

-- Converts a job with the HTTP API's field names to the core's `NewJob`. The caller has rejected unknown fields.
create function new_job(job jsonb, default_id uuid) returns jsonb
language plpgsql volatile as $$
declare
    made pg_catalog.jsonb := '{}';
    throttle bigint;
begin
    if job ->> 'id' !~ '^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$' then
        raise exception using errcode = '22023', message = format('option id is %s: it has to be a UUID', left((job -> 'id')::text, 100));
    end if;
    if job - 'data' - 'id' <> '{}' then
        throttle := job_millis(job, 'throttle', 1, 3155760000);
        if throttle % 1000 <> 0 then
            raise exception using errcode = '22023', message = format('option throttle is %s: it has to be whole seconds', job -> 'throttle');
        elsif option_boolean(job, 'debounce') and throttle is null then
            raise exception using errcode = '22023', message = 'option debounce requires option throttle';
        end if;
        made := jsonb_strip_nulls(jsonb_build_object(
            'priority', option_integer(job, 'priority', -2147483648, 2147483647),
            'start', case when job ?| array['delay', 'start_at'] then job_start(job) end,
            'key', job_text(job -> 'singleton_key', 'option singleton_key', 1024),
            'throttle', throttle,
            'debounce', option_boolean(job, 'debounce'),
            'group', case when job -> 'group' <> 'null' then job_group(job -> 'group') end))
            || jsonb_build_object('options', job_options(job));
    end if;
    return made || jsonb_build_object('id', coalesce((job ->> 'id')::uuid, default_id), 'data', job_payload(job -> 'data', 'data', 4194304));
end $$;

-- Checks that a job is an object without unknown fields. `others` are allowed besides `data` and job_fields.
create function check_job_fields(job jsonb, others text[]) returns void
language plpgsql immutable as $$
begin
    if jsonb_typeof(job) is distinct from 'object' then
        raise exception using errcode = '22023', message = format('the job is %s: it has to be a JSON object', left(coalesce(job, 'null')::text, 100));
    elsif job - 'data' - job_fields() - others <> '{}' then
        perform check_options(job, array['data'] || job_fields() || others);
    end if;
end $$;

create function check_job_count(jobs jsonb, fewest integer) returns void
language plpgsql immutable as $$
begin
    if jsonb_typeof(jobs) is distinct from 'array' then
        raise exception using errcode = '22023', message = format('jobs is %s: it has to be a JSON array', left(coalesce(jobs, 'null')::text, 100));
    elsif jsonb_array_length(jobs) not between fewest and 1000 then
        raise exception using errcode = '22023', message = format('jobs has %s items: it has to have %s to 1000', jsonb_array_length(jobs), fewest);
    elsif octet_length(jobs::text) > 16777216 then
        raise exception using errcode = '22023', message = format('jobs has %s bytes: at most 16777216', octet_length(jobs::text));
    end if;
end $$;

-- Looks up a job queue. `field` names the argument in errors.
create function job_queue(target integer, wanted text, field text, out number bigint, out policy text, out settled_by_sql boolean)
language plpgsql volatile as $$
begin
    select q.number, q.settled_by_sql, (select record_json(r.value) #>> '{job_queue,policy}' from record r
            where r.environment = target and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0'))
        into number, settled_by_sql, policy
        from queue q where q.environment = target and q.name = wanted and not q.deleted;
    if not found then
        raise exception using errcode = '42704', message = format('there is no %s %L', field, wanted);
    elsif policy is null then
        raise exception using errcode = '22023', message = format('%s %L is not a job queue', field, wanted);
    end if;
end $$;

-- Checks the rules for a `NewJob` that depend on its queue.
create function check_job_fits(target integer, queue text, policy text, job jsonb) returns void
language plpgsql volatile as $$
declare
    dead_letter pg_catalog.text := job #>> '{options,dead_letter}';
begin
    if policy = 'key_strict_fifo' and not job ? 'key' then
        raise exception using errcode = '22023', message = format('option singleton_key is required in the key_strict_fifo queue %L', queue);
    elsif dead_letter = queue then
        raise exception using errcode = '22023', message = format('option dead_letter is %L: it has to be another queue', dead_letter);
    elsif dead_letter is not null then
        perform job_queue(target, dead_letter, 'dead_letter queue');
    end if;
end $$;

-- Writes a job command. `delivery` and `generation` are the lease that it has claimed. `behind` is the intake row of a
-- later transaction that it must follow; the server moves it there, as it does for `cancel`.
create function put_job_command(target integer, command jsonb, jobs integer default 1, delivery bigint default null,
                                generation bigint default null, behind bigint default null) returns void
language plpgsql volatile as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
begin
    -- An import waits only for transactions that have an ID, so check again now that this one has.
    insert into intake (id, environment, transaction, kind, sequence, data_kind, data, delivery, generation)
    select nextval('external_sequence'), target, own, case when behind is null then 7 else 6 end, behind, jobs,
           convert_to(command::text, 'UTF8'), put_job_command.delivery, put_job_command.generation
        from environment e where e.number = target and not e.importing;
    if not found then
        raise exception using errcode = '55000', message = 'the environment is being imported or was deleted';
    end if;
    perform wake();
end $$;

create function send_job(queue text, data jsonb, options jsonb default '{}') returns uuid
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    job pg_catalog.jsonb;
begin
    perform check_options(options, array['environment'] || job_fields());
    target := environment_number(options ->> 'environment');
    job := new_job(options - 'environment' || jsonb_build_object('data', data), new_job_id());
    perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
    perform put_job_command(target, jsonb_build_object('send', jsonb_build_array(queue, jsonb_build_array(job))));
    return job ->> 'id';
end $$;
comment on function send_job(text, jsonb, jsonb) is
'Sends a job when this transaction commits, and returns its ID. options: environment, and the fields of a job. A job that the queue''s policy refuses is stored as cancelled.';

create function send_jobs(queue text, jobs jsonb, options jsonb default '{}') returns setof uuid
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    policy pg_catalog.text;
    job pg_catalog.jsonb;
    made pg_catalog.jsonb[] := '{}';
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    policy := (job_queue(target, queue, 'queue')).policy;
    perform check_job_count(jobs, 0);
    begin
        for job in select jsonb_array_elements(jobs) loop
            perform check_job_fields(job, '{}');
            job := new_job(job, new_job_id());
            perform check_job_fits(target, queue, policy, job);
            made := array_append(made, job);
            return next job ->> 'id';
        end loop;
    exception when invalid_parameter_value or undefined_object then
        raise exception using errcode = sqlstate, message = format('jobs[%s]: %s', cardinality(made), sqlerrm);
    end;
    if cardinality(made) > 0 then
        perform put_job_command(target, jsonb_build_object('send', jsonb_build_array(queue, made)), cardinality(made));
    end if;
end $$;
comment on function send_jobs(text, jsonb, jsonb) is
'Sends a JSON array of up to 1,000 jobs when this transaction commits, and returns their IDs in order. options: environment.';

-- Returns the position of each ref of a flow, from 0.
create function flow_positions(jobs jsonb) returns jsonb
language plpgsql immutable as $$
declare
    place bigint;
    job pg_catalog.jsonb;
    ref pg_catalog.text;
    refs pg_catalog.text[] := '{}';
begin
    for job, place in select j.value, j.ordinality - 1 from jsonb_array_elements(jobs) with ordinality j loop
        ref := job_text(job -> 'ref', format('jobs[%s]: ref', place), 255);
        if ref is null then
            raise exception using errcode = '22023', message = format('jobs[%s]: ref is required', place);
        elsif ref = any (refs) then
            raise exception using errcode = '22023', message = format('jobs[%s]: ref %L is used twice', place, ref);
        end if;
        refs := array_append(refs, ref);
    end loop;
    return (select jsonb_object_agg(r.name, r.number - 1) from unnest(refs) with ordinality r(name, number));
end $$;

-- Returns the positions of a job's parents.
create function flow_parents(depends_on jsonb, positions jsonb) returns jsonb
language plpgsql immutable as $$
declare
    ref pg_catalog.text;
    parents pg_catalog.jsonb[] := '{}';
begin
    if jsonb_typeof(depends_on) not in ('array', 'null') then
        raise exception using errcode = '22023', message = format('depends_on is %s: it has to be an array of refs', left(depends_on::text, 100));
    end if;
    for ref in select jsonb_array_elements_text(nullif(depends_on, 'null')) loop
        if positions -> ref is null then
            raise exception using errcode = '22023', message = format('depends_on has %L, which is not a ref of this flow', left(ref, 255));
        end if;
        parents := array_append(parents, positions -> ref);
    end loop;
    return to_jsonb(parents);
end $$;

-- Returns the position of a `FlowJob` that is in a cycle, or null. It removes jobs that no remaining job depends on,
-- and then walks from a remaining job to its children until it must be in a cycle.
create function flow_cycle(flow jsonb[]) returns integer
language plpgsql immutable as $$
declare
    children pg_catalog.int4[] := array_fill(0, array[cardinality(flow)], array[0]);
    child_of pg_catalog.int4[] := children;
    removed pg_catalog.int4[];
    place integer;
    parent integer;
    done integer := 0;
begin
    for parent in select jsonb_array_elements(f -> 'parents')::integer from unnest(flow) f loop
        children[parent] := children[parent] + 1;
    end loop;
    removed := array_positions(children, 0);
    while done < cardinality(removed) loop
        done := done + 1;
        for parent in select jsonb_array_elements(flow[removed[done] + 1] -> 'parents')::integer loop
            children[parent] := children[parent] - 1;
            if children[parent] = 0 then
                removed := array_append(removed, parent);
            end if;
        end loop;
    end loop;
    if done = cardinality(flow) then
        return null;
    end if;
    for place, parent in select f.number - 1, jsonb_array_elements(f.job -> 'parents')::integer
        from unnest(flow) with ordinality f(job, number) where children[f.number - 1] > 0
    loop
        child_of[parent] := place;
    end loop;
    for step in 1 .. cardinality(flow) loop
        place := child_of[place];
    end loop;
    return place;
end $$;

create function send_flow(jobs jsonb, options jsonb default '{}') returns jsonb
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    positions pg_catalog.jsonb;
    given pg_catalog.jsonb;
    queue pg_catalog.text;
    job pg_catalog.jsonb;
    flow pg_catalog.jsonb[] := '{}';
    dependencies bigint;
    twice pg_catalog.text;
    in_cycle integer;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    perform check_job_count(jobs, 1);
    positions := flow_positions(jobs);
    select sum(jsonb_array_length(j -> 'depends_on')) into dependencies from jsonb_array_elements(jobs) j
        where jsonb_typeof(j -> 'depends_on') = 'array';
    if dependencies > 10000 then
        raise exception using errcode = '22023', message = format('depends_on has %s refs in total: at most 10000', dependencies);
    end if;
    begin
        for given in select jsonb_array_elements(jobs) loop
            perform check_job_fields(given, array['depends_on', 'queue', 'ref']);
            queue := job_text(given -> 'queue', 'queue', 255);
            if queue is null then
                raise exception using errcode = '22023', message = 'queue is required';
            end if;
            job := new_job(given - array['depends_on', 'queue', 'ref'], new_job_id());
            perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
            flow := array_append(flow, jsonb_build_object('queue', queue, 'job', job, 'parents', flow_parents(given -> 'depends_on', positions)));
        end loop;
    exception when invalid_parameter_value or undefined_object then
        raise exception using errcode = sqlstate, message = format('jobs[%s]: %s', cardinality(flow), sqlerrm);
    end;
    select f #>> '{job,id}' into twice from unnest(flow) f group by f ->> 'queue', f #>> '{job,id}' having count(*) > 1 limit 1;
    if twice is not null then
        raise exception using errcode = '22023', message = format('id %s is used twice in one queue', twice);
    end if;
    in_cycle := flow_cycle(flow);
    if in_cycle is not null then
        raise exception using errcode = '22023', message = format('depends_on has a cycle through ref %L', jobs -> in_cycle ->> 'ref');
    end if;
    perform put_job_command(target, jsonb_build_object('flow', flow), cardinality(flow));
    return (select jsonb_object_agg(p.key, flow[p.value::integer + 1] #> '{job,id}') from jsonb_each(positions) p);
end $$;
comment on function send_flow(jsonb, jsonb) is
'Sends jobs that depend on each other when this transaction commits, and returns their IDs by ref. Each job also has ref, queue and, optionally, depends_on. If one is refused, all are stored as cancelled. options: environment.';

create function publish_job(event text, job jsonb, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    made pg_catalog.jsonb;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    perform job_text(to_jsonb(coalesce(event, '')), 'event', 255);
    perform check_job_fields(job, '{}');
    made := new_job(job, null);
    perform check_job_fits(target, q.name, r.stored ->> 'policy', made)
        from (select record_json(t.value) -> 'job_queue' as stored from record t
            where t.environment = target and t.key >= 'job_queue/' and t.key < 'job_queue0' offset 0) r
        join queue q on q.environment = target and q.number = (r.stored -> 'queue')::bigint
        where r.stored -> 'events' ? event and not q.deleted;
    perform put_job_command(target, jsonb_build_object('publish', jsonb_build_array(event, made)));
end $$;
comment on function publish_job(text, jsonb, jsonb) is
'Sends a job to every queue that subscribes to the event when this transaction commits. options: environment.';

-- Returns the delivery of a job, or null if the server has not stored it.
create function job_delivery(target integer, queue bigint, id uuid) returns bigint
language plpgsql volatile as $$
begin
    if id is null then
        raise exception using errcode = '22023', message = 'id is null: it has to be a UUID';
    end if;
    return (select r.value::jsonb #>> '{job,1,ref,1}' from record r where r.environment = target and r.key = job_key(queue, 'id', id::text));
end $$;

create function cancel_job(queue text, id uuid, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    behind bigint;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    -- The intake is read in transaction order, so this would overtake a waiting send of a transaction that began later.
    if job_delivery(target, (job_queue(target, queue, 'queue')).number, id) is null then
        select i.id into behind from intake i
            where i.environment = target and i.transaction > own and i.kind = 7
                and position(convert_to(format('"id": "%s"', cancel_job.id), 'UTF8') in i.data) > 0
            order by i.transaction desc, i.id desc limit 1;
    end if;
    perform put_job_command(target, jsonb_build_object('settle', jsonb_build_array(queue,
        jsonb_build_object('action', 'cancel', 'jobs', jsonb_build_array(jsonb_build_object('id', id))))), behind => behind);
end $$;
comment on function cancel_job(text, uuid, jsonb) is
'Cancels a queued or active job when this transaction commits. Does nothing if the job is missing or finished, or while an open transaction is settling it. options: environment.';

-- Applies an action to one attempt of a job, with the checks of `settle`. Returns false if that attempt is not active.
create function settle_job(queue text, id uuid, action text, output jsonb, options jsonb) returns boolean
language plpgsql volatile as $$
declare
    target integer := environment_number(options ->> 'environment');
    fence bigint := option_integer(options, 'lease_generation', 0, 9223372036854775807);
    retry_count bigint := option_integer(options, 'retry_count', 0, 2147483647);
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
        'jobs', jsonb_build_array(jsonb_build_object('id', id, 'generation', held.lease_generation)))));
    -- A heartbeat does not end the lease, so it claims nothing.
    if action = 'touch' then
        perform from settlement s where s.environment = target and s.delivery = wanted and s.generation = held.lease_generation;
        if found then
            return false;
        end if;
        perform put_job_command(target, command);
        return true;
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

create function complete_job(queue text, id uuid, output jsonb default null, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'complete', output, options);
end $$;
comment on function complete_job(text, uuid, jsonb, jsonb) is
'Completes an active job when this transaction commits. Returns false if the attempt is not active: roll back then. options: environment, and lease_generation or retry_count.';

create function fail_job(queue text, id uuid, output jsonb default null, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['environment', 'lease_generation', 'retry_count', 'terminal']);
    return settle_job(queue, id, case when option_boolean(options, 'terminal') then 'fail_terminal' else 'fail' end, output, options);
end $$;
comment on function fail_job(text, uuid, jsonb, jsonb) is
'Fails an active job when this transaction commits. It is retried if it has retries left, unless option terminal is true. Otherwise as complete_job.';

create function touch_job(queue text, id uuid, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'touch', null, options);
end $$;
comment on function touch_job(text, uuid, jsonb) is
'Records a heartbeat of an active job when this transaction commits. Its result and options are those of complete_job.';

create function delete_job(queue text, id uuid, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'delete', null, options);
end $$;
comment on function delete_job(text, uuid, jsonb) is
'Deletes an active job when this transaction commits. Its result and options are those of complete_job.';

create function job_queue_uid(queue text, options jsonb default '{}') returns text
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    perform check_options(options, array['environment']);
    -- Other roles must not learn which environments exist, so they get the usual 42501.
    if is_operator(caller()) and not exists (select from environment e where e.name = environment_name(options ->> 'environment')) then
        return null;
    end if;
    target := environment_number(options ->> 'environment', even_importing => true);
    return (select queue_uid(q.uid) from queue q
        join record r on r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0')
        where q.environment = target and q.name = job_queue_uid.queue and not q.deleted);
end $$;
comment on function job_queue_uid(text, jsonb) is
'Returns the uid of a job queue, or null if there is none. Compare it with the HTTP API''s to verify that the server uses this database. options: environment.';

-- Granted to nobody. A reader's condition on the environment or queue applies here, before any job entry is read.
create view allowed_queues with (security_barrier) as
select q.*, e.name as environment_name
from queue q join environment e on e.number = q.environment
where q.role < 4 and not q.deleted and q.environment = any (array(select allowed_environments(current_user)))
offset 0;

create view job_queues with (security_barrier) as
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
       c.ready + c.delayed + c.leased + c.completed + c.cancelled + c.dead as total_count
from allowed_queues q
cross join lateral (select record_json(r.value) -> 'job_queue' as stored from record r
    where r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0') offset 0) j
cross join lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number order by n.written desc limit 1) c
cross join lateral (select coalesce((select (r.value::jsonb #>> '{job,1,count}')::bigint from record r
    where r.environment = q.environment and r.key = job_key(q.number, 'blocked', '')), 0) as blocked offset 0) b
offset 0;
comment on view job_queues is 'Job queues with their defaults and exact counts.';

-- Three steps, each behind `offset 0`: queues, their ID entries, and the rest of each job. A condition on `queue` or `id`
-- saves the later steps.
create view jobs with (security_barrier) as
select q.environment_name as environment, q.name as queue, i.id, j.*
from allowed_queues q
cross join lateral (select right(r.key, 36)::uuid as id, r.value from record r
    where r.environment = q.environment and r.key > job_key(q.number, 'id', '') and r.key < job_key(q.number, 'id', 'g') offset 0) i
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
                where o.environment = q.environment and o.key = job_key(q.number, 'output', lpad(to_hex(d.entered), 12, '0'))) as output,
           r.stored ->> 'key' as singleton_key, at((r.stored ->> 'throttled_at')::bigint) as throttled_at,
           r.stored #>> '{group,id}' as group_id, r.stored #>> '{group,tier}' as group_tier,
           greatest(d.delivery_count - 1, 0)::integer as retry_count,
           (r.stored #>> '{settings,retry_limit}')::integer as retry_limit,
           duration((r.stored #>> '{settings,retry_delay}')::bigint) as retry_delay,
           (r.stored #>> '{settings,retry_backoff}')::boolean as retry_backoff,
           duration((r.stored #>> '{settings,retry_delay_max}')::bigint) as retry_delay_max,
           duration((r.stored #>> '{settings,expire_in}')::bigint) as expire_in,
           duration((r.stored #>> '{settings,heartbeat}')::bigint) as heartbeat,
           duration((r.stored #>> '{settings,retention}')::bigint) as retention,
           duration((r.stored #>> '{settings,delete_after}')::bigint) as delete_after,
           r.stored #>> '{settings,dead_letter}' as dead_letter,
           at(d.sent_at) as created_at, at((r.stored ->> 'start_at')::bigint) as start_at,
           at((r.stored ->> 'keep_until')::bigint) as keep_until,
           case when d.delivery_count > 0 then at(d.leased_at) end as started_at,
           case when d.state >= 3 then at(d.due_at) end as finished_at,
           case when d.state = 2 then at(d.due_at) end as lease_until,
           case when d.state = 2 then d.lease_generation end as lease_generation,
           coalesce((r.stored ->> 'pending_parents')::integer, 0) as pending_dependencies,
           coalesce((r.stored ->> 'blocking')::boolean, false) as blocking,
           r.stored #>> '{source,queue}' as source_queue, (r.stored #>> '{source,id}')::uuid as source_id,
           (r.stored ->> 'root')::uuid as root_id
    from (select t.* from delivery t
        where t.environment = q.environment and t.sequence = (i.value::jsonb #>> '{job,1,ref,1}')::bigint offset 0) d
    cross join lateral (select record_json(t.value) #> '{job,1,row}' as stored from record t
        where t.environment = q.environment and t.key = job_key(q.number, 'job', lpad(to_hex(d.entered), 12, '0')) offset 0) r
    offset 0) j;
comment on view jobs is 'Jobs in every state. Filter by queue: a lookup by id scans the ID entries of the queues that match.';

create view job_schedules with (security_barrier) as
select e.name as environment, s.stored ->> 'queue' as queue, s.stored #>> '{spec,key}' as key,
       s.stored #>> '{spec,expression}' as expression, s.stored #>> '{spec,time_zone}' as time_zone,
       case when s.stored #> '{spec,catch_up}' = 'true' then 'once' else 'skip' end as missed,
       duration((s.stored #>> '{spec,min_interval}')::bigint) as min_interval,
       embedded_json(s.stored #>> '{spec,job,data}') as data, s.stored #> '{spec,annotations}' as annotations,
       at((s.stored ->> 'created_at')::bigint) as created_at, at((s.stored ->> 'updated_at')::bigint) as updated_at,
       at((s.stored ->> 'next_at')::bigint) as next_at, at((s.stored ->> 'last_at')::bigint) as last_at,
       (s.stored ->> 'last_job')::uuid as last_job_id
from environment e
cross join lateral (select record_json(r.value) -> 'schedule' as stored from record r
    where r.environment = e.number and r.key >= 'schedule/' and r.key < 'schedule0' offset 0) s
where e.number = any (array(select allowed_environments(current_user)))
offset 0;
comment on view job_schedules is 'Schedules, with their last and next occurrence.';

-- The server prunes a queue's samples when it writes the next, so an idle queue can hold some beyond the retention.
create view queue_statistics with (security_barrier) as
select q.environment_name as environment, q.name as queue, s.*
from allowed_queues q
cross join lateral (
    select at((r.stored ->> 'at')::bigint) as sampled_at,
           (r.stored #>> '{gauges,queued}')::bigint as queued_count, (r.stored #>> '{gauges,deferred}')::bigint as deferred_count,
           (r.stored #>> '{gauges,ready}')::bigint as ready_count, (r.stored #>> '{gauges,active}')::bigint as active_count,
           (r.stored #>> '{gauges,failed}')::bigint as failed_count, (r.stored #>> '{gauges,total}')::bigint as total_count,
           (r.stored ->> 'ready_oldest')::double precision / 1000 as ready_oldest_seconds,
           (r.stored ->> 'backlog_warning')::boolean as backlog_warning,
           (r.stored #>> '{deltas,created}')::bigint as created_delta, (r.stored #>> '{deltas,completed}')::bigint as completed_delta,
           (r.stored #>> '{deltas,failed}')::bigint as failed_delta, (r.stored ->> 'interval')::double precision / 1000 as delta_seconds,
           array(select nullif((r.stored -> 'wait' ->> bin)::integer, 0) from generate_series(0, 47) bin) as wait_bins,
           array(select nullif((r.stored -> 'run' ->> bin)::integer, 0) from generate_series(0, 47) bin) as run_bins
    from (select t.value::jsonb #> '{job,1,sample}' as stored from record t where t.environment = q.environment
        and t.key > job_key(q.number, 'sample', '') and t.key < job_key(q.number, 'sample', 'g') offset 0) r
    where at((r.stored ->> 'at')::bigint) >= statement_timestamp() - coalesce((select duration((t.value::jsonb ->> 'sample_retention')::bigint)
        from record t where t.environment = q.environment and t.key = 'sample_retention'), interval '168 hours')
    offset 0) s;
comment on view queue_statistics is 'Samples of the counts and latencies of job queues, queues and groups.';

create or replace function public_functions() returns text[]
language sql immutable as $$
    select array['send(text, jsonb, jsonb)', 'send_bytes(text, bytea, jsonb)', 'send_batch(text, jsonb[], jsonb)', 'complete(text, bigint, jsonb, jsonb)',
                 'fail(text, bigint, jsonb, jsonb)', 'extend(text, bigint, interval, jsonb)', 'cancel(text, text, jsonb)',
                 'allow_sql_settle(text, jsonb)', 'allowed_environments(name)', 'message_id(bigint, bigint, bigint)',
                 'base32(bigint, integer)', 'data_text(smallint, bytea)', 'at(bigint)', 'state_name(smallint)',
                 'send_job(text, jsonb, jsonb)', 'send_jobs(text, jsonb, jsonb)', 'send_flow(jsonb, jsonb)', 'publish_job(text, jsonb, jsonb)',
                 'cancel_job(text, uuid, jsonb)', 'complete_job(text, uuid, jsonb, jsonb)', 'fail_job(text, uuid, jsonb, jsonb)',
                 'touch_job(text, uuid, jsonb)', 'delete_job(text, uuid, jsonb)', 'job_queue_uid(text, jsonb)',
                 'job_key(bigint, text, text)', 'record_json(text)', 'embedded_json(text)', 'duration(bigint)', 'queue_uid(bytea)']
$$;

-- Grants what every role with access to an environment needs.
create function grant_objects(role name) returns void
language plpgsql volatile as $$
declare
    granted pg_catalog.text;
begin
    execute format('grant usage on schema %I to %I', @name@, role);
    foreach granted in array public_functions() loop
        execute format('grant execute on function %I.%s to %I', @name@, granted, role);
    end loop;
    execute format('grant select on queues, messages, deliveries, dead_letters, stats, refused, job_queues, jobs, job_schedules, queue_statistics to %I', role);
end $$;

create or replace function grant_access(role name, environment text default null) returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    if not is_operator(caller()) then
        raise exception using errcode = '42501', message = 'only the owner of the schema may do this';
    end if;
    if role = 'public' then
        raise exception using errcode = '22023', message = 'role public is everybody: access is granted to roles';
    end if;
    target := environment_number(environment, even_importing => true);
    -- Objects restored from a dump without privileges are open to PUBLIC.
    execute format('revoke all on all functions in schema %I from public', @name@);
    execute format('revoke all on all tables in schema %I from public', @name@);
    if environment_type(target) is null then
        execute format('create domain environment_%s as boolean', target);
        perform revoke_defaults('type environment_' || target);
        execute format('comment on domain environment_%s is %L', target, 'Who has the right to use this type may use environment '
            || (select e.name from environment e where e.number = target) || ' by SQL.');
    end if;
    execute format('revoke all on type environment_%s from public', target);
    execute format('grant usage on type environment_%s to %I', target, role);
    perform grant_objects(role);
end $$;

revoke all on all functions in schema @schema@ from public;
-- Only the new objects: what was granted on older ones stays.
select revoke_defaults('allowed_queues, job_queues, jobs, job_schedules, queue_statistics');
select revoke_defaults('function cancel_job, check_job_count, check_job_fields, check_job_fits, complete_job, delete_job, duration, '
    || 'embedded_json, fail_job, flow_cycle, flow_parents, flow_positions, grant_objects, job_delivery, job_fields, job_group, job_key, '
    || 'job_millis, job_options, job_payload, job_queue, job_queue_uid, job_start, job_text, new_job, new_job_id, option_boolean, '
    || 'publish_job, put_job_command, queue_uid, record_json, send_flow, send_job, send_jobs, settle_job, touch_job');

-- Roles that already have access to an environment get the new functions and views.
select grant_objects(r.rolname) from pg_roles r where r.oid in (select a.grantee from pg_type t, aclexplode(t.typacl) a
    where t.typnamespace = (select n.oid from pg_namespace n where n.nspname = @name@) and t.typname ~ '^environment_[0-9]+$'
        and a.grantee <> t.typowner);
