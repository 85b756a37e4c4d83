-- Returns the positions of a job's parents.
create or replace function flow_parents(depends_on jsonb, positions jsonb) returns jsonb
language plpgsql immutable as $$
declare
    ref pg_catalog.text;
    parents pg_catalog.jsonb[] := '{}';
begin
    if jsonb_typeof(depends_on) not in ('array', 'null') then
        raise exception using errcode = '22023', message = format('depends_on is %s: it has to be an array of refs', left(depends_on::text, 100));
    end if;
    for ref in select jsonb_array_elements_text(nullif(depends_on, 'null')) loop
        if positions -> ref is null then
            raise exception using errcode = '22023', message = format('depends_on has %L, which is not a ref of this flow', left(ref, 255));
        end if;
        parents := array_append(parents, positions -> ref);
    end loop;
    return to_jsonb(parents);
end $$;
