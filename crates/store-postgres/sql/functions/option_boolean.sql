create or replace function option_boolean(options jsonb, option text) returns boolean
language plpgsql immutable as $$
begin
    if jsonb_typeof(options -> option) not in ('boolean', 'null') then
        raise exception using errcode = '22023', message = format(
            'option %s is %s: it has to be true or false', option, left((options -> option)::text, 100));
    end if;
    return options ->> option;
end $$;
