create or replace function revoke_access(role name, environment text default null) returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    if not is_operator(caller()) then
        raise exception using errcode = '42501', message = 'only the owner of the schema may do this';
    end if;
    target := environment_number(environment, even_importing => true);
    if environment_type(target) is not null then
        execute format('revoke usage on type environment_%s from %I', target, role);
    end if;
    if sender_type(target) is not null then
        execute format('revoke usage on type %s from %I', sender_type(target), role);
    end if;
end $$;
comment on function revoke_access(name, text) is
'A role may not use an environment by SQL any more. Only for the owner of the schema.';
