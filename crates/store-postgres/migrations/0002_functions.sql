-- What SQL may do. All of it takes part in the caller's transaction: rolled back, it never happened.
--
-- The functions run with the rights of the schema's owner and a pinned search path, and ask who called them. They never
-- lock a row that the server writes, so neither waits for the other. They turn sequential scans off: a session keeps the plan that it
-- made when a table was empty; and compilation too, which begins where a scan was made to look dear and takes milliseconds.
--
-- What they call is in PL/pgSQL, whose plans are kept, or is a single expression without settings of its own, which is inlined; any
-- other function in SQL is parsed and planned at each call. It pins no search path, which takes 2 µs: it is called from where one is.
--
-- Types of variables are found when a session first compiles a function, which its caller can bring about on a search path of their own,
-- and stay as they are: each is named with its schema, or is a word of the language.
--
-- Errors (SQLSTATE): MP010 the lease is not held any more; MP011 the transaction began before the message was taken; MP012 the
-- queue's leases may not be ended by SQL yet; 42501 the role may not use the environment; 22023 an argument is not legal;
-- 42704 there is no such environment or queue.

-- Who called: within these functions current_user is the schema's owner. A role that was set may have been renamed since, and another may
-- have its name: then it is nobody.
create function caller() returns name
language sql stable as $$
    select case when current_setting('role') = 'none' then session_user
        when pg_has_role(session_user, to_regrole(quote_ident(current_setting('role'))), 'member') then current_setting('role')::name end
$$;

-- Whether a role may use all environments: one that has the rights of the schema's owner.
create function is_operator(role name) returns boolean
language plpgsql stable as $$
begin
    return pg_has_role(role, (select nspowner from pg_namespace where nspname = @name@), 'usage');
end $$;

-- The type that stands for an environment; null: nobody was ever granted it.
create function environment_type(environment integer) returns regtype
language sql stable as $$
    select to_regtype(quote_ident(@name@) || '.environment_' || environment)
$$;

-- Whether a role was granted an environment. The right to use one is that to use its type: so it goes with the role, whatever that is called,
-- leaves with it, and stands in a dump by its name. What everybody may use was granted to nobody: PostgreSQL gives everybody the use of a type
-- that comes without its rights, as by a dump that leaves them out.
create function is_granted(role name, environment integer) returns boolean
language sql stable as $$
    select has_type_privilege(role, environment_type(environment), 'usage') and not has_type_privilege('public', environment_type(environment), 'usage')
$$;

-- Environments that a role may use.
create function allowed_environments(role name) returns setof integer
language sql stable security definer set search_path = @schema@, pg_temp as $$
    select number from environment where is_operator(role)
    union
    select number from (select substr(t.typname, 13)::integer as number from pg_type t where t.typname ~ '^environment_[0-9]+$'
        and t.typnamespace = (select oid from pg_namespace where nspname = @name@) offset 0) granted where is_granted(role, number)
$$;

-- The full name of an environment: of the default one, unless another is named or set.
create function environment_name(given text) returns text
language sql stable as $$
    select coalesce(given, nullif(current_setting('millpond.environment', true), ''), 'orgs/default/projects/default/envs/default')
$$;

-- The number of an environment, if the caller may use it.
create function environment_number(given text, even_importing boolean default false) returns integer
language plpgsql volatile as $$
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
            hint = format('The owner of the schema can allow it: select %I.grant_access(role, environment).', @name@);
    end if;
    if is_importing and not even_importing then
        raise exception using errcode = '55000', message = format('environment %s is being imported', wanted),
            hint = 'It can be used once the import has come to its end.';
    end if;
    return found_number;
end $$;

-- As a loop: what each transaction has to prepare of a function counts for more than how often it then runs. Views call it, so each
-- operator has exactly the types of one of PostgreSQL's own, which nobody can put another in front of.
create function base32(value bigint, digits integer) returns text
language plpgsql immutable parallel safe as $$
declare
    made pg_catalog.text := '';
begin
    for place in reverse digits - 1 .. 0 loop
        made := made || pg_catalog.substr('0123456789ABCDEFGHJKMNPQRSTVWXYZ'::text, ((value >> (5 * place)) & 31::bigint)::integer + 1, 1);
    end loop;
    return made;
end $$;

-- A message id: 44 bits of the send time, 48 of the sequence, 36 of the nonce, as 26 digits.
create function message_id(sent_at bigint, sequence bigint, nonce bigint) returns text
language sql immutable parallel safe
return 'msg_' || base32((sent_at << 4) | (sequence >> 44), 10) || base32(((sequence & 17592186044415) << 6) | (nonce >> 30), 10)
    || base32(nonce & 1073741823, 6);

-- The parts of a message id; an id that is not one is refused.
create function read_message_id(id text, out sent_at bigint, out sequence bigint, out nonce bigint)
language plpgsql immutable as $$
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
end $$;

create function now_millis() returns bigint
language sql volatile as $$
    select (extract(epoch from clock_timestamp()) * 1000)::bigint
$$;

-- A duration: a number of seconds, or text that is an interval. Milliseconds; within a range of seconds.
create function option_millis(options jsonb, option text, lowest double precision, highest double precision) returns bigint
language plpgsql stable as $$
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
end $$;

-- An option that is a time.
create function option_time(options jsonb, option text) returns bigint
language plpgsql stable as $$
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
end $$;

-- An option that is an integer.
create function option_integer(options jsonb, option text, lowest bigint, highest bigint) returns bigint
language plpgsql immutable as $$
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
end $$;

-- An option that is a text of some bytes.
create function option_text(options jsonb, option text, most integer) returns text
language plpgsql immutable as $$
declare
    given pg_catalog.text := options ->> option;
begin
    if octet_length(given) not between 1 and most then
        raise exception using errcode = '22023', message = format(
            'option %s has %s bytes: it has to have 1 to %s', option, octet_length(given), most);
    end if;
    return given;
end $$;

create function check_options(options jsonb, known text[]) returns void
language plpgsql immutable as $$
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
end $$;

-- Whether JSON may be nested more than 60 deep, or have a number beyond the range of a 64-bit float, which has 309 digits: at little cost, as
-- patterns for longer runs of digits take a hundred times as long.
create function may_be_odd(data jsonb, written text) returns boolean
language sql immutable parallel safe as $$
    select octet_length(written) >= 122 and (data @? 'strict $.**{60} ? (@.type() == "array" || @.type() == "object")'
        or octet_length(written) >= 309 and written ~ '[0-9]{40}')
$$;

-- What keeps JSON from being taken by every ordinary parser, by the rules of the calls over HTTP; null: nothing.
create function data_fault(data jsonb) returns text
language plpgsql immutable parallel safe as $$
begin
    if not may_be_odd(data, data::text) then
        return null;
    elsif data @? 'strict $.**{60} ? (@.type() == "array" || @.type() == "object")' then
        return 'data is nested more than 60 deep';
    elsif data @? 'strict $.** ? (@.type() == "number" && (@ > 1.7976931348623157e308 || @ < -1.7976931348623157e308))' then
        return 'data has a number beyond the range of a 64-bit float';
    end if;
    return null;
end $$;

-- Nobody notifies a server that is gone without a word: that costs each commit a lock over the whole database.
create function wake() returns void
language plpgsql as $$
begin
    -- A transaction that is to be prepared may not notify.
    if current_setting('millpond.notify', true) is distinct from 'off' and exists (select from watcher w join server s on s.id = w.server
            where w.asleep and s.seen_at > clock_timestamp() - interval '10 seconds') then
        perform pg_notify('millpond_' || md5(@name@), '');
    end if;
end $$;

-- The attributes of a CloudEvent, as the server stores them.
create function plain_attributes(id text) returns text
language sql immutable parallel safe as $$
    select '{"id":"' || id || '","source":"sql","type":"message","datacontenttype":"application/json"}'
$$;

create function event_attributes(id text, options jsonb) returns text
language plpgsql stable as $$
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
end $$;

-- Writes a message into the intake: the part that all sends share. Answers its id.
create function put_message(target integer, queue text, attributes text, data_kind smallint, data bytea, options jsonb) returns text
language plpgsql volatile as $$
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
end $$;

-- With no options all checks are part of the insert: each further statement, also within a function, costs about as much as that. What the
-- insert does not take is looked at step by step, to say what is wrong with it. The tables that are read are small, and are walked over as
-- long as they are. Whoever has the rights of this function's owner has those of the tables.
create function send(queue text, data jsonb, options jsonb default '{}') returns text
language plpgsql volatile security definer set search_path = @schema@, pg_temp as $$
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
end $$;
comment on function send(text, jsonb, jsonb) is
'Sends one message to a queue or topic, as part of this transaction. Answers its id. See send_batch.';

create function send_batch(queue text, data jsonb[], options jsonb default '{}') returns setof text
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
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
end $$;
comment on function send_batch(text, jsonb[], jsonb) is
'Sends messages to a queue or topic, as part of this transaction: rolled back, they never existed; once it is committed the server takes them in within milliseconds, all of one transaction together and in order, behind those of transactions that committed before this one began.
queue: name of a queue, or topics/NAME. data: JSON, at most 256 KiB each. options: environment (full name; the default one otherwise), delay and time_to_live (seconds, or an interval), visible_at (a time), priority, idempotency_key (1 to 255 bytes, for a single message), partition (of a topic), and the CloudEvents attributes id, source, subject, type.
Answers the message ids. What cannot be known here is decided when the message is taken in and is never silent: it keeps its id and is found as cancelled, with the reason. Quotas do not refuse what is committed.';

create function send_bytes(queue text, data bytea, options jsonb default '{}') returns text
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    id pg_catalog.text;
begin
    perform check_options(options, array['content_type', 'delay', 'environment', 'id', 'idempotency_key', 'partition', 'priority',
                                         'source', 'subject', 'time_to_live', 'type', 'visible_at']);
    id := put_message(environment_number(options ->> 'environment'), send_bytes.queue, null, 3::smallint, coalesce(data, ''),
                      '{"content_type": "application/octet-stream"}' || jsonb_strip_nulls(options));
    perform wake();
    return id;
end $$;
comment on function send_bytes(text, bytea, jsonb) is
'Sends one message of any bytes, as send does. Option content_type says what they are: application/octet-stream unless another is given.';

-- Ends a lease: the part that complete and fail share.
create function settle(message_id text, lease_generation bigint, kind smallint, output jsonb, delay bigint, options jsonb) returns void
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

create function complete(message_id text, lease_generation bigint, output jsonb default null, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['delivery', 'environment']);
    perform settle(message_id, lease_generation, 1::smallint, output, null, options);
end $$;
comment on function complete(text, bigint, jsonb, jsonb) is
'Ends a lease because the work is done, together with what this transaction writes: both are committed, or neither. Raises MP010 if the lease is not held any more, so that the writes are rolled back; under repeatable read and serializable 40001 if it was lost after the snapshot was taken. While this transaction is open its lease is not taken away, even after its end; the server does not wait for it.
The queue has to be allowed ahead by allow_sql_settle. options: environment; delivery (of a group''s lease).';

create function fail(message_id text, lease_generation bigint, output jsonb default null, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['delivery', 'environment', 'retry_after']);
    perform settle(message_id, lease_generation, 2::smallint, output, option_millis(options, 'retry_after', 0, 604800), options);
end $$;
comment on function fail(text, bigint, jsonb, jsonb) is
'Ends a lease because the work failed, together with what this transaction writes. The message is tried again after the queue''s backoff, or after option retry_after (seconds, or an interval), or is dead if that was its last attempt. Raises as complete does.';

create function extend(message_id text, lease_generation bigint, by interval, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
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
end $$;
comment on function extend(text, bigint, interval, jsonb) is
'Makes a lease last longer, counted from when the server takes this in: after the commit of this transaction, within milliseconds. Does nothing then if the lease is not held any more. A transaction in which complete was called needs no extension.';

create function cancel(queue text, message_id text, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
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
end $$;
comment on function cancel(text, text, jsonb) is
'Ends a message of a queue before it is done, once this transaction is committed. Does nothing if it is done by then, or while an open transaction has called complete or fail for it.';

create function allow_sql_settle(queue text, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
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
end $$;
comment on function allow_sql_settle(text, jsonb) is
'Lets complete and fail end leases of a queue or group (topics/T/groups/G), from when the server has taken this in, for good. From then on the server asks before it gives up a lease of this queue, which costs it a statement.';

-- What a role that may use an environment is granted.
create function public_functions() returns text[]
language sql immutable as $$
    select array['send(text, jsonb, jsonb)', 'send_bytes(text, bytea, jsonb)', 'send_batch(text, jsonb[], jsonb)', 'complete(text, bigint, jsonb, jsonb)',
                 'fail(text, bigint, jsonb, jsonb)', 'extend(text, bigint, interval, jsonb)', 'cancel(text, text, jsonb)',
                 'allow_sql_settle(text, jsonb)', 'allowed_environments(name)', 'message_id(bigint, bigint, bigint)',
                 'base32(bigint, integer)', 'data_text(smallint, bytea)', 'at(bigint)', 'state_name(smallint)']
$$;

-- Takes back what the owner's default privileges gave to other roles when these objects were made: those are meant for the tables of an
-- application, and here would open all environments.
create function revoke_defaults(objects text) returns void
language plpgsql volatile as $$
declare
    other pg_catalog.text;
begin
    for other in select distinct case a.grantee when 0 then 'public' else quote_ident(pg_get_userbyid(a.grantee)) end
        from pg_default_acl d, aclexplode(d.defaclacl) a
        where pg_get_userbyid(d.defaclrole) = current_user and a.grantee <> d.defaclrole
    loop
        execute format('revoke all on %s from %s', objects, other);
    end loop;
end $$;

create function grant_access(role name, environment text default null) returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    granted pg_catalog.text;
begin
    if not is_operator(caller()) then
        raise exception using errcode = '42501', message = 'only the owner of the schema may do this';
    end if;
    if role = 'public' then
        raise exception using errcode = '22023', message = 'role public is everybody: access is granted to roles';
    end if;
    target := environment_number(environment, even_importing => true);
    -- PostgreSQL gives everybody what comes without its rights, as by a dump that leaves them out.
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
    execute format('grant usage on schema %I to %I', @name@, role);
    foreach granted in array public_functions() loop
        execute format('grant execute on function %I.%s to %I', @name@, granted, role);
    end loop;
    execute format('grant select on queues, messages, deliveries, dead_letters, stats, refused to %I', role);
end $$;
comment on function grant_access(name, text) is
'Lets a role use an environment (the default one, unless another is named) by SQL: grants it the functions and the views of this schema, and a type that stands for the environment. Only for the owner of the schema.';

create function revoke_access(role name, environment text default null) returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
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
end $$;
comment on function revoke_access(name, text) is
'A role may not use an environment by SQL any more. Only for the owner of the schema.';

-- Claims of the owner key by key, where one of many is held by an open transaction: the places of those that are. What an open
-- transaction holds shows only to who waits for it, so each wait is as short as can be.
create function claim_each(target integer, deliveries bigint[], generations bigint[], claiming bigint) returns setof integer
language plpgsql volatile set lock_timeout = '1ms' as $$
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
end $$;

revoke all on all functions in schema @schema@ from public;
