-- The text of a payload or output, or null if there is none.
create or replace function job_payload(value jsonb, field text, most integer) returns text
language plpgsql immutable as $$
declare
    written pg_catalog.text := nullif(value, 'null');
    fault pg_catalog.text;
begin
    if octet_length(written) > most then
        raise exception using errcode = '22023', message = format('%s has %s bytes: at most %s', field, octet_length(written), most);
    end if;
    if may_be_odd(value, written) then
        fault := data_fault(value);
    end if;
    if fault is not null then
        raise exception using errcode = '22023', message = regexp_replace(fault, '^data', field);
    end if;
    return written;
end $$;
