-- The whole schema of Millpond, as the steps in migrations/ make it, for readers. Nothing is made from this file.
--
-- It is read from the catalogs of a PostgreSQL, so a test can hold it against them. To write it anew:
--
--     cargo run -p millpond-store-postgres --example schema > crates/store-postgres/schema.sql
--
-- Times are milliseconds since the Unix epoch. Numbers that a program may use without a sign are kept by their bits.
-- Names and texts hold what was given, but for the character that PostgreSQL cannot store: U+0000 is written as
-- U+10FFFF followed by `0`, and U+10FFFF itself twice.
-- Only the server that owns an environment writes these tables, `intake` and `settlement` excepted. Read the views.
-- As PostgreSQL 15 tells it.

set check_function_bodies = off;

create schema millpond;

create sequence millpond.external_sequence as bigint increment 1 minvalue 140737488355328 maxvalue 281474976710655 start 140737488355328 cache 1;

create table millpond.migration (
    number              integer not null,
    name                text not null,
    applied_at          timestamp with time zone not null default now(),
    PRIMARY KEY (number)
);

create table millpond.server (
    id                  uuid not null,
    name                text not null, -- host and process, for people
    process             text not null, -- tells on the same machine whether it still runs
    started_at          timestamp with time zone not null,
    seen_at             timestamp with time zone not null,
    url                 text,
    version             text,
    term                bigint,
    yielded_to          bigint[] not null default '{}'::bigint[],
    open_environments   integer not null default 0,
    restored_timeline   bigint,
    PRIMARY KEY (id)
) with (fillfactor=10);

create table millpond.environment (
    number              integer generated always as identity,
    name                text collate "C" not null,
    system              text not null default ''::text,
    timeline            bigint not null default 0,
    database            oid not null default 0,
    next_due            bigint,
    importing           boolean not null default false, -- until that has come to its end nobody may add to what it brings
    UNIQUE (name),
    PRIMARY KEY (number)
) with (fillfactor=10);

create table millpond.head (
    environment         integer not null,
    commit_seq          bigint not null default 0, -- number of the last commit
    epoch               bigint not null default 0, -- rises at each open: fences the owner before
    incarnation         bigint not null default 0,
    stamp               bigint not null default 0,
    next_sequence       bigint not null default 0,
    next_queue          bigint not null default 0,
    dedup_count         bigint not null default 0,
    leases_void_below   bigint not null default 0, -- leases of a lower generation came with a restored copy
    transaction         xid8 not null default '0'::xid8, -- of the last commit
    PRIMARY KEY (environment, commit_seq)
) with (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);

create table millpond.queue (
    environment         integer not null,
    number              bigint not null,
    name                text collate "C" not null,
    uid                 bytea not null, -- 16 bytes
    generation          bigint not null,
    revision            bigint not null,
    created_at          bigint not null,
    updated_at          bigint not null,
    annotations         text not null, -- JSON
    spec                text not null, -- JSON
    paused_at           bigint,
    purged_through      bigint not null,
    deleted             boolean not null,
    sweep_owed          boolean not null,
    dead_purged_through bigint not null,
    role                smallint not null, -- 0 queue, 1 topic, 2 partition, 3 group, 4 cursor
    parent              bigint, -- topic of a partition or group, group of a cursor
    log                 bigint, -- these two of a cursor
    start               bigint,
    settled_by_sql      boolean not null, -- leases may be ended by complete and fail
    PRIMARY KEY (environment, number)
) with (fillfactor=70);
CREATE INDEX queue_name ON millpond.queue USING btree (environment, name) WHERE (NOT deleted);

create table millpond.counters (
    environment         integer not null,
    queue               bigint not null,
    ready               bigint not null,
    delayed             bigint not null,
    leased              bigint not null,
    dead                bigint not null,
    completed           bigint not null,
    cancelled           bigint not null,
    waiting_bytes       bigint not null, -- of ready and delayed deliveries
    leased_bytes        bigint not null,
    dead_bytes          bigint not null,
    finished_bytes      bigint not null, -- of completed and cancelled deliveries
    total_sent          bigint not null,
    total_delivered     bigint not null,
    total_undone        bigint not null,
    total_acked         bigint not null,
    total_dead          bigint not null,
    total_expired       bigint not null,
    consumer_seen_at    bigint not null,
    position            bigint not null, -- a number in a log: its last, or the last that a cursor has handed out
    written             bigint not null, -- the commit that wrote it
    PRIMARY KEY (environment, queue, written)
) with (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);

create table millpond.message (
    environment         integer not null,
    sequence            bigint not null,
    attributes          text not null, -- JSON
    data_kind           smallint not null, -- 0 none, 1 JSON, 2 text, 3 binary
    data_bytes          bigint not null, -- wherever the data is
    chunks              bigint not null, -- rows of chunk that hold the data; 0: it is in this row
    data                bytea not null,
    checksum            integer,
    job_id              uuid,
    job_queue           bigint,
    job_order           bigint,
    PRIMARY KEY (environment, sequence)
) with (autovacuum_vacuum_scale_factor=0.02, autovacuum_vacuum_insert_scale_factor=0.2);
CREATE INDEX message_job_id ON millpond.message USING btree (environment, job_queue, job_id) WHERE (job_id IS NOT NULL);
CREATE INDEX message_job_order ON millpond.message USING btree (environment, job_queue, job_order) WHERE (job_order IS NOT NULL);

create table millpond.chunk (
    environment         integer not null,
    sequence            bigint not null, -- the message's, or the upload's
    number              bigint not null, -- from 0
    data                bytea not null,
    checksum            integer,
    PRIMARY KEY (environment, sequence, number)
);
alter table millpond.chunk alter column data set storage external;

create table millpond.upload (
    environment         integer not null,
    sequence            bigint not null, -- its chunks belong to no message
    chunks              bigint not null, -- so many, from number 0 on
    PRIMARY KEY (environment, sequence)
) with (fillfactor=50);

create table millpond.delivery (
    environment         integer not null,
    sequence            bigint not null, -- the message's, unless message says another
    queue               bigint not null,
    state               smallint not null, -- 0 delayed, 1 ready, 2 leased, 3 completed, 4 dead, 5 cancelled
    priority_descending bigint not null, -- minus the priority
    retried             boolean not null,
    order_at            bigint not null,
    due_at              bigint not null,
    leased_at           bigint not null,
    lease_generation    bigint not null,
    delivery_count      bigint not null,
    failure_count       bigint not null,
    lost_lease_count    bigint not null,
    expires_at          bigint not null,
    nonce               bigint not null,
    sent_at             bigint not null,
    entered             bigint not null,
    dead_at             bigint,
    dead_reason         smallint, -- see the view deliveries
    dead_queue          text,
    size_bytes          bigint not null, -- of the message's content, wherever its data is
    chunks              bigint not null, -- as in message
    message             bigint, -- of a group's progress: the message's sequence
    hold                smallint not null, -- of a lease: 0 granted, 1 extended, 2 reserved
    listed              boolean,
    job_id              uuid,
    job                 text,
    start_at            bigint,
    keep_until          bigint,
    PRIMARY KEY (environment, sequence)
) with (fillfactor=80, autovacuum_vacuum_scale_factor=0.02, autovacuum_analyze_scale_factor=0.2);
CREATE INDEX delivery_due ON millpond.delivery USING btree (environment, queue, state, due_at, sequence) WHERE (state <> 1);
CREATE INDEX delivery_expiry ON millpond.delivery USING btree (environment, expires_at, sequence) WHERE (state >= 0);
CREATE INDEX delivery_listed ON millpond.delivery USING btree (environment, queue, state, priority_descending, entered) WHERE listed;
CREATE INDEX delivery_message ON millpond.delivery USING btree (environment, queue, message) WHERE (message IS NOT NULL);
CREATE INDEX delivery_ready ON millpond.delivery USING btree (environment, queue, priority_descending, retried, order_at, sequence) WHERE (state = 1);

create table millpond.segment (
    environment         integer not null,
    log                 bigint not null,
    place               bigint not null, -- from 0
    live                bytea not null, -- 128 bytes: a bit for each number, from the lowest of the first byte
    PRIMARY KEY (environment, log, place)
) with (fillfactor=50);

create table millpond.run (
    environment         integer not null,
    cursor              bigint not null,
    first               bigint not null,
    last                bigint not null,
    written             bigint not null, -- the commit that wrote it
    PRIMARY KEY (environment, cursor, first, written)
);

create table millpond.dedup (
    environment         integer not null,
    queue               bigint not null, -- -1: no send but a call on the environment
    key                 text collate "C" not null,
    digest              bytea not null, -- 16 bytes
    sent_at             bigint, -- these four of a send
    first_sequence      bigint,
    count               bigint,
    nonce_seed          bigint,
    answer              text, -- of any other call: JSON
    expires_at          bigint not null,
    PRIMARY KEY (environment, queue, key)
) with (autovacuum_vacuum_scale_factor=0.02);
CREATE INDEX dedup_expiry ON millpond.dedup USING btree (environment, expires_at) WHERE (queue >= '-1'::integer);

create table millpond.low_water (
    environment         integer not null,
    queue               bigint not null, -- -1: an order over all queues
    kind                smallint not null, -- state of the deliveries; over all queues: 0 expiry, 1 expiry of remembered calls
    priority_descending bigint not null, -- these four: the key behind which the order begins
    retried             boolean not null,
    order_at            bigint not null,
    sequence            bigint not null,
    written             bigint not null, -- the commit that wrote it
    PRIMARY KEY (environment, queue, kind, written)
) with (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);

create table millpond.trigger (
    environment         integer not null,
    id                  text collate "C" not null,
    number              bigint not null,
    uid                 bytea not null, -- 16 bytes
    created_at          bigint not null,
    deployment          text,
    topic               text not null, -- or a prefix and *
    consumer            text not null, -- the group
    target              text not null,
    spec                text not null, -- JSON
    PRIMARY KEY (environment, id)
);

create table millpond.secret (
    environment         integer not null,
    current             text not null,
    previous            text, -- these two of one that was replaced
    previous_until      bigint,
    since               bigint not null,
    PRIMARY KEY (environment)
);

create table millpond.intake (
    id                  bigint not null,
    environment         integer not null,
    transaction         xid8 not null, -- those of one transaction are taken in together
    kind                smallint not null, -- 0 send, 1 complete, 2 fail, 3 extend, 4 cancel, 5 allow settling by SQL,
    queue               text, -- name of a queue, a topic, a partition or a group
    partition           text, -- of a topic
    sequence            bigint, -- of the message; with these two its id
    sent_at             bigint,
    nonce               bigint,
    attributes          text, -- these of a send
    data_kind           smallint,
    data                bytea,
    delay               bigint, -- milliseconds; of a failed one until it is tried again
    visible_at          bigint,
    priority            integer,
    time_to_live        bigint, -- milliseconds
    key                 text, -- idempotency key
    delivery            bigint, -- these of a lease
    generation          bigint,
    output              text, -- JSON
    extend_by           bigint, -- milliseconds
    PRIMARY KEY (id)
) with (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=5000, autovacuum_vacuum_insert_threshold=100000);
CREATE INDEX intake_environment ON millpond.intake USING btree (environment, transaction, id);
CREATE INDEX intake_job ON millpond.intake USING btree (environment, key) WHERE ((kind = ANY (ARRAY[6, 7])) AND (key IS NOT NULL));
CREATE INDEX intake_transaction ON millpond.intake USING btree (transaction, environment);

create table millpond.intake_reach (
    environment         integer not null,
    since               bigint not null, -- what this transaction and later ones wrote may wait
    earlier             bigint[] not null, -- and what these earlier ones wrote
    PRIMARY KEY (environment, since)
) with (autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=1000);

create table millpond.settlement (
    environment         integer not null,
    delivery            bigint not null,
    generation          bigint not null,
    owner               boolean not null, -- the owner gave the lease up: nobody completes it any more
    ended_by            xid8, -- a transaction that saw the lease gone
    PRIMARY KEY (environment, delivery, generation)
) with (fillfactor=70);
CREATE INDEX settlement_ended ON millpond.settlement USING btree (ended_by) WHERE (ended_by IS NOT NULL);

create unlogged table millpond.watcher (
    server              uuid not null,
    asleep              boolean not null,
    PRIMARY KEY (server)
) with (fillfactor=10);

create table millpond.record (
    environment         integer not null,
    key                 text collate "C" not null,
    value               text not null, -- JSON
    PRIMARY KEY (environment, key)
) with (autovacuum_vacuum_scale_factor=0.02, autovacuum_analyze_scale_factor=0.2);

create table millpond.access_key (
    id                  text collate "C" not null,
    value               text not null, -- JSON
    PRIMARY KEY (id)
);

create table millpond.deleted_environment (
    number              integer not null,
    PRIMARY KEY (number)
);

create unlogged table millpond.relay_server (
    id                  uuid not null, -- also its ID in `server`, while it holds an ownership lease
    name                text not null, -- host and process ID, for people
    process             text not null, -- as in `server`
    version             text not null,
    migrations          integer not null, -- the last migration that it knows
    role                text not null, -- serve, attached or dashboard, in order of precedence
    public_key          bytea not null, -- pinned by the servers that connect to it
    term                bigint not null, -- its address in `relay_frame`: random, and new each time it reconnects
    is_serving          boolean not null, -- whether it accepts connections
    started_at          timestamp with time zone not null default clock_timestamp(),
    seen_at             timestamp with time zone not null default clock_timestamp(),
    PRIMARY KEY (id)
);

create unlogged table millpond.relay_frame (
    recipient           bigint not null, -- a term
    sender              bigint not null, -- a term
    connection          bigint not null, -- random
    number              bigint not null, -- contiguous in each direction: from 0 to the server, from 1 back
    written_at          timestamp with time zone not null default clock_timestamp(),
    opens               boolean not null, -- whether the number is 0
    data                bytea, -- part of a TLS stream; null closes the connection
    PRIMARY KEY (recipient, opens, connection, number)
);
alter table millpond.relay_frame alter column data set storage external;

create unlogged table millpond.job_lock (
    environment         integer not null,
    id                  uuid not null,
    PRIMARY KEY (environment, id)
);

CREATE OR REPLACE FUNCTION millpond.allow_sql_settle(queue text, options jsonb DEFAULT '{}'::jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    number bigint;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    perform from queue q where q.environment = target and q.name = allow_sql_settle.queue and not q.deleted;
    if not found then
        raise exception using errcode = '42704', message = format('there is no queue %L', allow_sql_settle.queue);
    end if;
    number := nextval('external_sequence');
    insert into intake (id, environment, transaction, kind, queue) values (number, target, own, 5, allow_sql_settle.queue);
    perform wake();
end $function$;

CREATE OR REPLACE FUNCTION millpond.allowed_environments(role name)
 RETURNS SETOF integer
 LANGUAGE sql
 STABLE SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
AS $function$
    select number from environment where is_operator(role)
    union
    select number from (select substr(t.typname, 13)::integer as number from pg_type t where t.typname ~ '^environment_[0-9]+$'
        and t.typnamespace = (select oid from pg_namespace where nspname = 'millpond') offset 0) granted where is_granted(role, number)
$function$;

CREATE OR REPLACE FUNCTION millpond.at(millis bigint)
 RETURNS timestamp with time zone
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN to_timestamp((((millis)::numeric / 1000.0))::double precision);

CREATE OR REPLACE FUNCTION millpond.base32(value bigint, digits integer)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE PARALLEL SAFE
AS $function$
declare
    made pg_catalog.text := '';
begin
    for place in reverse digits - 1 .. 0 loop
        made := made || pg_catalog.substr('0123456789ABCDEFGHJKMNPQRSTVWXYZ'::text, ((value >> (5 * place)) & 31::bigint)::integer + 1, 1);
    end loop;
    return made;
end $function$;

CREATE OR REPLACE FUNCTION millpond.caller()
 RETURNS name
 LANGUAGE sql
 STABLE
AS $function$
    select case when current_setting('role') = 'none' then session_user
        when pg_has_role(session_user, to_regrole(quote_ident(current_setting('role'))), 'member') then current_setting('role')::name end
$function$;

CREATE OR REPLACE FUNCTION millpond.cancel(queue text, message_id text, options jsonb DEFAULT '{}'::jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    part pg_catalog.record;
    is_queue boolean;
    number bigint;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    part := read_message_id(message_id);
    select q.role = 0 into is_queue from queue q where q.environment = target and q.name = cancel.queue and not q.deleted;
    if not found then
        raise exception using errcode = '42704', message = format('there is no queue %L', cancel.queue);
    elsif not is_queue then
        raise exception using errcode = '22023', message = format('%L is no queue: messages of topics are not cancelled', cancel.queue);
    end if;
    number := nextval('external_sequence');
    -- The intake is read in the order of transactions. Where one that began later has sent the message, and that still waits, this would come
    -- first and find nothing: the server puts it behind that send then.
    perform from (select t.transaction from intake t where t.id between part.sequence and part.sequence order by t.id offset 0) sent
        where sent.transaction > own;
    insert into intake (id, environment, transaction, kind, queue, sequence, sent_at, nonce)
    values (number, target, own, case when found then 6 else 4 end, cancel.queue, part.sequence, part.sent_at, part.nonce);
    perform wake();
end $function$;

CREATE OR REPLACE FUNCTION millpond.cancel_all_jobs(queue text, options jsonb DEFAULT '{}'::jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
declare
    target integer;
begin
    perform check_options(options, array['environment']);
    target := environment_number(options ->> 'environment');
    if (job_queue(target, queue, 'queue')).policy <> 'standard' then
        raise exception using errcode = '22023', message = format('queue %L has another policy than standard', queue);
    end if;
    perform put_job_command(target, jsonb_build_object('cancel_all', queue));
end $function$;

CREATE OR REPLACE FUNCTION millpond.cancel_job(queue text, id uuid, options jsonb DEFAULT '{}'::jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
declare
    target integer;
begin
    perform check_options(options, array['environment', 'finish_active']);
    target := environment_number(options ->> 'environment');
    perform put_job_command(target, jsonb_build_object('settle', jsonb_build_array(queue,
        jsonb_build_object('action', case when option_boolean(options, 'finish_active') then 'stop' else 'cancel' end,
            'jobs', jsonb_build_array(jsonb_build_object('id', id))))),
        behind => job_command_ahead(target, (job_queue(target, queue, 'queue')).number, id));
end $function$;

CREATE OR REPLACE FUNCTION millpond.check_environment(wanted text)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'millpond', 'pg_temp'
AS $function$
begin
    if not exists (select from environments e where e.environment = wanted) then
        raise exception using errcode = '42501', message = format('role %s may not use environment %s, or it does not exist', current_user, wanted),
            hint = format('The owner of the schema can allow it: select %I.grant_access(%L, %L).', 'millpond', current_user, wanted);
    end if;
    return true;
end $function$;

CREATE OR REPLACE FUNCTION millpond.check_job_count(jobs jsonb, fewest integer)
 RETURNS void
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
begin
    if jsonb_typeof(jobs) is distinct from 'array' then
        raise exception using errcode = '22023', message = format('jobs is %s: it has to be a JSON array', left(coalesce(jobs, 'null')::text, 100));
    elsif jsonb_array_length(jobs) not between fewest and 1000 then
        raise exception using errcode = '22023', message = format('jobs has %s items: it has to have %s to 1000', jsonb_array_length(jobs), fewest);
    elsif octet_length(jobs::text) > 16777216 then
        raise exception using errcode = '22023', message = format('jobs has %s bytes: at most 16777216', octet_length(jobs::text));
    end if;
end $function$;

CREATE OR REPLACE FUNCTION millpond.check_job_fields(job jsonb, others text[])
 RETURNS void
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
begin
    if jsonb_typeof(job) is distinct from 'object' then
        raise exception using errcode = '22023', message = format('the job is %s: it has to be a JSON object', left(coalesce(job, 'null')::text, 100));
    elsif job - 'data' - job_fields() - others <> '{}' then
        perform check_options(job, array['data'] || job_fields() || others);
    end if;
end $function$;

CREATE OR REPLACE FUNCTION millpond.check_job_fits(target integer, queue text, policy text, job jsonb)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
declare
    field pg_catalog.text;
    other pg_catalog.text;
begin
    if policy = 'key_strict_fifo' and not job ? 'key' then
        raise exception using errcode = '22023', message = format('option singleton_key is required in the key_strict_fifo queue %L', queue);
    end if;
    foreach field in array array['dead_letter', 'on_complete'] loop
        other := job -> 'options' ->> field;
        if other = queue then
            raise exception using errcode = '22023', message = format('option %s is %L: it has to be another queue', field, other);
        elsif other is not null then
            perform job_queue(target, other, field || ' queue');
        end if;
    end loop;
end $function$;

CREATE OR REPLACE FUNCTION millpond.check_options(options jsonb, known text[])
 RETURNS void
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
declare
    unknown pg_catalog.text;
begin
    if options is null or jsonb_typeof(options) <> 'object' then
        raise exception using errcode = '22023', message = 'options have to be a JSON object';
    end if;
    select o into unknown from jsonb_object_keys(options) o where o <> all (known) limit 1;
    if unknown is not null then
        raise exception using errcode = '22023', message = format('there is no option %L', unknown),
            hint = format('There are: %s.', array_to_string(known, ', '));
    end if;
end $function$;

CREATE OR REPLACE FUNCTION millpond.claim_each(target integer, deliveries bigint[], generations bigint[], claiming bigint)
 RETURNS SETOF integer
 LANGUAGE plpgsql
 SET lock_timeout TO '1ms'
AS $function$
begin
    for place in 1 .. coalesce(array_length(deliveries, 1), 0) loop
        begin
            insert into settlement (environment, delivery, generation, owner)
                select target, d.sequence, d.lease_generation, true from (select t.* from delivery t
                    where t.environment = target and t.sequence = deliveries[place] offset 0) d
                where d.state = 2 and d.lease_generation = generations[place] and claiming = (select h.epoch from head h
                    where h.environment = target order by h.commit_seq desc limit 1)
                on conflict do nothing;
        exception when lock_not_available then
            return next place;
        end;
    end loop;
end $function$;

CREATE OR REPLACE FUNCTION millpond.command_jobs(data bytea)
 RETURNS TABLE(queue text, job jsonb)
 LANGUAGE plpgsql
 IMMUTABLE PARALLEL SAFE ROWS 1
 SET search_path TO 'millpond', 'pg_temp'
AS $function$
declare
    command pg_catalog.jsonb := convert_from(data, 'UTF8')::jsonb;
    parents pg_catalog.jsonb := jsonb_path_query_array(command, '$.flow[*].parents[*]');
begin
    return query select command #>> '{send,0}', j from jsonb_array_elements(command #> '{send,1}') j;
    return query select p.key, command #> '{publish,1}' || jsonb_build_object('id', p.value) from jsonb_each(command #> '{publish,2}') p;
    return query select f.value ->> 'queue', f.value -> 'job' || jsonb_build_object(
            'pending_parents', jsonb_array_length(f.value -> 'parents'), 'blocking', parents @> to_jsonb(f.ordinality - 1))
        from jsonb_array_elements(command -> 'flow') with ordinality f;
end $function$;

CREATE OR REPLACE FUNCTION millpond.complete(message_id text, lease_generation bigint, output jsonb DEFAULT NULL::jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
begin
    perform check_options(options, array['delivery', 'environment']);
    perform settle(message_id, lease_generation, 1::smallint, output, null, options);
end $function$;

CREATE OR REPLACE FUNCTION millpond.complete_job(queue text, id uuid, output jsonb DEFAULT NULL::jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
begin
    perform check_options(options, array['environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'complete', output, options);
end $function$;

CREATE OR REPLACE FUNCTION millpond.create_pg_boss_views(schema name, environment text)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'millpond', 'pg_temp'
 SET lock_timeout TO '5s'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.data_fault(data jsonb)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE PARALLEL SAFE
AS $function$
begin
    if not may_be_odd(data, data::text) then
        return null;
    elsif data @? 'strict $.**{60} ? (@.type() == "array" || @.type() == "object")' then
        return 'data is nested more than 60 deep';
    elsif data @? 'strict $.** ? (@.type() == "number" && (@ > 1.7976931348623157e308 || @ < -1.7976931348623157e308))' then
        return 'data has a number beyond the range of a 64-bit float';
    end if;
    return null;
end $function$;

CREATE OR REPLACE FUNCTION millpond.data_text(kind smallint, data bytea)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN ((kind = ANY (ARRAY[1, 2])) AND (POSITION((decode('00'::text, 'hex'::text)) IN (data)) = 0)) THEN convert_from(data, 'UTF8'::name) ELSE NULL::text END;

CREATE OR REPLACE FUNCTION millpond.delete_job(queue text, id uuid, options jsonb DEFAULT '{}'::jsonb)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
begin
    perform check_options(options, array['environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'delete', null, options);
end $function$;

CREATE OR REPLACE FUNCTION millpond.demand(counted bigint, wanted bigint, state text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    if counted is distinct from wanted then
        raise exception using errcode = state, message = format('%s rows where %s are expected', counted, wanted);
    end if;
end $function$;

CREATE OR REPLACE FUNCTION millpond.duration(millis bigint)
 RETURNS interval
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN make_interval(secs => (((millis)::numeric / 1000.0))::double precision);

CREATE OR REPLACE FUNCTION millpond.embedded_json(value text)
 RETURNS json
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN (replace(value, repeat(chr(1114111), 2), chr(1114111)))::json;

CREATE OR REPLACE FUNCTION millpond.environment_name(given text)
 RETURNS text
 LANGUAGE sql
 STABLE
AS $function$
    select coalesce(given, nullif(current_setting('millpond.environment', true), ''), 'orgs/default/projects/default/envs/default')
$function$;

CREATE OR REPLACE FUNCTION millpond.environment_number(given text, even_importing boolean DEFAULT false)
 RETURNS integer
 LANGUAGE plpgsql
AS $function$
declare
    wanted pg_catalog.text := environment_name(given);
    found_number integer;
    is_importing boolean;
    may_all boolean := is_operator(caller());
begin
    -- Refused while PostgreSQL looks after somebody's table or index, and runs what that calls: whoever logged in, it is not who wrote that.
    -- Nobody listens on this channel, so it does nothing else.
    unlisten "millpond: nobody";
    select e.number, e.importing into found_number, is_importing from environment e where e.name = wanted;
    if found_number is null or not coalesce(may_all or is_granted(caller(), found_number), false) then
        if found_number is null and may_all then
            raise exception using errcode = '42704', message = format('there is no environment %s', wanted),
                hint = 'The server makes its default environment when it starts, and those of its regions.';
        end if;
        raise exception using errcode = '42501', message = format('role %s may not use environment %s', coalesce(caller(), current_setting('role')), wanted),
            hint = format('The owner of the schema can allow it: select %I.grant_access(role, environment).', 'millpond');
    end if;
    if is_importing and not even_importing then
        raise exception using errcode = '55000', message = format('environment %s is being imported', wanted),
            hint = 'It can be used once the import has come to its end.';
    end if;
    return found_number;
end $function$;

CREATE OR REPLACE FUNCTION millpond.environment_type(environment integer)
 RETURNS regtype
 LANGUAGE sql
 STABLE
AS $function$
    select to_regtype(quote_ident('millpond') || '.environment_' || environment)
$function$;

CREATE OR REPLACE FUNCTION millpond.event_attributes(id text, options jsonb)
 RETURNS text
 LANGUAGE plpgsql
 STABLE
AS $function$
declare
    content_type pg_catalog.text;
    attribute pg_catalog.text;
begin
    if options is null or options = '{}' then
        return plain_attributes(id);
    end if;
    content_type := coalesce(option_text(options, 'content_type', 256), 'application/json');
    if content_type !~ '^[ -~]+$' then
        raise exception using errcode = '22023', message = format(
            'option content_type is %L: it has to be printable ASCII', content_type);
    end if;
    foreach attribute in array array['id', 'source', 'subject', 'type'] loop
        if options ->> attribute ~ E'[\\u0001-\\u001f\\u007f-\\u009f]' then
            raise exception using errcode = '22023', message = format(
                'option %s is %s: it may have no control characters', attribute, options -> attribute);
        end if;
    end loop;
    return format('{"id":%s,"source":%s,"type":%s%s,"datacontenttype":%s}',
        to_json(coalesce(option_text(options, 'id', 16384), id)), to_json(coalesce(option_text(options, 'source', 16384), 'sql')),
        to_json(coalesce(option_text(options, 'type', 16384), 'message')),
        case when options ->> 'subject' is not null then ',"subject":' || to_json(option_text(options, 'subject', 16384)) else '' end,
        to_json(content_type));
end $function$;

CREATE OR REPLACE FUNCTION millpond.extend(message_id text, lease_generation bigint, by interval, options jsonb DEFAULT '{}'::jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    target integer;
    part pg_catalog.record;
    wanted bigint;
    name pg_catalog.text;
    number bigint;
begin
    perform check_options(options, array['delivery', 'environment']);
    -- In seconds, as it is stored: intervals are compared with years of 360 days, and converted with longer ones.
    if by is null or extract(epoch from by) not between 1 and 43200 then
        raise exception using errcode = '22023', message = format('by is %s: it has to be 1 second to 12 hours', by);
    end if;
    target := environment_number(options ->> 'environment');
    part := read_message_id(message_id);
    wanted := coalesce(option_integer(options, 'delivery', 0, 9223372036854775807), part.sequence);
    select coalesce(g.name, q.name) into name from (select t.* from delivery t
        where t.environment = target and t.sequence = wanted offset 0) d
        join queue q on q.environment = d.environment and q.number = d.queue
        left join queue g on q.role = 4 and g.environment = d.environment and g.number = q.parent
        where d.state = 2 and d.lease_generation = extend.lease_generation
        and d.nonce = part.nonce;
    if not found then
        raise exception using errcode = 'MP010', message = format('lease %s of %s is not held any more', extend.lease_generation, message_id);
    end if;
    number := nextval('external_sequence');
    insert into intake (id, environment, transaction, kind, queue, sequence, sent_at, nonce, delivery, generation, extend_by)
    values (number, target, own, 3, name, part.sequence, part.sent_at, part.nonce, wanted, extend.lease_generation,
            (extract(epoch from by) * 1000)::bigint);
    perform wake();
end $function$;

CREATE OR REPLACE FUNCTION millpond.fail(message_id text, lease_generation bigint, output jsonb DEFAULT NULL::jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
begin
    perform check_options(options, array['delivery', 'environment', 'retry_after']);
    perform settle(message_id, lease_generation, 2::smallint, output, option_millis(options, 'retry_after', 0, 604800), options);
end $function$;

CREATE OR REPLACE FUNCTION millpond.fail_job(queue text, id uuid, output jsonb DEFAULT NULL::jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
begin
    perform check_options(options, array['delay', 'environment', 'lease_generation', 'retry_count', 'terminal']);
    return settle_job(queue, id, case when option_boolean(options, 'terminal') then 'fail_terminal' else 'fail' end, output, options);
end $function$;

CREATE OR REPLACE FUNCTION millpond.flow_cycle(flow jsonb[])
 RETURNS integer
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.flow_parents(depends_on jsonb, positions jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.flow_positions(jobs jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.follow_command(target integer, wanted bigint)
 RETURNS bigint
 LANGUAGE plpgsql
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.free_job_ids(target integer, data bytea)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.grant_access(role name, environment text DEFAULT NULL::text)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
    execute format('revoke all on all functions in schema %I from public', 'millpond');
    execute format('revoke all on all tables in schema %I from public', 'millpond');
    if environment_type(target) is null then
        execute format('create domain environment_%s as boolean', target);
        perform revoke_defaults('type environment_' || target);
        execute format('comment on domain environment_%s is %L', target, 'Who has the right to use this type may use environment '
            || (select e.name from environment e where e.number = target) || ' by SQL.');
    end if;
    execute format('revoke all on type environment_%s from public', target);
    execute format('grant usage on type environment_%s to %I', target, role);
    perform grant_objects(role);
end $function$;

CREATE OR REPLACE FUNCTION millpond.grant_objects(role name)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
declare
    granted pg_catalog.text;
begin
    execute format('grant usage on schema %I to %I', 'millpond', role);
    foreach granted in array public_functions() loop
        execute format('grant execute on function %I.%s to %I', 'millpond', granted, role);
    end loop;
    execute format('grant select on queues, messages, deliveries, dead_letters, stats, refused, job_queues, jobs, job_schedules, queue_statistics, '
        || 'batches, environments, pg_boss_job, pg_boss_queue, pg_boss_schedule to %I', role);
end $function$;

CREATE OR REPLACE FUNCTION millpond.is_granted(role name, environment integer)
 RETURNS boolean
 LANGUAGE sql
 STABLE
AS $function$
    select has_type_privilege(role, environment_type(environment), 'usage') and not has_type_privilege('public', environment_type(environment), 'usage')
$function$;

CREATE OR REPLACE FUNCTION millpond.is_operator(role name)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
begin
    return pg_has_role(role, (select nspowner from pg_namespace where nspname = 'millpond'), 'usage');
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_command_ahead(target integer, queue bigint, id uuid)
 RETURNS bigint
 LANGUAGE plpgsql
AS $function$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
begin
    if job_delivery(target, queue, id) is not null and not exists (select from pending_changes(target, id::text)) then
        return null;
    end if;
    return (select i.id from intake i where i.environment = target and i.transaction > own and i.kind in (6, 7)
            and position(convert_to(format(': "%s"', job_command_ahead.id), 'UTF8') in i.data) > 0
        order by i.transaction desc, i.id desc limit 1);
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_delivery(target integer, queue bigint, id uuid)
 RETURNS bigint
 LANGUAGE plpgsql
AS $function$
begin
    if id is null then
        raise exception using errcode = '22023', message = 'id is null: it has to be a UUID';
    end if;
    return (select m.sequence from message m where m.environment = target and m.job_queue = queue and m.job_id between id and id
        order by m.job_id limit 1);
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_fields()
 RETURNS text[]
 LANGUAGE sql
 IMMUTABLE
AS $function$
    select array['dead_letter', 'debounce', 'delay', 'delete_after', 'expire_in', 'group', 'heartbeat', 'id', 'priority', 'retention',
                 'retry_backoff', 'retry_delay', 'retry_delay_max', 'retry_limit', 'singleton_key', 'start_at', 'throttle',
                 'on_complete', 'rerun_lost', 'retry_factor_permille', 'dedup_key', 'dedup_window', 'trace_context']
$function$;

CREATE OR REPLACE FUNCTION millpond.job_group(given jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
begin
    if given ->> 'id' is null or given - 'id' - 'tier' <> '{}' then
        raise exception using errcode = '22023', message = format(
            'option group is %s: it has to be an object with id and, optionally, tier', left(given::text, 100));
    end if;
    return jsonb_build_object('id', job_text(given -> 'id', 'option group.id', 255), 'tier', job_text(given -> 'tier', 'option group.tier', 255));
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_has_ended(target integer, queue text, number bigint, id uuid, state text)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_key(queue bigint, kind text, rest text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN ((((('job/'::text || lpad(to_hex(queue), 8, '0'::text)) || '/'::text) || kind) || '/'::text) || rest);

CREATE OR REPLACE FUNCTION millpond.job_millis(job jsonb, field text, lowest double precision, highest double precision)
 RETURNS bigint
 LANGUAGE plpgsql
 STABLE
AS $function$
begin
    if job ->> field ~ '^[0-9]{1,12}([.][0-9]{1,3})?s$' then
        job := jsonb_build_object(field, rtrim(job ->> field, 's')::numeric);
    end if;
    return option_millis(job, field, lowest, highest);
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_options(job jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
AS $function$
declare
    options pg_catalog.jsonb := '{}';
    field pg_catalog.text;
    value pg_catalog.jsonb;
begin
    for field in select jsonb_object_keys(job) loop
        value := case
            when field = 'retry_limit' then to_jsonb(option_integer(job, field, 0, 2147483647))
            when field = 'retry_factor_permille' then to_jsonb(option_integer(job, field, 1000, 1000000))
            when field in ('retry_backoff', 'rerun_lost') then to_jsonb(option_boolean(job, field))
            when field in ('retry_delay', 'retry_delay_max', 'delete_after') then to_jsonb(job_millis(job, field, 0, 3155760000))
            when field = 'retention' then to_jsonb(job_millis(job, field, 1, 3155760000))
            when field in ('expire_in', 'heartbeat') then to_jsonb(job_millis(job, field, 1, 1209600))
            when field in ('dead_letter', 'on_complete') then to_jsonb(job_text(job -> field, 'option ' || field, 255)) end;
        -- For these, null clears the queue's setting.
        if value is not null or field in ('dead_letter', 'heartbeat', 'on_complete', 'retry_delay_max', 'retry_factor_permille') then
            options := options || jsonb_build_object(field, value);
        end if;
    end loop;
    return options;
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_payload(value jsonb, field text, most integer)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_queue(target integer, wanted text, field text, OUT number bigint, OUT policy text, OUT settled_by_sql boolean)
 RETURNS record
 LANGUAGE plpgsql
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_queue_uid(queue text, options jsonb DEFAULT '{}'::jsonb)
 RETURNS text
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_start(job jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_text(value jsonb, field text, most integer)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.job_trace_context(context jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
declare
    entry pg_catalog.record;
    entries integer := 0;
    bytes bigint := 0;
begin
    if jsonb_typeof(context) <> 'object' then
        raise exception using errcode = '22023', message = format(
            'option trace_context is %s: it has to be a JSON object', left(context::text, 100));
    end if;
    for entry in select e.key, e.value from jsonb_each(context) e loop
        perform job_text(to_jsonb(entry.key), 'a key of option trace_context', 64);
        if jsonb_typeof(entry.value) <> 'string' then
            raise exception using errcode = '22023', message = format(
                'option trace_context.%s is %s: it has to be a string', entry.key, left(entry.value::text, 100));
        end if;
        entries := entries + 1;
        bytes := bytes + octet_length(entry.key)
            + coalesce(octet_length(job_text(nullif(entry.value, '""'), 'option trace_context.' || entry.key, 8192)), 0);
    end loop;
    if entries > 16 or bytes > 8192 then
        raise exception using errcode = '22023', message = format(
            'option trace_context has %s entries of %s bytes: at most 16 entries of 8192 bytes', entries, bytes);
    end if;
    return nullif(context, '{}');
end $function$;

CREATE OR REPLACE FUNCTION millpond.lock_job(target integer, id uuid)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
declare
    place pg_catalog.tid;
begin
    insert into job_lock values (target, lock_job.id) returning ctid into place;
    delete from job_lock l where l.ctid = place;
end $function$;

CREATE OR REPLACE FUNCTION millpond.may_be_odd(data jsonb, written text)
 RETURNS boolean
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
AS $function$
    select octet_length(written) >= 122 and (data @? 'strict $.**{60} ? (@.type() == "array" || @.type() == "object")'
        or octet_length(written) >= 309 and written ~ '[0-9]{40}')
$function$;

CREATE OR REPLACE FUNCTION millpond.message_id(sent_at bigint, sequence bigint, nonce bigint)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN ((('msg_'::text || millpond.base32(((sent_at << 4) | (sequence >> 44)), 10)) || millpond.base32((((sequence & '17592186044415'::bigint) << 6) | (nonce >> 30)), 10)) || millpond.base32((nonce & (1073741823)::bigint), 6));

CREATE OR REPLACE FUNCTION millpond.new_job(job jsonb, default_id uuid)
 RETURNS jsonb
 LANGUAGE plpgsql
AS $function$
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
        elsif job ->> 'dedup_window' is not null and job ->> 'dedup_key' is null then
            raise exception using errcode = '22023', message = 'option dedup_window requires option dedup_key';
        end if;
        made := jsonb_strip_nulls(jsonb_build_object(
            'priority', option_integer(job, 'priority', -2147483648, 2147483647),
            'start', case when job ?| array['delay', 'start_at'] then job_start(job) end,
            'key', job_text(job -> 'singleton_key', 'option singleton_key', 1024),
            'throttle', throttle,
            'dedup_key', case when job ? 'dedup_key' then job_text(job -> 'dedup_key', 'option dedup_key', 1024) end,
            'dedup_window', case when job ? 'dedup_window' then job_millis(job, 'dedup_window', 1, 3155760000) end,
            'trace_context', case when job -> 'trace_context' <> 'null' then job_trace_context(job -> 'trace_context') end,
            'debounce', option_boolean(job, 'debounce'),
            'group', case when job -> 'group' <> 'null' then job_group(job -> 'group') end))
            || jsonb_build_object('options', job_options(job));
    end if;
    return made || jsonb_build_object('id', coalesce((job ->> 'id')::uuid, default_id), 'data', job_payload(job -> 'data', 'data', 4194304));
end $function$;

CREATE OR REPLACE FUNCTION millpond.new_job_id()
 RETURNS uuid
 LANGUAGE plpgsql
AS $function$
declare
    micros bigint := extract(epoch from clock_timestamp()) * 1000000;
begin
    return (lpad(to_hex(micros / 1000), 12, '0') || '7' || lpad(to_hex(micros % 1000 * 4096 / 1000), 3, '0')
        || right(gen_random_uuid()::text, 17))::uuid;
end $function$;

CREATE OR REPLACE FUNCTION millpond.now_millis()
 RETURNS bigint
 LANGUAGE sql
AS $function$
    select (extract(epoch from clock_timestamp()) * 1000)::bigint
$function$;

CREATE OR REPLACE FUNCTION millpond.option_boolean(options jsonb, option text)
 RETURNS boolean
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
begin
    if jsonb_typeof(options -> option) not in ('boolean', 'null') then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be true or false', option, left((options -> option)::text, 100));
    end if;
    return options ->> option;
end $function$;

CREATE OR REPLACE FUNCTION millpond.option_integer(options jsonb, option text, lowest bigint, highest bigint)
 RETURNS bigint
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
declare
    number numeric;
begin
    if jsonb_typeof(options -> option) is null or jsonb_typeof(options -> option) = 'null' then
        return null;
    end if;
    begin
        number := (options ->> option)::numeric;
    exception when data_exception then
        number := null;
    end;
    if number is null or number <> trunc(number) or number not between lowest and highest then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be an integer from %s to %s', option, options -> option, lowest, highest);
    end if;
    return number;
end $function$;

CREATE OR REPLACE FUNCTION millpond.option_millis(options jsonb, option text, lowest double precision, highest double precision)
 RETURNS bigint
 LANGUAGE plpgsql
 STABLE
AS $function$
declare
    seconds double precision;
begin
    if options -> option is null or jsonb_typeof(options -> option) = 'null' then
        return null;
    end if;
    begin
        seconds := case jsonb_typeof(options -> option)
            when 'number' then (options ->> option)::double precision
            else extract(epoch from (options ->> option)::interval) end;
    exception when data_exception then
        seconds := null;
    end;
    if seconds is null or not seconds between lowest and highest then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be %s to %s seconds, as a number or an interval', option, options -> option, lowest, highest);
    end if;
    return round(seconds * 1000);
end $function$;

CREATE OR REPLACE FUNCTION millpond.option_text(options jsonb, option text, most integer)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
declare
    given pg_catalog.text := options ->> option;
begin
    if octet_length(given) not between 1 and most then
        raise exception using errcode = '22023', message = format(
            'option %s has %s bytes: it has to have 1 to %s', option, octet_length(given), most);
    end if;
    return given;
end $function$;

CREATE OR REPLACE FUNCTION millpond.option_time(options jsonb, option text)
 RETURNS bigint
 LANGUAGE plpgsql
 STABLE
AS $function$
declare
    millis bigint;
begin
    if jsonb_typeof(options -> option) is null or jsonb_typeof(options -> option) = 'null' then
        return null;
    end if;
    begin
        millis := (extract(epoch from (options ->> option)::timestamptz) * 1000)::bigint;
    exception when data_exception or feature_not_supported then
        millis := null;
    end;
    -- Years 1970 to 9999.
    if millis is null or millis not between 0 and 253402300799999 then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be a time in the years 1970 to 9999', option, options -> option);
    end if;
    return millis;
end $function$;

CREATE OR REPLACE FUNCTION millpond.payload_jsonb(value text)
 RETURNS jsonb
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE STRICT
RETURN (CASE WHEN (strpos(value, '\u'::text) = 0) THEN value ELSE regexp_replace(replace(replace(value, '\\'::text, '\u005c'::text), '\u0000'::text, (chr(1114111) || '0'::text)), '\\ud[89ab]..(?!\\ud[c-f])|(?<!\\ud[89ab]..)\\ud[c-f]..'::text, chr(65533), 'gi'::text) END)::jsonb;

CREATE OR REPLACE FUNCTION millpond.pending_changes(target integer, id text)
 RETURNS TABLE(number bigint, transaction xid8, queue text, command jsonb)
 LANGUAGE plpgsql
AS $function$
begin
    return query select i.id, i.transaction, i.queue, convert_from(i.data, 'UTF8')::jsonb from intake i
        where reads_pending_changes() and i.environment = target and i.kind in (6, 7)
            and i.key >= pending_changes.id and i.key <= pending_changes.id order by i.key;
end $function$;

CREATE OR REPLACE FUNCTION millpond.pending_deletion(target integer, queue text, id text, OUT number bigint, OUT is_reused boolean)
 RETURNS record
 LANGUAGE plpgsql
AS $function$
begin
    select c.number, c.command ? 'settle' into number, is_reused from pending_changes(target, id) c
        where c.queue = pending_deletion.queue and c.command @@ '$.*[1].action == "delete"' order by c.number desc limit 1;
end $function$;

CREATE OR REPLACE FUNCTION millpond.pg_boss_action(old jsonb, new jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.pg_boss_edit(environment text, old jsonb, new jsonb)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.pg_boss_insert(environment text, job jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.pg_boss_new_job(job jsonb, policy text)
 RETURNS jsonb
 LANGUAGE plpgsql
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.pg_boss_refuse(what text, remedy text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    raise exception using errcode = '0A000', message = format('Millpond does not support %s. %s', what, remedy);
end $function$;

CREATE OR REPLACE FUNCTION millpond.pg_boss_seconds(millis text)
 RETURNS integer
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN ((millis)::bigint > '2147483647000'::bigint) THEN 2147483647 ELSE (((millis)::bigint / 1000))::integer END;

CREATE OR REPLACE FUNCTION millpond.pg_boss_sent(queue text, stored jsonb, job jsonb, sent_at bigint)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE PARALLEL SAFE
 SET search_path TO 'millpond', 'pg_temp'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.pg_boss_start(job jsonb)
 RETURNS bigint
 LANGUAGE plpgsql
AS $function$
declare
    start_at bigint := option_time(job, 'start_after');
begin
    if start_at > now_millis() + 3155760000000 then
        raise exception using errcode = '22023', message = format(
            'start_after is %s: it has to be at most 100 years from now', job -> 'start_after');
    end if;
    return start_at;
end $function$;

CREATE OR REPLACE FUNCTION millpond.pg_boss_trigger()
 RETURNS trigger
 LANGUAGE plpgsql
 SET search_path TO 'millpond', 'pg_temp'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.plain_attributes(id text)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
AS $function$
    select '{"id":"' || id || '","source":"sql","type":"message","datacontenttype":"application/json"}'
$function$;

CREATE OR REPLACE FUNCTION millpond.public_functions()
 RETURNS text[]
 LANGUAGE sql
 IMMUTABLE
AS $function$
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
$function$;

CREATE OR REPLACE FUNCTION millpond.publish_job(event text, job jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.put_job_command(target integer, command jsonb, jobs integer DEFAULT 1, delivery bigint DEFAULT NULL::bigint, generation bigint DEFAULT NULL::bigint, behind bigint DEFAULT NULL::bigint)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.put_message(target integer, queue text, attributes text, data_kind smallint, data bytea, options jsonb)
 RETURNS text
 LANGUAGE plpgsql
AS $function$
#variable_conflict use_variable
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    role smallint;
    delay bigint;
    time_to_live bigint;
    visible_at bigint;
    priority integer := 0;
    key pg_catalog.text;
    sent_at bigint := now_millis();
    sequence bigint;
    nonce bigint := (random() * 68719476735)::bigint;
    id pg_catalog.text;
begin
    if octet_length(data) > 262144 then
        raise exception using errcode = '22023', message = format(
            'data has %s bytes: at most 262144 are sent by SQL', octet_length(data)), hint = 'Send what is larger over HTTP.';
    end if;
    if options <> '{}' then
        delay := option_millis(options, 'delay', 0, 604800);
        time_to_live := option_millis(options, 'time_to_live', 1, 1209600);
        visible_at := option_time(options, 'visible_at');
        priority := coalesce(option_integer(options, 'priority', -2147483648, 2147483647), 0);
        key := option_text(options, 'idempotency_key', 255);
        perform option_text(options, 'partition', 255);
    end if;
    -- Looked at once more: an import may have begun since the environment was looked up.
    select q.role into role from queue q join environment e on e.number = q.environment
        where q.environment = target and q.name = queue and not q.deleted and not e.importing;
    if role is null then
        raise exception using errcode = '42704', message = format('there is no queue %L', queue);
    elsif role > 2 then
        raise exception using errcode = '22023', message = format('%L is not sent to: name a queue, a topic or a partition', queue);
    elsif role > 0 and priority <> 0 then
        raise exception using errcode = '22023', message = 'option priority: a topic has no priorities';
    elsif options ? 'partition' and role <> 1 then
        raise exception using errcode = '22023', message = 'option partition goes with a topic';
    end if;
    sequence := nextval('external_sequence');
    id := message_id(sent_at, sequence, nonce);
    insert into intake (id, environment, transaction, kind, queue, partition, sequence, sent_at, nonce, attributes, data_kind, data,
                        delay, visible_at, priority, time_to_live, key)
    values (sequence, target, own, 0, queue, options ->> 'partition', sequence, sent_at, nonce,
            coalesce(attributes, event_attributes(id, options)), data_kind, data, delay, visible_at, priority, time_to_live, key);
    return id;
end $function$;

CREATE OR REPLACE FUNCTION millpond.queue_uid(uid bytea)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN ((('que_'::text || millpond.base32(((('x'::text || encode(substr(uid, 1, 6), 'hex'::text)))::bit(48))::bigint, 10)) || millpond.base32(((('x'::text || encode(substr(uid, 7, 5), 'hex'::text)))::bit(40))::bigint, 8)) || millpond.base32(((('x'::text || encode(substr(uid, 12, 5), 'hex'::text)))::bit(40))::bigint, 8));

CREATE OR REPLACE FUNCTION millpond.read_message_id(id text, OUT sent_at bigint, OUT sequence bigint, OUT nonce bigint)
 RETURNS record
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
declare
    part bigint := 0;
    high bigint;
    middle bigint;
    digit integer;
begin
    if id is null or id !~ '^msg_[0-7][0-9A-HJKMNP-TV-Z]{25}$' then
        raise exception using errcode = '22023', message = format('message_id %L is not a message id', id);
    end if;
    for place in 1..26 loop
        digit := strpos('0123456789ABCDEFGHJKMNPQRSTVWXYZ', substr(id, place + 4, 1)) - 1;
        part := (part << 5) | digit;
        if place = 10 then
            high := part;
            part := 0;
        elsif place = 20 then
            middle := part;
            part := 0;
        end if;
    end loop;
    sent_at := high >> 4;
    sequence := ((high & 15) << 44) | (middle >> 6);
    nonce := ((middle & 63) << 30) | part;
end $function$;

CREATE OR REPLACE FUNCTION millpond.reads_pending_changes()
 RETURNS boolean
 LANGUAGE sql
 STABLE
RETURN ((current_setting('transaction_isolation'::text) <> 'serializable'::text) OR (NOT (current_setting('millpond.writes_views'::text, true) IS DISTINCT FROM 'on'::text)));

CREATE OR REPLACE FUNCTION millpond.record_json(value text)
 RETURNS jsonb
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN (replace(replace(value, '\\'::text, '\u005c'::text), '\u0000'::text, (chr(1114111) || '0'::text)))::jsonb;

CREATE OR REPLACE FUNCTION millpond.revoke_access(role name, environment text DEFAULT NULL::text)
 RETURNS void
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
declare
    target integer;
begin
    if not is_operator(caller()) then
        raise exception using errcode = '42501', message = 'only the owner of the schema may do this';
    end if;
    target := environment_number(environment, even_importing => true);
    if environment_type(target) is not null then
        execute format('revoke usage on type environment_%s from %I', target, role);
    end if;
end $function$;

CREATE OR REPLACE FUNCTION millpond.revoke_defaults(objects text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
declare
    other pg_catalog.text;
begin
    for other in select distinct case a.grantee when 0 then 'public' else quote_ident(pg_get_userbyid(a.grantee)) end
        from pg_default_acl d, aclexplode(d.defaclacl) a
        where pg_get_userbyid(d.defaclrole) = current_user and a.grantee <> d.defaclrole
    loop
        execute format('revoke all on %s from %s', objects, other);
    end loop;
end $function$;

CREATE OR REPLACE FUNCTION millpond.send(queue text, data jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS text
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
AS $function$
#variable_conflict use_column
declare
    written pg_catalog.text := coalesce(send.data, 'null');
    fault pg_catalog.text;
    made pg_catalog.text;
begin
    if options = '{}' then
        declare
            own pg_catalog.xid8 := pg_current_xact_id();
            made_at bigint := now_millis();
            drawn bigint := nextval('external_sequence');
            random_part bigint := (random() * 68719476735)::bigint;
            is_asleep boolean;
        begin
            -- See environment_number.
            unlisten "millpond: nobody";
            made := message_id(made_at, drawn, random_part);
            insert into intake (id, environment, transaction, kind, queue, sequence, sent_at, nonce, attributes, data_kind, data, priority)
            select drawn, e.number, own, 0, q.name, drawn, made_at, random_part, plain_attributes(made), 1, convert_to(written, 'UTF8'), 0
                from environment e join queue q on q.environment = e.number
                where e.name = environment_name(null)
                    and not e.importing and q.name = send.queue and not q.deleted and q.role <= 2 and octet_length(written) <= 262144
                    and not may_be_odd(send.data, written)
                    and (pg_has_role(caller(), current_user, 'usage') or is_granted(caller(), e.number))
                returning exists (select from watcher where asleep) into is_asleep;
            if found then
                if is_asleep then
                    perform wake();
                end if;
                return made;
            end if;
        end;
    else
        perform check_options(options, array['delay', 'environment', 'id', 'idempotency_key', 'partition', 'priority', 'source', 'subject',
                                             'time_to_live', 'type', 'visible_at']);
    end if;
    fault := data_fault(send.data);
    if fault is not null then
        raise exception using errcode = '22023', message = fault;
    end if;
    made := put_message(environment_number(options ->> 'environment'), send.queue, null, 1::smallint, convert_to(written, 'UTF8'), options);
    perform wake();
    return made;
end $function$;

CREATE OR REPLACE FUNCTION millpond.send_batch(queue text, data jsonb[], options jsonb DEFAULT '{}'::jsonb)
 RETURNS SETOF text
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
declare
    target integer;
    item pg_catalog.jsonb;
    fault pg_catalog.text;
begin
    perform check_options(options, array['delay', 'environment', 'id', 'idempotency_key', 'partition', 'priority', 'source', 'subject',
                                         'time_to_live', 'type', 'visible_at']);
    if options ? 'idempotency_key' and cardinality(data) > 1 then
        raise exception using errcode = '22023', message = 'option idempotency_key goes with one message';
    end if;
    target := environment_number(options ->> 'environment');
    if data is null then
        raise exception using errcode = '22023', message = 'data is null: it has to be an array';
    end if;
    foreach item in array data loop
        fault := data_fault(item);
        if fault is not null then
            raise exception using errcode = '22023', message = fault;
        end if;
        return next put_message(target, send_batch.queue, null, 1::smallint, convert_to(coalesce(item, 'null')::text, 'UTF8'), options);
    end loop;
    perform wake();
end $function$;

CREATE OR REPLACE FUNCTION millpond.send_bytes(queue text, data bytea, options jsonb DEFAULT '{}'::jsonb)
 RETURNS text
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
declare
    id pg_catalog.text;
begin
    perform check_options(options, array['content_type', 'delay', 'environment', 'id', 'idempotency_key', 'partition', 'priority',
                                         'source', 'subject', 'time_to_live', 'type', 'visible_at']);
    id := put_message(environment_number(options ->> 'environment'), send_bytes.queue, null, 3::smallint, coalesce(data, ''),
                      '{"content_type": "application/octet-stream"}' || jsonb_strip_nulls(options));
    perform wake();
    return id;
end $function$;

CREATE OR REPLACE FUNCTION millpond.send_flow(jobs jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
declare
    target integer;
    positions pg_catalog.jsonb;
    given pg_catalog.jsonb;
    queue pg_catalog.text;
    job pg_catalog.jsonb;
    parents pg_catalog.jsonb;
    choice pg_catalog.text;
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
            perform check_job_fields(given, array['depends_on', 'on_parent_failure', 'queue', 'ref']);
            queue := job_text(given -> 'queue', 'queue', 255);
            if queue is null then
                raise exception using errcode = '22023', message = 'queue is required';
            end if;
            job := new_job(given - array['depends_on', 'on_parent_failure', 'queue', 'ref'], new_job_id());
            perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
            parents := flow_parents(given -> 'depends_on', positions);
            choice := coalesce(given ->> 'on_parent_failure', 'block');
            if choice not in ('block', 'cancel', 'run') then
                raise exception using errcode = '22023', message = format(
                    'on_parent_failure is %s: it has to be block, cancel or run', left((given -> 'on_parent_failure')::text, 100));
            elsif choice <> 'block' and parents = '[]' then
                raise exception using errcode = '22023', message = 'on_parent_failure requires depends_on';
            end if;
            flow := array_append(flow, jsonb_build_object(
                'queue', queue, 'job', job, 'parents', parents, 'ref', given ->> 'ref', 'on_parent_failure', choice));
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.send_job(queue text, data jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS uuid
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.send_jobs(queue text, jobs jsonb, options jsonb DEFAULT '{}'::jsonb)
 RETURNS SETOF uuid
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.settle(message_id text, lease_generation bigint, kind smallint, output jsonb, delay bigint, options jsonb)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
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
    if not held.allowed then
        raise exception using errcode = 'MP012', message = format('leases of %s may not be ended by SQL', held.queue),
            hint = format('Once, ahead: select %I.allow_sql_settle(%L). It takes effect when the server has taken it in.', 'millpond', held.queue);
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.settle_job(queue text, id uuid, action text, output jsonb, options jsonb)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
declare
    target integer := environment_number(options ->> 'environment');
    fence bigint := option_integer(options, 'lease_generation', 0, 9223372036854775807);
    retry_count bigint := option_integer(options, 'retry_count', 0, 2147483647);
    delay bigint := case when options ? 'delay' then job_millis(options, 'delay', 0, 3155760000) end;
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
        'jobs', jsonb_build_array(jsonb_build_object('id', id, 'generation', held.lease_generation, 'delay', delay)))));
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
            hint = format('Fetch with settled_by_sql, or run select %I.allow_sql_settle(%L) during setup.', 'millpond', queue);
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
end $function$;

CREATE OR REPLACE FUNCTION millpond.state_name(state smallint)
 RETURNS text
 LANGUAGE sql
 IMMUTABLE PARALLEL SAFE
RETURN (ARRAY['delayed'::text, 'ready'::text, 'leased'::text, 'completed'::text, 'dead'::text, 'cancelled'::text])[(state + 1)];

CREATE OR REPLACE FUNCTION millpond.touch_job(queue text, id uuid, options jsonb DEFAULT '{}'::jsonb)
 RETURNS boolean
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'millpond', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET jit TO 'off'
AS $function$
begin
    perform check_options(options, array['environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'touch', null, options);
end $function$;

CREATE OR REPLACE FUNCTION millpond.wake()
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    -- A transaction that is to be prepared may not notify.
    if current_setting('millpond.notify', true) is distinct from 'off' and exists (select from watcher w join server s on s.id = w.server
            where w.asleep and s.seen_at > clock_timestamp() - interval '10 seconds') then
        perform pg_notify('millpond_' || md5('millpond'), '');
    end if;
end $function$;

revoke all on all functions in schema millpond from public;

create view millpond.queues with (security_barrier=true) as
 SELECT e.name AS environment, q.name AS queue,
    (ARRAY['queue'::text, 'topic'::text, 'partition'::text, 'group'::text])[q.role + 1] AS role,
    millpond.at(q.created_at) AS created_at, millpond.at(q.updated_at) AS updated_at,
    millpond.at(q.paused_at) AS paused_since, q.settled_by_sql, q.spec::json AS policies,
    q.annotations::json AS annotations
   FROM millpond.queue q
     JOIN millpond.environment e ON e.number = q.environment
  WHERE q.role < 4 AND NOT q.deleted AND (q.environment = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments))))
 OFFSET 0;

create view millpond.stats with (security_barrier=true) as
 SELECT e.name AS environment, q.name AS queue, c.ready, c.delayed, c.leased, c.dead, c.completed,
    c.cancelled, c.waiting_bytes, c.leased_bytes, c.dead_bytes, c.finished_bytes, c.total_sent,
    c.total_delivered, c.total_undone, c.total_acked, c.total_dead, c.total_expired,
    millpond.at(NULLIF(c.consumer_seen_at, 0)) AS consumer_seen_at
   FROM millpond.queue q
     JOIN millpond.environment e ON e.number = q.environment
     CROSS JOIN LATERAL ( SELECT n.environment, n.queue, n.ready, n.delayed, n.leased, n.dead,
            n.completed, n.cancelled, n.waiting_bytes, n.leased_bytes, n.dead_bytes,
            n.finished_bytes, n.total_sent, n.total_delivered, n.total_undone, n.total_acked,
            n.total_dead, n.total_expired, n.consumer_seen_at, n."position", n.written
           FROM millpond.counters n
          WHERE n.environment = q.environment AND n.queue = q.number
          ORDER BY n.written DESC
         LIMIT 1) c
  WHERE q.role < 4 AND NOT q.deleted AND (q.environment = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments))))
 OFFSET 0;

create view millpond.allowed_deliveries with (security_barrier=true) as
 SELECT d.environment, d.sequence, d.queue, d.state, d.priority_descending, d.retried, d.order_at,
    d.due_at, d.leased_at, d.lease_generation, d.delivery_count, d.failure_count, d.lost_lease_count,
    d.expires_at, d.nonce, d.sent_at, d.entered, d.dead_at, d.dead_reason, d.dead_queue,
    d.size_bytes, d.chunks, d.message, d.hold, e.name AS environment_name,
    COALESCE(g.name, q.name, d.dead_queue) AS queue_name
   FROM millpond.delivery d
     JOIN millpond.environment e ON e.number = d.environment
     LEFT JOIN millpond.queue q ON q.environment = d.environment AND q.number = d.queue
     LEFT JOIN millpond.queue g ON q.role = 4 AND g.environment = d.environment AND g.number = q.parent
  WHERE (d.environment = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments)))) AND (q.deleted OR (d.state = ANY (ARRAY[0, 1])) AND d.entered <= q.purged_through OR d.state = 4 AND d.entered <= q.dead_purged_through) IS NOT TRUE
 OFFSET 0;

create view millpond.deliveries with (security_barrier=true) as
 SELECT d.environment_name AS environment, d.queue_name AS queue,
    millpond.message_id(d.sent_at, COALESCE(d.message, d.sequence), d.nonce) AS message_id,
    d.sequence AS delivery, millpond.state_name(d.state) AS state,
    - d.priority_descending AS priority, millpond.at(d.sent_at) AS sent_at,
        CASE
            WHEN d.state = 0 THEN millpond.at(d.due_at)
            ELSE NULL::timestamp with time zone
        END AS visible_at,
        CASE
            WHEN d.state = 2 THEN millpond.at(d.due_at)
            ELSE NULL::timestamp with time zone
        END AS lease_until,
        CASE
            WHEN d.state = ANY (ARRAY[3, 4, 5]) THEN millpond.at(d.due_at)
            ELSE NULL::timestamp with time zone
        END AS finished_at,
    millpond.at(d.expires_at) AS expires_at, d.lease_generation, d.delivery_count, d.failure_count,
    d.lost_lease_count, d.size_bytes, millpond.at(d.dead_at) AS dead_at, d.dead_queue,
    (ARRAY['attempts_spent'::text, 'leases_lost'::text, 'cancelled'::text, 'deduplicated'::text, 'queue_deleted'::text, 'refused'::text])[d.dead_reason + 1] AS reason
   FROM millpond.allowed_deliveries d;

create view millpond.messages with (security_barrier=true) as
 SELECT v.environment, v.queue, v.message_id, v.state, v.priority, v.sent_at, v.visible_at,
    v.lease_until, v.finished_at, v.expires_at, v.delivery_count, v.failure_count, v.reason,
    COALESCE(NULLIF(m.attributes, ''::text), ('{"id":"'::text || m.job_id) || '","source":"job","type":"job","datacontenttype":"application/json"}'::text)::json AS attributes,
    (ARRAY['none'::text, 'json'::text, 'text'::text, 'binary'::text])[m.data_kind + 1] AS data_kind,
    m.data_bytes,
        CASE
            WHEN m.chunks = 0 THEN millpond.data_text(m.data_kind, m.data)
            ELSE NULL::text
        END AS data,
        CASE
            WHEN m.chunks = 0 THEN m.data
            ELSE NULL::bytea
        END AS data_bytes_raw
   FROM millpond.deliveries v
     CROSS JOIN LATERAL ( SELECT t.environment, t.sequence, t.attributes, t.data_kind, t.data_bytes,
            t.chunks, t.data, t.checksum, t.job_id, t.job_queue, t.job_order
           FROM millpond.message t
          WHERE t.environment = (( SELECT e.number
                   FROM millpond.environment e
                  WHERE e.name = v.environment)) AND t.sequence = v.delivery
         OFFSET 0) m;

create view millpond.dead_letters with (security_barrier=true) as
 SELECT messages.environment, messages.queue, messages.message_id, messages.state, messages.priority,
    messages.sent_at, messages.visible_at, messages.lease_until, messages.finished_at,
    messages.expires_at, messages.delivery_count, messages.failure_count, messages.reason,
    messages.attributes, messages.data_kind, messages.data_bytes, messages.data,
    messages.data_bytes_raw
   FROM millpond.messages
  WHERE messages.state = 'dead'::text;

create view millpond.refused with (security_barrier=true) as
 SELECT e.name AS environment, d.dead_queue AS queue,
    millpond.message_id(d.sent_at, d.sequence, d.nonce) AS message_id,
    (ARRAY['attempts_spent'::text, 'leases_lost'::text, 'cancelled'::text, 'deduplicated'::text, 'queue_deleted'::text, 'refused'::text])[d.dead_reason + 1] AS reason,
    millpond.at(d.sent_at) AS sent_at, millpond.at(d.due_at) AS refused_at,
    millpond.at(d.expires_at) AS kept_until, m.attributes::json ->> 'source'::text AS source,
    m.attributes::json AS attributes,
        CASE
            WHEN m.chunks = 0 THEN millpond.data_text(m.data_kind, m.data)
            ELSE NULL::text
        END AS data
   FROM millpond.delivery d
     JOIN millpond.environment e ON e.number = d.environment
     JOIN millpond.message m ON m.environment = d.environment AND m.sequence = d.sequence
  WHERE d.queue = '4294967295'::bigint AND d.state = 5 AND (d.environment = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments))))
 OFFSET 0;

create view millpond.allowed_queues with (security_barrier=true) as
 SELECT q.environment, q.number, q.name, q.uid, q.generation, q.revision, q.created_at, q.updated_at,
    q.annotations, q.spec, q.paused_at, q.purged_through, q.deleted, q.sweep_owed,
    q.dead_purged_through, q.role, q.parent, q.log, q.start, q.settled_by_sql,
    e.name AS environment_name
   FROM millpond.queue q
     JOIN millpond.environment e ON e.number = q.environment
  WHERE q.role < 4 AND NOT q.deleted AND (q.environment = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments))))
 OFFSET 0;

create view millpond.job_queues with (security_barrier=true) as
 SELECT q.environment_name AS environment, q.name AS queue, millpond.queue_uid(q.uid) AS uid,
    j.stored ->> 'policy'::text AS policy, millpond.at(q.created_at) AS created_at,
    millpond.at(q.updated_at) AS updated_at, millpond.at(q.paused_at) AS paused_since,
    q.settled_by_sql, (j.stored #>> '{settings,retry_limit}'::text[])::integer AS retry_limit,
    millpond.duration((j.stored #>> '{settings,retry_delay}'::text[])::bigint) AS retry_delay,
    (j.stored #>> '{settings,retry_backoff}'::text[])::boolean AS retry_backoff,
    millpond.duration((j.stored #>> '{settings,retry_delay_max}'::text[])::bigint) AS retry_delay_max,
    millpond.duration((j.stored #>> '{settings,expire_in}'::text[])::bigint) AS expire_in,
    millpond.duration((j.stored #>> '{settings,heartbeat}'::text[])::bigint) AS heartbeat,
    millpond.duration((j.stored #>> '{settings,retention}'::text[])::bigint) AS retention,
    millpond.duration((j.stored #>> '{settings,delete_after}'::text[])::bigint) AS delete_after,
    j.stored #>> '{settings,dead_letter}'::text[] AS dead_letter,
    (j.stored ->> 'warning_size'::text)::numeric AS warning_size,
    j.stored -> 'annotations'::text AS annotations,
    ARRAY( SELECT jsonb_array_elements_text(j.stored -> 'events'::text) AS jsonb_array_elements_text) AS events,
    c.ready + c.delayed AS queued_count, c.delayed - b.blocked AS deferred_count,
    b.blocked AS blocked_count, c.ready AS ready_count, c.leased AS active_count,
    c.completed AS completed_count, c.cancelled AS cancelled_count, c.dead AS failed_count,
    c.ready + c.delayed + c.leased + c.completed + c.cancelled + c.dead AS total_count,
    (j.stored #>> '{settings,retry_factor_permille}'::text[])::integer AS retry_factor_permille,
    j.stored #>> '{settings,on_complete}'::text[] AS on_complete,
    COALESCE((j.stored #>> '{settings,rerun_lost}'::text[])::boolean, false) AS rerun_lost,
    (q.spec::jsonb ->> 'concurrency_max'::text)::integer AS concurrency_max,
    (j.stored #>> '{rate_limit,max}'::text[])::integer AS rate_limit_max,
    millpond.duration((j.stored #>> '{rate_limit,per}'::text[])::bigint) AS rate_limit_per,
    (j.stored #>> '{group_rate_limit,max}'::text[])::integer AS group_rate_limit_max,
    millpond.duration((j.stored #>> '{group_rate_limit,per}'::text[])::bigint) AS group_rate_limit_per,
    millpond.at((j.stored ->> 'held_until'::text)::bigint) AS held_until
   FROM millpond.allowed_queues q
     CROSS JOIN LATERAL ( SELECT millpond.record_json(r.value) -> 'job_queue'::text AS stored
           FROM millpond.record r
          WHERE r.environment = q.environment AND r.key = ('job_queue/'::text || lpad(to_hex(q.number), 8, '0'::text))
         OFFSET 0) j
     CROSS JOIN LATERAL ( SELECT n.environment, n.queue, n.ready, n.delayed, n.leased, n.dead,
            n.completed, n.cancelled, n.waiting_bytes, n.leased_bytes, n.dead_bytes,
            n.finished_bytes, n.total_sent, n.total_delivered, n.total_undone, n.total_acked,
            n.total_dead, n.total_expired, n.consumer_seen_at, n."position", n.written
           FROM millpond.counters n
          WHERE n.environment = q.environment AND n.queue = q.number
          ORDER BY n.written DESC
         LIMIT 1) c
     CROSS JOIN LATERAL ( SELECT COALESCE(( SELECT (r.value::jsonb #>> '{job,1,count}'::text[])::bigint AS int8
                   FROM millpond.record r
                  WHERE r.environment = q.environment AND r.key = millpond.job_key(q.number, 'blocked'::text, ''::text)), 0::bigint) AS blocked
         OFFSET 0) b
 OFFSET 0;

create view millpond.jobs with (security_barrier=true) as
 SELECT q.environment_name AS environment, q.name AS queue, i.id, j.message_id, j.state, j.priority,
    j.data, j.output, j.singleton_key, j.throttled_at, j.group_id, j.group_tier, j.retry_count,
    j.retry_limit, j.retry_delay, j.retry_backoff, j.retry_delay_max, j.expire_in, j.heartbeat,
    j.retention, j.delete_after, j.dead_letter, j.created_at, j.start_at, j.keep_until, j.started_at,
    j.finished_at, j.lease_until, j.lease_generation, j.pending_dependencies, j.blocking,
    j.source_queue, j.source_id, j.root_id, j.retry_factor_permille, j.on_complete, j.rerun_lost,
    j.dedup_key, j.dedup_until, j.progress, j.flow_id, j.ref, j.on_parent_failure, j.trace_context
   FROM millpond.allowed_queues q
     CROSS JOIN LATERAL ( SELECT m.job_id AS id, m.sequence
           FROM millpond.message m
          WHERE m.environment = q.environment AND m.job_queue = q.number AND m.job_id IS NOT NULL AND m.job_queue >= q.number AND m.job_queue <= q.number
         OFFSET 0) i
     CROSS JOIN LATERAL ( SELECT millpond.message_id(d.sent_at, d.sequence, d.nonce) AS message_id,
                CASE
                    WHEN d.state >= 2 THEN (ARRAY['active'::text, 'completed'::text, 'failed'::text, 'cancelled'::text])[d.state - 1]
                    WHEN (r.stored -> 'retrying'::text) = 'true'::jsonb THEN 'retry'::text
                    ELSE 'created'::text
                END AS state,
            (- d.priority_descending)::integer AS priority,
            ( SELECT
                        CASE m.data_kind
                            WHEN 1 THEN t.data::json
                            WHEN 2 THEN to_json(t.data)
                            ELSE NULL::json
                        END AS "case"
                   FROM millpond.message m
                     CROSS JOIN LATERAL ( SELECT millpond.data_text(m.data_kind,
                                CASE
                                    WHEN m.chunks = 0 THEN m.data
                                    ELSE ( SELECT string_agg(c.data, '\x'::bytea ORDER BY c.number) AS string_agg
                                       FROM millpond.chunk c
                                      WHERE c.environment = m.environment AND c.sequence = m.sequence)
                                END) AS data
                         OFFSET 0) t
                  WHERE m.environment = q.environment AND m.sequence = d.sequence) AS data,
            ( SELECT millpond.embedded_json(millpond.record_json(o.value) #>> '{job,1,text}'::text[]) AS embedded_json
                   FROM millpond.record o
                  WHERE r.stored ? 'output_bytes'::text AND o.environment = q.environment AND o.key = millpond.job_key(q.number, 'output'::text, lpad(to_hex(d.entered), 12, '0'::text))) AS output,
            r.stored ->> 'key'::text AS singleton_key,
            millpond.at((r.stored ->> 'throttled_at'::text)::bigint) AS throttled_at,
            r.stored #>> '{group,id}'::text[] AS group_id,
            r.stored #>> '{group,tier}'::text[] AS group_tier,
            GREATEST(d.delivery_count - 1, 0::bigint)::integer AS retry_count,
            (r.settings ->> 'retry_limit'::text)::integer AS retry_limit,
            millpond.duration((r.settings ->> 'retry_delay'::text)::bigint) AS retry_delay,
            (r.settings ->> 'retry_backoff'::text)::boolean AS retry_backoff,
            millpond.duration((r.settings ->> 'retry_delay_max'::text)::bigint) AS retry_delay_max,
            millpond.duration((r.settings ->> 'expire_in'::text)::bigint) AS expire_in,
            millpond.duration((r.settings ->> 'heartbeat'::text)::bigint) AS heartbeat,
            millpond.duration((r.settings ->> 'retention'::text)::bigint) AS retention,
            millpond.duration((r.settings ->> 'delete_after'::text)::bigint) AS delete_after,
            r.settings ->> 'dead_letter'::text AS dead_letter, millpond.at(d.sent_at) AS created_at,
            millpond.at(d.start_at) AS start_at, millpond.at(d.keep_until) AS keep_until,
                CASE
                    WHEN d.delivery_count > 0 THEN millpond.at(d.leased_at)
                    ELSE NULL::timestamp with time zone
                END AS started_at,
                CASE
                    WHEN d.state >= 3 THEN millpond.at(d.due_at)
                    ELSE NULL::timestamp with time zone
                END AS finished_at,
                CASE
                    WHEN d.state = 2 THEN millpond.at(d.due_at)
                    ELSE NULL::timestamp with time zone
                END AS lease_until,
                CASE
                    WHEN d.state = 2 THEN d.lease_generation
                    ELSE NULL::bigint
                END AS lease_generation,
            COALESCE((r.stored ->> 'pending_parents'::text)::integer, 0) AS pending_dependencies,
            COALESCE((r.stored ->> 'blocking'::text)::boolean, false) AS blocking,
            r.stored #>> '{source,queue}'::text[] AS source_queue,
            (r.stored #>> '{source,id}'::text[])::uuid AS source_id,
            (r.stored ->> 'root'::text)::uuid AS root_id,
            (r.settings ->> 'retry_factor_permille'::text)::integer AS retry_factor_permille,
            r.settings ->> 'on_complete'::text AS on_complete,
            COALESCE((r.settings ->> 'rerun_lost'::text)::boolean, false) AS rerun_lost,
            r.stored #>> '{dedup,key}'::text[] AS dedup_key,
            millpond.at((r.stored #>> '{dedup,until}'::text[])::bigint) AS dedup_until,
            ( SELECT millpond.embedded_json(millpond.record_json(o.value) #>> '{job,1,report,progress}'::text[]) AS embedded_json
                   FROM millpond.record o
                  WHERE r.stored ? 'report_bytes'::text AND o.environment = q.environment AND o.key = millpond.job_key(q.number, 'report'::text, lpad(to_hex(d.entered), 12, '0'::text))) AS progress,
            (r.stored #>> '{flow,id}'::text[])::uuid AS flow_id,
            r.stored #>> '{flow,ref}'::text[] AS ref,
                CASE
                    WHEN r.stored ? 'flow'::text THEN COALESCE(r.stored #>> '{flow,on_parent_failure}'::text[], 'block'::text)
                    ELSE NULL::text
                END AS on_parent_failure,
            (r.stored ->> 'trace_context'::text)::jsonb AS trace_context
           FROM ( SELECT t.environment, t.sequence, t.queue, t.state, t.priority_descending,
                    t.retried, t.order_at, t.due_at, t.leased_at, t.lease_generation,
                    t.delivery_count, t.failure_count, t.lost_lease_count, t.expires_at, t.nonce,
                    t.sent_at, t.entered, t.dead_at, t.dead_reason, t.dead_queue, t.size_bytes,
                    t.chunks, t.message, t.hold, t.listed, t.job_id, t.job, t.start_at, t.keep_until
                   FROM millpond.delivery t
                  WHERE t.environment = q.environment AND t.sequence = i.sequence
                 OFFSET 0) d
             CROSS JOIN LATERAL ( SELECT t.stored,
                    '{"expire_in": 900000, "retention": 1209600000, "retry_delay": 0, "retry_limit": 2, "delete_after": 604800000, "retry_backoff": false}'::jsonb || COALESCE(t.stored -> 'settings'::text, '{}'::jsonb) AS settings
                   FROM ( SELECT millpond.record_json(d.job) AS stored
                         OFFSET 0) t
                 OFFSET 0) r
         OFFSET 0) j;

create view millpond.job_schedules with (security_barrier=true) as
 SELECT e.name AS environment, s.stored ->> 'queue'::text AS queue,
    s.stored #>> '{spec,key}'::text[] AS key, s.stored #>> '{spec,expression}'::text[] AS expression,
    s.stored #>> '{spec,time_zone}'::text[] AS time_zone,
        CASE
            WHEN (s.stored #> '{spec,catch_up}'::text[]) = 'true'::jsonb THEN 'once'::text
            ELSE 'skip'::text
        END AS missed,
    millpond.duration((s.stored #>> '{spec,min_interval}'::text[])::bigint) AS min_interval,
    millpond.embedded_json(s.stored #>> '{spec,job,data}'::text[]) AS data,
    s.stored #> '{spec,annotations}'::text[] AS annotations,
    millpond.at((s.stored ->> 'created_at'::text)::bigint) AS created_at,
    millpond.at((s.stored ->> 'updated_at'::text)::bigint) AS updated_at,
    millpond.at((s.stored ->> 'next_at'::text)::bigint) AS next_at,
    millpond.at((s.stored ->> 'last_at'::text)::bigint) AS last_at,
    (s.stored ->> 'last_job'::text)::uuid AS last_job_id,
    millpond.at((s.stored ->> 'paused_at'::text)::bigint) AS paused_since
   FROM millpond.environment e
     CROSS JOIN LATERAL ( SELECT millpond.record_json(r.value) -> 'schedule'::text AS stored
           FROM millpond.record r
          WHERE r.environment = e.number AND r.key >= 'schedule/'::text AND r.key < 'schedule0'::text
         OFFSET 0) s
  WHERE e.number = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments)))
 OFFSET 0;

create view millpond.queue_statistics with (security_barrier=true) as
 SELECT q.environment_name AS environment, q.name AS queue, s.sampled_at, s.queued_count,
    s.deferred_count, s.ready_count, s.active_count, s.failed_count, s.total_count,
    s.ready_oldest_seconds, s.backlog_warning, s.created_delta, s.completed_delta, s.failed_delta,
    s.delta_seconds, s.wait_bins, s.run_bins
   FROM millpond.allowed_queues q
     CROSS JOIN LATERAL ( SELECT millpond.at((r.stored ->> 'at'::text)::bigint) AS sampled_at,
            (r.stored #>> '{gauges,queued}'::text[])::bigint AS queued_count,
            (r.stored #>> '{gauges,deferred}'::text[])::bigint AS deferred_count,
            (r.stored #>> '{gauges,ready}'::text[])::bigint AS ready_count,
            (r.stored #>> '{gauges,active}'::text[])::bigint AS active_count,
            (r.stored #>> '{gauges,failed}'::text[])::bigint AS failed_count,
            (r.stored #>> '{gauges,total}'::text[])::bigint AS total_count,
            ((r.stored ->> 'ready_oldest'::text)::double precision) / 1000::double precision AS ready_oldest_seconds,
            (r.stored ->> 'backlog_warning'::text)::boolean AS backlog_warning,
            (r.stored #>> '{deltas,created}'::text[])::bigint AS created_delta,
            (r.stored #>> '{deltas,completed}'::text[])::bigint AS completed_delta,
            (r.stored #>> '{deltas,failed}'::text[])::bigint AS failed_delta,
            ((r.stored ->> 'interval'::text)::double precision) / 1000::double precision AS delta_seconds,
            ARRAY( SELECT NULLIF(((r.stored -> 'wait'::text) ->> bin.bin)::integer, 0) AS "nullif"
                   FROM generate_series(0, 47) bin(bin)) AS wait_bins,
            ARRAY( SELECT NULLIF(((r.stored -> 'run'::text) ->> bin.bin)::integer, 0) AS "nullif"
                   FROM generate_series(0, 47) bin(bin)) AS run_bins
           FROM ( SELECT t.value::jsonb #> '{job,1,sample}'::text[] AS stored
                   FROM millpond.record t
                  WHERE t.environment = q.environment AND t.key > millpond.job_key(q.number, 'sample'::text, ''::text) AND t.key < millpond.job_key(q.number, 'sample'::text, 'g'::text)
                 OFFSET 0) r
          WHERE millpond.at((r.stored ->> 'at'::text)::bigint) >= (statement_timestamp() - COALESCE(( SELECT millpond.duration((t.value::jsonb ->> 'sample_retention'::text)::bigint) AS duration
                   FROM millpond.record t
                  WHERE t.environment = q.environment AND t.key = 'sample_retention'::text), '168:00:00'::interval))
         OFFSET 0) s;

create view millpond.batches with (security_barrier=true) as
 SELECT q.environment_name AS environment, q.name AS queue, b.batch, b.version, b.started_at,
    b.ended_at, b.outcome, b.reason, b.delivered, b.acked, b.retried, b.dead
   FROM millpond.allowed_queues q
     CROSS JOIN LATERAL ( SELECT (r.stored ->> 'number'::text)::bigint AS batch,
            (r.stored ->> 'version'::text)::bigint AS version,
            millpond.at((r.stored ->> 'started_at'::text)::bigint) AS started_at,
            millpond.at((r.stored ->> 'ended_at'::text)::bigint) AS ended_at,
            r.stored ->> 'outcome'::text AS outcome, r.stored ->> 'reason'::text AS reason,
            (r.stored ->> 'delivered'::text)::integer AS delivered,
            (r.stored ->> 'acked'::text)::integer AS acked,
            (r.stored ->> 'retried'::text)::integer AS retried,
            (r.stored ->> 'dead'::text)::integer AS dead
           FROM ( SELECT millpond.record_json(t.value) -> 'batch'::text AS stored
                   FROM millpond.record t
                  WHERE t.environment = q.environment AND t.key >= (('batch/'::text || lpad(to_hex(q.number), 8, '0'::text)) || '/'::text) AND t.key < (('batch/'::text || lpad(to_hex(q.number), 8, '0'::text)) || '0'::text)
                 OFFSET 0) r
         OFFSET 0) b;

create view millpond.environments with (security_barrier=true) as
 SELECT e.name AS environment
   FROM millpond.environment e
  WHERE e.number = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments)))
 OFFSET 0;

create view millpond.allowed_pg_boss_queues with (security_barrier=true) as
 SELECT q.environment, q.environment_name, q.number, q.name AS queue,
    replace(q.name, '~'::text, '/'::text) COLLATE "default" AS name, q.created_at, q.updated_at,
    q.paused_at, j.stored, j.stored ->> 'policy'::text AS policy
   FROM millpond.allowed_queues q
     CROSS JOIN LATERAL ( SELECT millpond.record_json(r.value) -> 'job_queue'::text AS stored
           FROM millpond.record r
          WHERE r.environment = q.environment AND r.key = ('job_queue/'::text || lpad(to_hex(q.number), 8, '0'::text))
         OFFSET 0) j
  WHERE NOT starts_with(q.name, '__millpond__'::text)
 OFFSET 0;

create view millpond.allowed_job_edits as
 SELECT i.environment, i.queue, i.key AS id,
    max(i.id) FILTER (WHERE c.action = '"delete"'::jsonb) AS deleted,
    max(ARRAY[i.id, i.sent_at]) FILTER (WHERE c.action = '"cancel"'::jsonb) AS cancelled,
    max(ARRAY[i.id, c.priority]) FILTER (WHERE c.priority IS NOT NULL) AS priority,
    max(ARRAY[i.id, c.start_at]) FILTER (WHERE c.start_at IS NOT NULL) AS start_at
   FROM millpond.intake i
     CROSS JOIN LATERAL ( SELECT a.action,
            (a.action #>> '{update,priority}'::text[])::bigint AS priority,
            (a.action #>> '{update,start_at}'::text[])::bigint AS start_at
           FROM ( SELECT jsonb_path_query_first(convert_from(i.data, 'UTF8'::name)::jsonb, '$.*[1]."action"'::jsonpath) AS action
                 OFFSET 0) a) c
  WHERE array_position(ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments), i.environment) IS NOT NULL AND (i.kind = ANY (ARRAY[6, 7])) AND i.key IS NOT NULL
  GROUP BY i.environment, i.key, i.queue;

create view millpond.allowed_edited_ids as
 SELECT jsonb_object_agg(i.key, true) AS ids
   FROM millpond.intake i
  WHERE (i.environment = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments)))) AND (i.kind = ANY (ARRAY[6, 7])) AND i.key IS NOT NULL;

create view millpond.pg_boss_queue with (security_barrier=true) as
 SELECT DISTINCT ON (q.environment, q.number) q.environment_name AS environment, q.name, q.policy,
    (q.stored #>> '{settings,retry_limit}'::text[])::integer AS retry_limit,
    millpond.pg_boss_seconds(q.stored #>> '{settings,retry_delay}'::text[]) AS retry_delay,
    (q.stored #>> '{settings,retry_backoff}'::text[])::boolean AS retry_backoff,
    millpond.pg_boss_seconds(q.stored #>> '{settings,retry_delay_max}'::text[]) AS retry_delay_max,
    millpond.pg_boss_seconds(q.stored #>> '{settings,expire_in}'::text[]) AS expire_seconds,
    millpond.pg_boss_seconds(q.stored #>> '{settings,retention}'::text[]) AS retention_seconds,
    millpond.pg_boss_seconds(q.stored #>> '{settings,delete_after}'::text[]) AS deletion_seconds,
    replace(q.stored #>> '{settings,dead_letter}'::text[], '~'::text, '/'::text) AS dead_letter,
    COALESCE((q.stored #>> '{annotations,pg-boss-partition}'::text[]) = 'true'::text, false) AS partition,
    'job'::text AS table_name, (c.delayed - b.blocked)::integer AS deferred_count,
    b.blocked::integer AS blocked_count, (c.ready + c.delayed)::integer AS queued_count,
    c.ready::integer AS ready_count,
    LEAST((q.stored ->> 'warning_size'::text)::numeric, 2147483647::numeric)::integer AS warning_queued,
    c.leased::integer AS active_count, c.dead::integer AS failed_count,
    (c.ready + c.delayed + c.leased + c.completed + c.cancelled + c.dead)::integer AS total_count,
    NULL::integer AS retained_count, NULL::timestamp with time zone AS retained_on,
    COALESCE((s.sample #>> '{deltas,created}'::text[])::integer, 0) AS created_delta,
    COALESCE((s.sample #>> '{deltas,completed}'::text[])::integer, 0) AS completed_delta,
    COALESCE((s.sample #>> '{deltas,failed}'::text[])::integer, 0) AS failed_delta,
    millpond.at((s.sample ->> 'at'::text)::bigint) AS delta_on,
    millpond.pg_boss_seconds(s.sample ->> 'interval'::text) AS delta_seconds,
        CASE
            WHEN s.sample IS NOT NULL THEN ARRAY( SELECT NULLIF(((s.sample -> 'wait'::text) ->> bin.bin)::integer, 0) AS "nullif"
               FROM generate_series(0, 47) bin(bin))
            ELSE NULL::integer[]
        END AS wait_bins,
        CASE
            WHEN s.sample IS NOT NULL THEN ARRAY( SELECT NULLIF(((s.sample -> 'run'::text) ->> bin.bin)::integer, 0) AS "nullif"
               FROM generate_series(0, 47) bin(bin))
            ELSE NULL::integer[]
        END AS run_bins,
    millpond.pg_boss_seconds(s.sample ->> 'ready_oldest'::text) AS ready_oldest_seconds,
    '{}'::integer[] AS ready_history,
    millpond.pg_boss_seconds(q.stored #>> '{settings,heartbeat}'::text[]) AS heartbeat_seconds,
    COALESCE((q.stored #>> '{annotations,pg-boss-notify}'::text[]) = 'true'::text, false) AS notify,
    millpond.at(q.paused_at) AS paused_on,
    ( SELECT array_agg(substr(r.key, length(millpond.job_key(q.number, 'unique'::text, 'active/'::text)) + 1) COLLATE "default" ORDER BY r.key) AS array_agg
           FROM millpond.record r
          WHERE r.environment = q.environment AND r.key >= millpond.job_key(q.number, 'unique'::text, 'active/'::text) AND r.key < millpond.job_key(q.number, 'unique'::text, 'active0'::text)) AS singletons_active,
    NULL::timestamp with time zone AS monitor_claim_on, statement_timestamp() AS monitor_on,
    NULL::timestamp with time zone AS maintain_on, millpond.at(q.created_at) AS created_on,
    millpond.at(q.updated_at) AS updated_on
   FROM millpond.allowed_pg_boss_queues q
     CROSS JOIN LATERAL ( SELECT n.environment, n.queue, n.ready, n.delayed, n.leased, n.dead,
            n.completed, n.cancelled, n.waiting_bytes, n.leased_bytes, n.dead_bytes,
            n.finished_bytes, n.total_sent, n.total_delivered, n.total_undone, n.total_acked,
            n.total_dead, n.total_expired, n.consumer_seen_at, n."position", n.written
           FROM millpond.counters n
          WHERE n.environment = q.environment AND n.queue = q.number
          ORDER BY n.written DESC
         LIMIT 1) c
     CROSS JOIN LATERAL ( SELECT COALESCE(( SELECT (r.value::jsonb #>> '{job,1,count}'::text[])::bigint AS int8
                   FROM millpond.record r
                  WHERE r.environment = q.environment AND r.key = millpond.job_key(q.number, 'blocked'::text, ''::text)), 0::bigint) AS blocked
         OFFSET 0) b
     CROSS JOIN LATERAL ( SELECT ( SELECT r.value::jsonb #> '{job,1,sample}'::text[]
                   FROM millpond.record r
                  WHERE r.environment = q.environment AND r.key > millpond.job_key(q.number, 'sample'::text, ''::text) AND r.key < millpond.job_key(q.number, 'sample'::text, 'g'::text)
                  ORDER BY r.key
                 LIMIT 1) AS sample
         OFFSET 0) s
 OFFSET 0;

create view millpond.pg_boss_schedule with (security_barrier=true) as
 SELECT DISTINCT ON (e.number, s.key) e.name AS environment,
    replace(s.stored ->> 'queue'::text, '~'::text, '/'::text) AS name,
    s.stored #>> '{spec,key}'::text[] AS key,
        CASE
            WHEN (s.stored #>> '{spec,expression}'::text[]) ~* 'FREQ='::text THEN 'rrule'::text
            ELSE 'cron'::text
        END AS kind,
    s.stored #>> '{spec,expression}'::text[] AS cron,
    s.stored #>> '{spec,time_zone}'::text[] AS timezone,
    millpond.payload_jsonb(millpond.embedded_json(s.stored #>> '{spec,job,data}'::text[])::text) AS data,
    COALESCE(millpond.payload_jsonb(millpond.embedded_json(s.stored #>> '{spec,annotations,pg-boss-options}'::text[])::text), '{}'::jsonb) AS options,
    millpond.at((s.stored ->> 'created_at'::text)::bigint) AS created_on,
    millpond.at((s.stored ->> 'updated_at'::text)::bigint) AS updated_on,
    (s.stored ->> 'last_job'::text)::uuid AS last_job_id,
    millpond.at(GREATEST((s.stored ->> 'created_at'::text)::bigint, (s.stored ->> 'last_at'::text)::bigint, (s.stored #>> '{skipped,last_at}'::text[])::bigint)) AS sent_on
   FROM millpond.environment e
     CROSS JOIN LATERAL ( SELECT r.key, millpond.record_json(r.value) -> 'schedule'::text AS stored
           FROM millpond.record r
          WHERE r.environment = e.number AND r.key >= 'schedule/'::text AND r.key < 'schedule0'::text
         OFFSET 0) s
  WHERE e.number = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments)))
 OFFSET 0;

create view millpond.allowed_pg_boss_ids with (security_barrier=true) as
 SELECT q.environment, q.environment_name, q.number, q.queue, q.name, q.policy, i.id, i.delivery
   FROM millpond.allowed_pg_boss_queues q
     CROSS JOIN LATERAL ( SELECT m.job_id AS id, m.sequence AS delivery
           FROM millpond.message m
          WHERE m.environment = q.environment AND m.job_queue = q.number AND m.job_id IS NOT NULL AND m.job_queue >= q.number AND m.job_queue <= q.number
          ORDER BY m.environment) i;

create view millpond.pg_boss_job as
 SELECT i.environment_name AS environment, i.id, i.name, d.priority,
    ( SELECT
                CASE m.data_kind
                    WHEN 1 THEN millpond.payload_jsonb(t.data)
                    WHEN 2 THEN to_jsonb(t.data)
                    ELSE NULL::jsonb
                END AS "case"
           FROM millpond.message m
             CROSS JOIN LATERAL ( SELECT millpond.data_text(m.data_kind,
                        CASE
                            WHEN m.chunks = 0 THEN m.data
                            ELSE ( SELECT string_agg(c.data, '\x'::bytea ORDER BY c.number) AS string_agg
                               FROM millpond.chunk c
                              WHERE c.environment = m.environment AND c.sequence = m.sequence)
                        END) AS data
                 OFFSET 0) t
          WHERE m.environment = i.environment AND m.sequence = i.delivery) AS data,
    d.state, r.retry_limit, d.retry_count, r.retry_delay, r.retry_backoff, r.retry_delay_max,
    r.expire_seconds, r.deletion_seconds, k.singleton_key, r.singleton_on, r.group_id, r.group_tier,
    COALESCE(millpond.at(n.start_at[2]), r.start_after) AS start_after, d.created_on, d.started_on,
    d.completed_on,
    COALESCE(millpond.at(n.start_at[2]) + (r.keep_until - r.start_after), r.keep_until) AS keep_until,
    ( SELECT millpond.payload_jsonb(millpond.embedded_json(millpond.record_json(o.value) #>> '{job,1,text}'::text[])::text) AS payload_jsonb
           FROM millpond.record o
          WHERE strpos(e.job, '"output_bytes":'::text) > 0 AND o.environment = i.environment AND o.key = millpond.job_key(i.number, 'output'::text, e.place)) AS output,
    r.dead_letter, i.policy,
        CASE
            WHEN d.started_on IS NOT NULL AND (d.state <> ALL (ARRAY['created'::text, 'retry'::text])) THEN GREATEST(d.started_on, r.heartbeat_at)
            ELSE NULL::timestamp with time zone
        END AS heartbeat_on,
    r.heartbeat_seconds, r.pending_dependencies > 0 AS blocked, r.blocking, r.pending_dependencies,
    r.source_name, r.source_id, r.source_created_on, r.source_retry_count,
    ( SELECT millpond.payload_jsonb(millpond.embedded_json(millpond.record_json(o.value) #>> '{job,1,text}'::text[])::text) AS payload_jsonb
           FROM millpond.record o
          WHERE r.source_id IS NOT NULL AND o.environment = i.environment AND o.key = millpond.job_key(i.number, 'source'::text, e.place)) AS source_output,
    r.source_root_id, r.trace_context, NULL::boolean AS upsert_by_key
   FROM millpond.allowed_pg_boss_ids i
     LEFT JOIN LATERAL ( SELECT t.environment, t.queue, t.id, t.deleted, t.cancelled, t.priority,
            t.start_at
           FROM millpond.allowed_job_edits t
          WHERE (( SELECT allowed_edited_ids.ids
                   FROM millpond.allowed_edited_ids)) ? i.id::text AND t.environment = i.environment AND t.queue = i.queue AND t.id >= i.id::text AND t.id <= i.id::text
         OFFSET 0) n ON true
     CROSS JOIN LATERAL ( SELECT t.environment, t.sequence, t.queue, t.state, t.priority_descending,
            t.retried, t.order_at, t.due_at, t.leased_at, t.lease_generation, t.delivery_count,
            t.failure_count, t.lost_lease_count, t.expires_at, t.nonce, t.sent_at, t.entered,
            t.dead_at, t.dead_reason, t.dead_queue, t.size_bytes, t.chunks, t.message, t.hold,
            t.listed, t.job_id, t.job, t.start_at, t.keep_until,
            lpad(to_hex(t.entered), 12, '0'::text) AS place
           FROM millpond.delivery t
          WHERE t.environment = i.environment AND t.sequence = i.delivery
         OFFSET 0) e
     CROSS JOIN LATERAL ( SELECT
                CASE
                    WHEN strpos(e.job, '"key":'::text) > 0 THEN millpond.record_json(e.job) ->> 'key'::text
                    ELSE NULL::text
                END AS singleton_key
         OFFSET 0) k
     CROSS JOIN LATERAL ( SELECT
                CASE
                    WHEN e.state < 3 AND n.cancelled IS NOT NULL THEN 'cancelled'::text
                    WHEN e.state >= 2 THEN (ARRAY['active'::text, 'completed'::text, 'failed'::text, 'cancelled'::text])[e.state - 1]
                    WHEN strpos(e.job, '"retrying":'::text) > 0 THEN 'retry'::text
                    ELSE 'created'::text
                END AS state,
            COALESCE(n.priority[2], - e.priority_descending)::integer AS priority,
            GREATEST(e.delivery_count - 1, 0::bigint)::integer AS retry_count,
            millpond.at(e.sent_at) AS created_on,
                CASE
                    WHEN e.delivery_count > 0 THEN millpond.at(e.leased_at)
                    ELSE NULL::timestamp with time zone
                END AS started_on,
            millpond.at(
                CASE
                    WHEN e.state >= 3 THEN e.due_at
                    ELSE n.cancelled[2]
                END) AS completed_on
         OFFSET 0) d
     CROSS JOIN LATERAL ( SELECT (s.settings ->> 'retry_limit'::text)::integer AS retry_limit,
            millpond.pg_boss_seconds(s.settings ->> 'retry_delay'::text) AS retry_delay,
            (s.settings ->> 'retry_backoff'::text)::boolean AS retry_backoff,
            millpond.pg_boss_seconds(s.settings ->> 'retry_delay_max'::text) AS retry_delay_max,
            millpond.pg_boss_seconds(s.settings ->> 'expire_in'::text) AS expire_seconds,
            millpond.pg_boss_seconds(s.settings ->> 'delete_after'::text) AS deletion_seconds,
            millpond.pg_boss_seconds(s.settings ->> 'heartbeat'::text) AS heartbeat_seconds,
            replace(s.settings ->> 'dead_letter'::text, '~'::text, '/'::text) AS dead_letter,
            (millpond.at((s.stored ->> 'throttled_at'::text)::bigint) AT TIME ZONE 'UTC'::text) AS singleton_on,
            s.stored #>> '{group,id}'::text[] AS group_id,
            s.stored #>> '{group,tier}'::text[] AS group_tier,
            millpond.at(e.start_at) AS start_after, millpond.at(e.keep_until) AS keep_until,
            millpond.at((s.stored ->> 'heartbeat_at'::text)::bigint) AS heartbeat_at,
            COALESCE((s.stored ->> 'pending_parents'::text)::integer, 0) AS pending_dependencies,
            COALESCE((s.stored ->> 'blocking'::text)::boolean, false) AS blocking,
            replace(s.stored #>> '{source,queue}'::text[], '~'::text, '/'::text) AS source_name,
            (s.stored #>> '{source,id}'::text[])::uuid AS source_id,
            millpond.at((s.stored #>> '{source,created_at}'::text[])::bigint) AS source_created_on,
            (s.stored #>> '{source,retry_count}'::text[])::integer AS source_retry_count,
            (s.stored ->> 'root'::text)::uuid AS source_root_id,
            (s.stored ->> 'trace_context'::text)::jsonb AS trace_context
           FROM ( SELECT t.stored,
                    '{"expire_in": 900000, "retention": 1209600000, "retry_delay": 0, "retry_limit": 2, "delete_after": 604800000, "retry_backoff": false}'::jsonb || COALESCE(t.stored -> 'settings'::text, '{}'::jsonb) AS settings
                   FROM ( SELECT millpond.record_json(e.job) AS stored
                         OFFSET 0) t
                 OFFSET 0) s
         OFFSET 0) r
  WHERE n.deleted IS NULL
UNION ALL
 SELECT e.name AS environment, p.id, p.name, p.priority, p.data, p.state, p.retry_limit,
    p.retry_count, p.retry_delay, p.retry_backoff, p.retry_delay_max, p.expire_seconds,
    p.deletion_seconds, p.singleton_key, p.singleton_on, p.group_id, p.group_tier, p.start_after,
    p.created_on, p.started_on, p.completed_on, p.keep_until, p.output, p.dead_letter, p.policy,
    p.heartbeat_on, p.heartbeat_seconds, p.blocked, p.blocking, p.pending_dependencies,
    p.source_name, p.source_id, p.source_created_on, p.source_retry_count, p.source_output,
    p.source_root_id, p.trace_context, p.upsert_by_key
   FROM ( SELECT t.number, t.name
           FROM millpond.environment t
          WHERE t.number = ANY ((ARRAY( SELECT millpond.allowed_environments(CURRENT_USER) AS allowed_environments)))
         OFFSET 0) e
     CROSS JOIN LATERAL ( SELECT s.id, s.name, s.priority, s.data, s.state, s.retry_limit,
            s.retry_count, s.retry_delay, s.retry_backoff, s.retry_delay_max, s.expire_seconds,
            s.deletion_seconds, s.singleton_key, s.singleton_on, s.group_id, s.group_tier,
            s.start_after, s.created_on, s.started_on, s.completed_on, s.keep_until, s.output,
            s.dead_letter, s.policy, s.heartbeat_on, s.heartbeat_seconds, s.blocked, s.blocking,
            s.pending_dependencies, s.source_name, s.source_id, s.source_created_on,
            s.source_retry_count, s.source_output, s.source_root_id, s.trace_context,
            s.upsert_by_key
           FROM ( SELECT c.queue, c.job,
                    COALESCE(i.sent_at, (EXTRACT(epoch FROM now()) * 1000::numeric)::bigint) AS sent_at,
                    i.id AS number,
                    lag(i.id) OVER (PARTITION BY c.queue, (c.job ->> 'id'::text) ORDER BY i.id) AS previous
                   FROM millpond.intake i
                     CROSS JOIN LATERAL millpond.command_jobs(i.data) c(queue, job)
                  WHERE i.environment = e.number AND (i.kind = ANY (ARRAY[6, 7])) AND (substr(i.data, 3, 4) = ANY (ARRAY['\x73656e64'::bytea, '\x666c6f77'::bytea, '\x7075626c'::bytea])) AND i.transaction >= COALESCE(( SELECT LEAST(n_1.since, n_1.earlier[1]) AS "least"
                           FROM millpond.intake_reach n_1
                          WHERE n_1.environment = e.number
                          ORDER BY n_1.since DESC
                         LIMIT 1), 0::bigint)::text::xid8) w
             LEFT JOIN LATERAL ( SELECT t.environment, t.queue, t.id, t.deleted, t.cancelled,
                    t.priority, t.start_at
                   FROM millpond.allowed_job_edits t
                  WHERE (( SELECT allowed_edited_ids.ids
                           FROM millpond.allowed_edited_ids)) ? (w.job ->> 'id'::text) AND t.environment = e.number AND t.queue = w.queue AND t.id >= (w.job ->> 'id'::text) AND t.id <= (w.job ->> 'id'::text)
                 OFFSET 0) n ON true
             CROSS JOIN LATERAL ( SELECT t.number
                   FROM millpond.queue t
                  WHERE t.environment = e.number AND t.name = w.queue AND NOT t.deleted AND NOT starts_with(t.name, '__millpond__'::text)
                 OFFSET 0) q
             CROSS JOIN LATERAL ( SELECT millpond.record_json(t.value) -> 'job_queue'::text AS stored
                   FROM millpond.record t
                  WHERE t.environment = e.number AND t.key = ('job_queue/'::text || lpad(to_hex(q.number), 8, '0'::text))
                 OFFSET 0) j
             CROSS JOIN LATERAL jsonb_to_record(millpond.pg_boss_sent(w.queue, j.stored, (w.job ||
                CASE
                    WHEN n.priority[1] > w.number THEN jsonb_build_object('priority', n.priority[2])
                    ELSE '{}'::jsonb
                END) ||
                CASE
                    WHEN n.start_at[1] > w.number THEN jsonb_build_object('start', jsonb_build_object('at', n.start_at[2]))
                    ELSE '{}'::jsonb
                END, w.sent_at) ||
                CASE
                    WHEN n.cancelled[1] > w.number THEN jsonb_build_object('state', 'cancelled', 'completed_on', millpond.at(n.cancelled[2]))
                    ELSE '{}'::jsonb
                END) s(id uuid, name text, priority integer, data jsonb, state text, retry_limit integer, retry_count integer, retry_delay integer, retry_backoff boolean, retry_delay_max integer, expire_seconds integer, deletion_seconds integer, singleton_key text, singleton_on timestamp without time zone, group_id text, group_tier text, start_after timestamp with time zone, created_on timestamp with time zone, started_on timestamp with time zone, completed_on timestamp with time zone, keep_until timestamp with time zone, output jsonb, dead_letter text, policy text, heartbeat_on timestamp with time zone, heartbeat_seconds integer, blocked boolean, blocking boolean, pending_dependencies integer, source_name text, source_id uuid, source_created_on timestamp with time zone, source_retry_count integer, source_output jsonb, source_root_id uuid, trace_context jsonb, upsert_by_key boolean)
          WHERE
                CASE
                    WHEN n.deleted IS NOT NULL THEN n.deleted >= COALESCE(w.previous, 0::bigint) AND n.deleted <= w.number
                    ELSE w.previous IS NULL AND (( SELECT true
                       FROM millpond.message t
                      WHERE t.environment = e.number AND t.job_queue = q.number AND t.job_id >= ((w.job ->> 'id'::text)::uuid) AND t.job_id <= ((w.job ->> 'id'::text)::uuid)
                      ORDER BY t.job_id
                     LIMIT 1)) IS NULL
                END
         OFFSET 0) p;

comment on function millpond.allow_sql_settle(text,jsonb) is 'Lets complete and fail end leases of a queue or group (topics/T/groups/G), from when the server has taken this in, for good. From then on the server asks before it gives up a lease of this queue, which costs it a statement.';
comment on function millpond.cancel(text,text,jsonb) is 'Ends a message of a queue before it is done, once this transaction is committed. Does nothing if it is done by then, or while an open transaction has called complete or fail for it.';
comment on function millpond.cancel_all_jobs(text,jsonb) is 'Cancels the queued jobs of a standard queue when this transaction commits. options: environment.';
comment on function millpond.cancel_job(text,uuid,jsonb) is 'Cancels a queued or active job when this transaction commits. Does nothing if the job is missing or finished, or while an open transaction is settling it. options: environment, and finish_active to let an active job finish without a retry.';
comment on function millpond.complete(text,bigint,jsonb,jsonb) is 'Ends a lease because the work is done, together with what this transaction writes: both are committed, or neither. Raises MP010 if the lease is not held any more, so that the writes are rolled back; under repeatable read and serializable 40001 if it was lost after the snapshot was taken. While this transaction is open its lease is not taken away, even after its end; the server does not wait for it.
The queue has to be allowed ahead by allow_sql_settle. options: environment; delivery (of a group''s lease).';
comment on function millpond.complete_job(text,uuid,jsonb,jsonb) is 'Completes an active job when this transaction commits. Returns false if the attempt is not active: roll back then. options: environment, and lease_generation or retry_count.';
comment on function millpond.create_pg_boss_views(name,text) is 'Creates the views job, queue and schedule of one environment in a schema, with pg-boss''s columns, unless they exist.';
comment on function millpond.delete_job(text,uuid,jsonb) is 'Deletes an active job when this transaction commits. Its result and options are those of complete_job.';
comment on function millpond.extend(text,bigint,interval,jsonb) is 'Makes a lease last longer, counted from when the server takes this in: after the commit of this transaction, within milliseconds. Does nothing then if the lease is not held any more. A transaction in which complete was called needs no extension.';
comment on function millpond.fail(text,bigint,jsonb,jsonb) is 'Ends a lease because the work failed, together with what this transaction writes. The message is tried again after the queue''s backoff, or after option retry_after (seconds, or an interval), or is dead if that was its last attempt. Raises as complete does.';
comment on function millpond.fail_job(text,uuid,jsonb,jsonb) is 'Fails an active job when this transaction commits. It is retried if it has retries left, after option delay if that is given, unless option terminal is true. Otherwise as complete_job.';
comment on function millpond.grant_access(name,text) is 'Lets a role use an environment (the default one, unless another is named) by SQL: grants it the functions and the views of this schema, and a type that stands for the environment. Only for the owner of the schema.';
comment on function millpond.job_queue_uid(text,jsonb) is 'Returns the uid of a job queue, or null if there is none. Compare it with the HTTP API''s to verify that the server uses this database. options: environment.';
comment on function millpond.publish_job(text,jsonb,jsonb) is 'Sends a job to every queue that subscribes to the event when this transaction commits. options: environment.';
comment on function millpond.revoke_access(name,text) is 'A role may not use an environment by SQL any more. Only for the owner of the schema.';
comment on function millpond.send(text,jsonb,jsonb) is 'Sends one message to a queue or topic, as part of this transaction. Answers its id. See send_batch.';
comment on function millpond.send_batch(text,jsonb[],jsonb) is 'Sends messages to a queue or topic, as part of this transaction: rolled back, they never existed; once it is committed the server takes them in within milliseconds, all of one transaction together and in order, behind those of transactions that committed before this one began.
queue: name of a queue, or topics/NAME. data: JSON, at most 256 KiB each. options: environment (full name; the default one otherwise), delay and time_to_live (seconds, or an interval), visible_at (a time), priority, idempotency_key (1 to 255 bytes, for a single message), partition (of a topic), and the CloudEvents attributes id, source, subject, type.
Answers the message ids. What cannot be known here is decided when the message is taken in and is never silent: it keeps its id and is found as cancelled, with the reason. Quotas do not refuse what is committed.';
comment on function millpond.send_bytes(text,bytea,jsonb) is 'Sends one message of any bytes, as send does. Option content_type says what they are: application/octet-stream unless another is given.';
comment on function millpond.send_flow(jsonb,jsonb) is 'Sends jobs that depend on each other when this transaction commits, and returns their IDs by ref. Each job also has ref, queue and, optionally, depends_on and on_parent_failure. If one is refused, all are stored as cancelled. options: environment.';
comment on function millpond.send_job(text,jsonb,jsonb) is 'Sends a job when this transaction commits, and returns its ID. options: environment, and the fields of a job. A job that the queue''s policy refuses is stored as cancelled.';
comment on function millpond.send_jobs(text,jsonb,jsonb) is 'Sends a JSON array of up to 1,000 jobs when this transaction commits, and returns their IDs in order. options: environment.';
comment on function millpond.touch_job(text,uuid,jsonb) is 'Records a heartbeat of an active job when this transaction commits. Its result and options are those of complete_job.';
comment on table millpond.access_key is 'Access keys, including revoked ones. Only a hash of each secret is stored.';
comment on table millpond.counters is 'Exact counts of each queue. Rewritten by every commit that changes them.';
comment on table millpond.deleted_environment is 'Deleted environments whose rows are still being removed.';
comment on table millpond.environment is 'One row an environment: its name, and where it was opened last.';
comment on table millpond.head is 'One row an environment: its fence, which every commit moves, and what the owner needs at its next opening.';
comment on table millpond.intake_reach is 'Of an environment: transactions of which something in the intake may not have been taken in. Brought up to date now and then.';
comment on table millpond.job_lock is 'Always empty. Makes the transactions that write to one job through pg-boss''s view wait for each other.';
comment on table millpond.low_water is 'Nothing that is of use sorts before these keys. Raised now and then, lowered in the commit that writes a row before one.';
comment on table millpond.migration is 'Steps of the schema that were applied, in order. There is no way back.';
comment on table millpond.record is 'Subscriptions, fan-outs, job queues and schedules, which the server loads in full, and job entries (keys under job/), which it reads by range.';
comment on table millpond.relay_frame is 'Encrypted requests and responses in transit between servers. The recipient deletes them as it reads them.';
comment on table millpond.relay_server is 'The running servers that use the relay. Each renews its row every second.';
comment on table millpond.server is 'The servers of this schema. Each renews its row every second, and loses its environments after five seconds without a renewal.';
comment on view millpond.batches is 'The running and the last 100 ended batches of each queue that an app consumes.';
comment on view millpond.dead_letters is 'Messages that are out of attempts, and why.';
comment on view millpond.deliveries is 'How far each queue or group is with each message. Of a topic''s messages only those that a group has taken and not yet settled are here for that group.';
comment on view millpond.environments is 'The environments that the role can access.';
comment on view millpond.job_queues is 'Job queues with their defaults and exact counts.';
comment on view millpond.job_schedules is 'Schedules, with their last and next occurrence.';
comment on view millpond.jobs is 'Jobs in every state. Filter by queue: a lookup by id scans the jobs of the queues that match.';
comment on view millpond.messages is 'Messages with what was sent. data is JSON or text; data that is larger than 64 KiB is read over HTTP.';
comment on view millpond.pg_boss_job is 'Jobs, including sends and edits in the intake, with the columns of pg-boss''s table job.';
comment on view millpond.pg_boss_queue is 'Job queues, with the columns of pg-boss''s table queue.';
comment on view millpond.pg_boss_schedule is 'Schedules, with the columns of pg-boss''s table schedule.';
comment on view millpond.queue_statistics is 'Samples of the counts and latencies of job queues, queues and groups.';
comment on view millpond.queues is 'Queues, topics, partitions and groups, with their policies.';
comment on view millpond.refused is 'Messages by SQL that were refused when they were taken in, and why. They are in no queue.';
comment on view millpond.stats is 'Counts of each queue, exact as of the last commit of the server. What a topic''s groups have before them is not here.';
