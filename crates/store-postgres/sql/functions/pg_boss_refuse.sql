create or replace function pg_boss_refuse(what text, remedy text) returns void
language plpgsql volatile as $$
begin
    raise exception using errcode = '0A000', message = format('Millpond does not support %s. %s', what, remedy);
end $$;
