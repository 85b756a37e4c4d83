-- Looks up a job queue. `field` names the argument in errors.
-- It reads only the start of the record, which is long if the queue has many tasks.
create or replace function job_queue(target integer, wanted text, field text, out number bigint, out policy text, out settled_by_sql boolean)
language plpgsql volatile as $$
begin
    select q.number, q.settled_by_sql, (select split_part(split_part(substr(r.value, 1, 100), '"policy":"', 2), '"', 1) from record r
            where r.environment = target and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0'))
        into number, settled_by_sql, policy
        from queue q where q.environment = target and q.name = wanted and not q.deleted;
    if not found then
        raise exception using errcode = '42704', message = format('there is no %s %L', field, wanted);
    elsif policy is null then
        raise exception using errcode = '22023', message = format('%s %L is not a job queue', field, wanted);
    end if;
end $$;
