-- An option that is a time.
create or replace function option_time(options jsonb, option text) returns bigint
language plpgsql stable as $$
declare
    millis bigint;
begin
    if jsonb_typeof(options -> option) is null or jsonb_typeof(options -> option) = 'null' then
        return null;
    end if;
    begin
        millis := (extract(epoch from (options ->> option)::timestamptz) * 1000)::bigint;
    exception when data_exception or feature_not_supported then
        millis := null;
    end;
    -- Years 1970 to 9999.
    if millis is null or millis not between 0 and 253402300799999 then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be a time in the years 1970 to 9999', option, options -> option);
    end if;
    return millis;
end $$;
