-- Returns the core's `EditAction` for an update, or null if it changes nothing.
create or replace function pg_boss_action(old jsonb, new jsonb) returns jsonb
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
