-- Returns the position of a `FlowJob` that is in a cycle, or null. It removes jobs that no remaining job depends on,
-- and then walks from a remaining job to its children until it must be in a cycle.
create or replace function flow_cycle(flow jsonb[]) returns integer
language plpgsql immutable as $$
declare
    children pg_catalog.int4[] := array_fill(0, array[cardinality(flow)], array[0]);
    child_of pg_catalog.int4[] := children;
    removed pg_catalog.int4[];
    place integer;
    parent integer;
    done integer := 0;
begin
    for parent in select jsonb_array_elements(f -> 'parents')::integer from unnest(flow) f loop
        children[parent] := children[parent] + 1;
    end loop;
    removed := array_positions(children, 0);
    while done < cardinality(removed) loop
        done := done + 1;
        for parent in select jsonb_array_elements(flow[removed[done] + 1] -> 'parents')::integer loop
            children[parent] := children[parent] - 1;
            if children[parent] = 0 then
                removed := array_append(removed, parent);
            end if;
        end loop;
    end loop;
    if done = cardinality(flow) then
        return null;
    end if;
    for place, parent in select f.number - 1, jsonb_array_elements(f.job -> 'parents')::integer
        from unnest(flow) with ordinality f(job, number) where children[f.number - 1] > 0
    loop
        child_of[parent] := place;
    end loop;
    for step in 1 .. cardinality(flow) loop
        place := child_of[place];
    end loop;
    return place;
end $$;
