-- Returns the commands in the intake that change a job. The ID is compared as a range, so that only `intake_job` gives the
-- order, also in a plan that was made for an empty intake.
create or replace function pending_changes(target integer, id text) returns table (number bigint, transaction xid8, queue text, command jsonb)
language plpgsql volatile as $$
begin
    return query select i.id, i.transaction, i.queue, convert_from(i.data, 'UTF8')::jsonb from intake i
        where reads_pending_changes() and i.environment = target and i.kind in (6, 7)
            and i.key >= pending_changes.id and i.key <= pending_changes.id order by i.key;
end $$;
