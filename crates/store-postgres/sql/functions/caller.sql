-- Who called: within these functions current_user is the schema's owner. A role that was set may have been renamed since, and another may
-- have its name: then it is nobody.
create or replace function caller() returns name
language sql stable as $$
    select case when current_setting('role') = 'none' then session_user
        when pg_has_role(session_user, to_regrole(quote_ident(current_setting('role'))), 'member') then current_setting('role')::name end
$$;
