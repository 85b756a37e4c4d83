-- Raises an error unless the reader may use the environment. Without it, a statement would silently match no rows.
create or replace function check_environment(wanted text) returns boolean
language plpgsql stable set search_path = @schema@, pg_temp as $$
begin
    if not exists (select from environments e where e.environment = wanted) then
        raise exception using errcode = '42501', message = format('role %s may not use environment %s, or it does not exist', current_user, wanted),
            hint = format('The owner of the schema can allow it: select %I.grant_access(%L, %L).', @name@, current_user, wanted);
    end if;
    return true;
end $$;
