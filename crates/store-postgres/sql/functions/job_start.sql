-- The core's `StartTime`, or null to start when the server applies the send.
create or replace function job_start(job jsonb) returns jsonb
language plpgsql volatile as $$
declare
    delay bigint := job_millis(job, 'delay', 0, 3155760000);
    start_at bigint := option_time(job, 'start_at');
begin
    if delay is not null and start_at is not null then
        raise exception using errcode = '22023', message = 'options delay and start_at cannot be combined';
    elsif start_at > now_millis() + 3155760000000 then
        raise exception using errcode = '22023', message = format(
            'option start_at is %s: it has to be at most 100 years from now', job -> 'start_at');
    elsif delay > 0 then
        start_at := now_millis() + delay;
    end if;
    return case when start_at is not null then jsonb_build_object('at', start_at) end;
end $$;
