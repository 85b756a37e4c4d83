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
