-- Environments that a role may use. Every view calls this, so it is in PL/pgSQL, which keeps its plans.
create or replace function allowed_environments(role name) returns setof integer
language plpgsql stable security definer set search_path = @schema@, pg_temp as $$
begin
    if is_operator(role) then
        return query select number from environment;
    else
        return query select number from (select substr(t.typname, 13)::integer as number from pg_type t where t.typname ~ '^environment_[0-9]+$'
            and t.typnamespace = (select oid from pg_namespace where nspname = @name@) offset 0) granted where is_granted(role, number);
    end if;
end $$;
