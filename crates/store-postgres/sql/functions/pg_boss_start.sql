-- A row's `start_after` in milliseconds.
create or replace function pg_boss_start(job jsonb) returns bigint
language plpgsql volatile as $$
declare
    start_at bigint := option_time(job, 'start_after');
begin
    if start_at > now_millis() + 3155760000000 then
        raise exception using errcode = '22023', message = format(
            'start_after is %s: it has to be at most 100 years from now', job -> 'start_after');
    end if;
    return start_at;
end $$;
