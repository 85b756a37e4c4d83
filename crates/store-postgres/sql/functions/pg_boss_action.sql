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
