-- The number of an environment, if the caller may use it.
create or replace function environment_number(given text, even_importing boolean default false) returns integer
language plpgsql volatile as $$
declare
    wanted pg_catalog.text := environment_name(given);
    found_number integer;
    is_importing boolean;
    may_all boolean := is_operator(caller());
begin
    -- Refused while PostgreSQL looks after somebody's table or index, and runs what that calls: whoever logged in, it is not who wrote that.
    -- Nobody listens on this channel, so it does nothing else.
    unlisten "millpond: nobody";
    select e.number, e.importing into found_number, is_importing from environment e where e.name = wanted;
    if found_number is null or not coalesce(may_all or is_granted(caller(), found_number), false) then
        if found_number is null and may_all then
            raise exception using errcode = '42704', message = format('there is no environment %s', wanted),
                hint = 'The server makes its default environment when it starts, and those of its regions.';
        end if;
        raise exception using errcode = '42501', message = format('role %s may not use environment %s', coalesce(caller(), current_setting('role')), wanted),
            hint = format('The owner of the schema can allow it: select %I.grant_access(role, environment), or grant_send for sends only.', @name@);
    end if;
    if is_importing and not even_importing then
        raise exception using errcode = '55000', message = format('environment %s is being imported', wanted),
            hint = 'It can be used once the import has come to its end.';
    end if;
    return found_number;
end $$;
