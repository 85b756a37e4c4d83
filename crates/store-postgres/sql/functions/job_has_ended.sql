-- Returns whether a job has been deleted, cancelled or finished since a statement saw it in `state`.
create or replace function job_has_ended(target integer, queue text, number bigint, id uuid, state text) returns boolean
language plpgsql volatile as $$
declare
    is_open boolean := state in ('created', 'retry', 'active');
    latest pg_catalog.jsonb;
    stored bigint;
begin
    select c.command into latest from pending_changes(target, id::text) c where c.queue = job_has_ended.queue order by c.number desc limit 1;
    if found then
        return latest #>> '{edit,1,action}' is not distinct from 'delete'
            or is_open and coalesce(latest #>> '{edit,1,action}', latest #>> '{settle,1,action}', '') in ('cancel', 'complete_queued');
    end if;
    stored := job_delivery(target, number, id);
    if stored is null then
        perform from intake i where i.environment = target and i.kind in (6, 7) and i.key is null
            and position(convert_to(format(': "%s"', job_has_ended.id), 'UTF8') in i.data) > 0 limit 1;
        -- The second lookup covers a send that was applied meanwhile.
        return not found and job_delivery(target, number, id) is null;
    end if;
    return is_open and coalesce((select d.state >= 3 from delivery d where d.environment = target and d.sequence = stored), false);
end $$;
