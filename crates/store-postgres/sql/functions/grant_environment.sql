-- Grants the type that stands for full or send-only access to an environment, and creates it if necessary.
create or replace function grant_environment(role name, environment text, send_only boolean) returns void
language plpgsql volatile as $$
declare
    target integer;
    type_name pg_catalog.text;
begin
    if not is_operator(caller()) then
        raise exception using errcode = '42501', message = 'only the owner of the schema may do this';
    end if;
    if role = 'public' then
        raise exception using errcode = '22023', message = 'role public is everybody: access is granted to roles';
    end if;
    target := environment_number(environment, even_importing => true);
    type_name := 'environment_' || target || case when send_only then '_send' else '' end;
    -- Objects restored from a dump without privileges are open to PUBLIC.
    execute format('revoke all on all functions in schema %I from public', @name@);
    execute format('revoke all on all tables in schema %I from public', @name@);
    if to_regtype(format('%I.%I', @name@, type_name)) is null then
        execute format('create domain %I as boolean', type_name);
        perform revoke_defaults('type ' || type_name);
        execute format('comment on domain %I is %L', type_name, format('A role with usage of this type may %s environment %s from SQL.',
            case when send_only then 'send to' else 'use' end, environment_name(environment)));
    end if;
    execute format('revoke all on type %I from public', type_name);
    execute format('grant usage on type %I to %I', type_name, role);
end $$;
