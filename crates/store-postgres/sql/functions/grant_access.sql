create or replace function grant_access(role name, environment text default null) returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    if not is_operator(caller()) then
        raise exception using errcode = '42501', message = 'only the owner of the schema may do this';
    end if;
    if role = 'public' then
        raise exception using errcode = '22023', message = 'role public is everybody: access is granted to roles';
    end if;
    target := environment_number(environment, even_importing => true);
    -- Objects restored from a dump without privileges are open to PUBLIC.
    execute format('revoke all on all functions in schema %I from public', @name@);
    execute format('revoke all on all tables in schema %I from public', @name@);
    if environment_type(target) is null then
        execute format('create domain environment_%s as boolean', target);
        perform revoke_defaults('type environment_' || target);
        execute format('comment on domain environment_%s is %L', target, 'Who has the right to use this type may use environment '
            || (select e.name from environment e where e.number = target) || ' by SQL.');
    end if;
    execute format('revoke all on type environment_%s from public', target);
    execute format('grant usage on type environment_%s to %I', target, role);
    perform grant_objects(role);
end $$;
comment on function grant_access(name, text) is
'Lets a role use an environment (the default one, unless another is named) by SQL: grants it the functions and the views of this schema, and a type that stands for the environment. Only for the owner of the schema.';
