-- Whether a role may use all environments: one that has the rights of the schema's owner.
create or replace function is_operator(role name) returns boolean
language plpgsql stable as $$
begin
    return pg_has_role(role, (select nspowner from pg_namespace where nspname = @name@), 'usage');
end $$;
