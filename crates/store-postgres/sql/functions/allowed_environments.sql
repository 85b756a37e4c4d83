-- Environments that a role may use.
create or replace function allowed_environments(role name) returns setof integer
language sql stable security definer set search_path = @schema@, pg_temp as $$
    select number from environment where is_operator(role)
    union
    select number from (select substr(t.typname, 13)::integer as number from pg_type t where t.typname ~ '^environment_[0-9]+$'
        and t.typnamespace = (select oid from pg_namespace where nspname = @name@) offset 0) granted where is_granted(role, number)
$$;
