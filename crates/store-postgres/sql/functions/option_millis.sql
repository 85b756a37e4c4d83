-- A duration: a number of seconds, or text that is an interval. Milliseconds; within a range of seconds.
create or replace function option_millis(options jsonb, option text, lowest double precision, highest double precision) returns bigint
language plpgsql stable as $$
declare
    seconds double precision;
begin
    if options -> option is null or jsonb_typeof(options -> option) = 'null' then
        return null;
    end if;
    begin
        seconds := case jsonb_typeof(options -> option)
            when 'number' then (options ->> option)::double precision
            else extract(epoch from (options ->> option)::interval) end;
    exception when data_exception then
        seconds := null;
    end;
    if seconds is null or not seconds between lowest and highest then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be %s to %s seconds, as a number or an interval', option, options -> option, lowest, highest);
    end if;
    return round(seconds * 1000);
end $$;
