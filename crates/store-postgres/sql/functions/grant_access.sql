create or replace function grant_access(role name, environment text default null) returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform grant_environment(role, environment, send_only => false);
    perform grant_objects(role);
end $$;
comment on function grant_access(name, text) is
'Lets a role use an environment (the default one, unless another is named) by SQL: grants it the functions and the views of this schema, and a type that stands for the environment. Only for the owner of the schema.';
