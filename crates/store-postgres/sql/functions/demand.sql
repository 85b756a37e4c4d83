-- Ends a transaction in which something was not as it has to be. SQLSTATE says what.
create or replace function demand(counted bigint, wanted bigint, state text) returns void
language plpgsql as $$
begin
    if counted is distinct from wanted then
        raise exception using errcode = state, message = format('%s rows where %s are expected', counted, wanted);
    end if;
end $$;
