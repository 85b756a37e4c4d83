-- Returns the position of each ref of a flow, from 0.
create or replace function flow_positions(jobs jsonb) returns jsonb
language plpgsql immutable as $$
declare
    place bigint;
    job pg_catalog.jsonb;
    ref pg_catalog.text;
    refs pg_catalog.text[] := '{}';
begin
    for job, place in select j.value, j.ordinality - 1 from jsonb_array_elements(jobs) with ordinality j loop
        ref := job_text(job -> 'ref', format('jobs[%s]: ref', place), 255);
        if ref is null then
            raise exception using errcode = '22023', message = format('jobs[%s]: ref is required', place);
        elsif ref = any (refs) then
            raise exception using errcode = '22023', message = format('jobs[%s]: ref %L is used twice', place, ref);
        end if;
        refs := array_append(refs, ref);
    end loop;
    return (select jsonb_object_agg(r.name, r.number - 1) from unnest(refs) with ordinality r(name, number));
end $$;
