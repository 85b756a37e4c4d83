-- An option that is a text of some bytes.
create or replace function option_text(options jsonb, option text, most integer) returns text
language plpgsql immutable as $$
declare
    given pg_catalog.text := options ->> option;
begin
    if octet_length(given) not between 1 and most then
        raise exception using errcode = '22023', message = format(
            'option %s has %s bytes: it has to have 1 to %s', option, octet_length(given), most);
    end if;
    return given;
end $$;
