-- As `environment_number`, but also accepts a caller that may only send.
create or replace function send_environment(given text, even_importing boolean default false) returns integer
language plpgsql volatile as $$
declare
    wanted pg_catalog.text := environment_name(given);
    target integer;
    is_importing boolean;
    may_send boolean;
begin
    -- See environment_number.
    unlisten "millpond: nobody";
    select e.number, e.importing into target, is_importing from environment e where e.name = wanted;
    may_send := is_operator(caller()) or is_granted(caller(), target);
    if may_send is not true then
        may_send := has_type_privilege(caller(), sender_type(target), 'usage') and not has_type_privilege('public', sender_type(target), 'usage');
    end if;
    if target is null or may_send is not true then
        -- Raises the error.
        return environment_number(given, even_importing);
    elsif is_importing and not even_importing then
        raise exception using errcode = '55000', message = format('environment %s is being imported', wanted),
            hint = 'It can be used once the import has finished.';
    end if;
    return target;
end $$;
