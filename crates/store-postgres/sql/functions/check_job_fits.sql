-- Checks the rules for a `NewJob` that depend on its queue.
create or replace function check_job_fits(target integer, queue text, policy text, job jsonb) returns void
language plpgsql volatile as $$
declare
    field pg_catalog.text;
    other pg_catalog.text;
begin
    if policy = 'key_strict_fifo' and not job ? 'key' then
        raise exception using errcode = '22023', message = format('option singleton_key is required in the key_strict_fifo queue %L', queue);
    elsif job ? 'debounce_delay' and policy not in ('standard', 'singleton', 'key_strict_fifo') then
        raise exception using errcode = '22023', message = format(
            'option debounce_delay is not allowed in the %s queue %L: its policy has to be standard, singleton or key_strict_fifo', policy, queue);
    end if;
    if job #>> '{options,cost}' is not null then
        perform check_job_cost(target, queue, (job #>> '{options,cost}')::bigint);
    end if;
    foreach field in array array['dead_letter', 'on_complete', 'on_failure'] loop
        other := job -> 'options' ->> field;
        if other = queue and (field <> 'on_failure' or job #>> '{options,on_failure_task}' is null) then
            raise exception using errcode = '22023', message = format('option %s is %L: it has to be another queue', field, other);
        elsif other is not null then
            perform job_queue(target, other, field || ' queue');
        end if;
    end loop;
end $$;
