-- A name or key, which the server makes part of an entry's key. A number counts as its text.
create or replace function job_text(value jsonb, field text, most integer) returns text
language plpgsql immutable as $$
declare
    given pg_catalog.text := value #>> '{}';
begin
    if jsonb_typeof(value) not in ('string', 'number', 'null') then
        raise exception using errcode = '22023', message = format('%s is %s: it has to be a string', field, left(value::text, 100));
    elsif octet_length(given) not between 1 and most then
        raise exception using errcode = '22023', message = format(
            '%s has %s bytes: it has to have 1 to %s', field, octet_length(given), most);
    elsif strpos(given, chr(1)) > 0 or strpos(given, chr(1114111)) > 0 then
        raise exception using errcode = '22023', message = format('%s is %s: it must not contain U+0001 or U+10FFFF', field, value);
    end if;
    return given;
end $$;
