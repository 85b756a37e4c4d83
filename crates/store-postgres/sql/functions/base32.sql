-- As a loop: what each transaction has to prepare of a function counts for more than how often it then runs. Views call it, so each
-- operator has exactly the types of one of PostgreSQL's own, which nobody can put another in front of.
create or replace function base32(value bigint, digits integer) returns text
language plpgsql immutable parallel safe as $$
declare
    made pg_catalog.text := '';
begin
    for place in reverse digits - 1 .. 0 loop
        made := made || pg_catalog.substr('0123456789ABCDEFGHJKMNPQRSTVWXYZ'::text, ((value >> (5 * place)) & 31::bigint)::integer + 1, 1);
    end loop;
    return made;
end $$;
