-- Returns the intake row that a command on a job must follow, if any. The intake is read in transaction order, so the
-- command would overtake a waiting send or edit of a transaction that began later.
create or replace function job_command_ahead(target integer, queue bigint, id uuid) returns bigint
language plpgsql volatile as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
begin
    if job_delivery(target, queue, id) is not null and not exists (select from pending_changes(target, id::text)) then
        return null;
    end if;
    return (select i.id from intake i where i.environment = target and i.transaction > own and i.kind in (6, 7)
            and position(convert_to(format(': "%s"', job_command_ahead.id), 'UTF8') in i.data) > 0
        order by i.transaction desc, i.id desc limit 1);
end $$;
