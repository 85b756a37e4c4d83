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
