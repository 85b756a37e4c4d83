create or replace function job_trace_context(context jsonb) returns jsonb
language plpgsql immutable as $$
declare
    entry pg_catalog.record;
    entries integer := 0;
    bytes bigint := 0;
begin
    if jsonb_typeof(context) <> 'object' then
        raise exception using errcode = '22023', message = format(
            'option trace_context is %s: it has to be a JSON object', left(context::text, 100));
    end if;
    for entry in select e.key, e.value from jsonb_each(context) e loop
        perform job_text(to_jsonb(entry.key), 'a key of option trace_context', 64);
        if jsonb_typeof(entry.value) <> 'string' then
            raise exception using errcode = '22023', message = format(
                'option trace_context.%s is %s: it has to be a string', entry.key, left(entry.value::text, 100));
        end if;
        entries := entries + 1;
        bytes := bytes + octet_length(entry.key)
            + coalesce(octet_length(job_text(nullif(entry.value, '""'), 'option trace_context.' || entry.key, 8192)), 0);
    end loop;
    if entries > 16 or bytes > 8192 then
        raise exception using errcode = '22023', message = format(
            'option trace_context has %s entries of %s bytes: at most 16 entries of 8192 bytes', entries, bytes);
    end if;
    return nullif(context, '{}');
end $$;
