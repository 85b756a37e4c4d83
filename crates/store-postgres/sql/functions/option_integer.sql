-- An option that is an integer.
create or replace function option_integer(options jsonb, option text, lowest bigint, highest bigint) returns bigint
language plpgsql immutable as $$
declare
    number numeric;
begin
    if jsonb_typeof(options -> option) is null or jsonb_typeof(options -> option) = 'null' then
        return null;
    end if;
    begin
        number := (options ->> option)::numeric;
    exception when data_exception then
        number := null;
    end;
    if number is null or number <> trunc(number) or number not between lowest and highest then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be an integer from %s to %s', option, options -> option, lowest, highest);
    end if;
    return number;
end $$;
