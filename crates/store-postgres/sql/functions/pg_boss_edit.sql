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
