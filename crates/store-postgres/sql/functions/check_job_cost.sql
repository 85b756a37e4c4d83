-- Refuses a cost above the maximum of the queue's limit. Like `job_queue`, it reads only the start of the queue's record.
create or replace function check_job_cost(target integer, queue text, cost bigint) returns void
language plpgsql volatile as $$
declare
    number bigint := (job_queue(target, queue, 'queue')).number;
    limit_name pg_catalog.text;
    highest bigint;
begin
    select split_part(split_part(split_part(substr(r.value, 1, 400), '"settings":', 1), '"limit":"', 2), '"', 1) into limit_name
        from record r where r.environment = target and r.key = 'job_queue/' || lpad(to_hex(number), 8, '0');
    select (record_json(r.value) #>> '{limit,settings,max}')::bigint into highest
        from record r where r.environment = target and r.key = 'limit/' || limit_name;
    if cost > highest then
        raise exception using errcode = '22023', message = format(
            'option cost is %s: it has to be at most %s, the max of the limit %L', cost, highest, limit_name);
    end if;
end $$;
