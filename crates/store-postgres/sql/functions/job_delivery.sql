-- Returns the delivery of a job, or null if the server has not stored it.
-- The ID is compared as a range, so that only `message_job_id` gives the order, also in a plan that was made for an empty table.
create or replace function job_delivery(target integer, queue bigint, id uuid) returns bigint
language plpgsql volatile as $$
begin
    if id is null then
        raise exception using errcode = '22023', message = 'id is null: it has to be a UUID';
    end if;
    return (select m.sequence from message m where m.environment = target and m.job_queue = queue and m.job_id between id and id
        order by m.job_id limit 1);
end $$;
