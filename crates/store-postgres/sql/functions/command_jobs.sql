-- Returns the `NewJob`s of a job command. Those of a flow also have `pending_parents` and `blocking`.
create or replace function command_jobs(data bytea) returns table (queue text, job jsonb)
language plpgsql immutable parallel safe rows 1 set search_path = @schema@, pg_temp as $$
declare
    command pg_catalog.jsonb := convert_from(data, 'UTF8')::jsonb;
    parents pg_catalog.jsonb := jsonb_path_query_array(command, '$.flow[*].parents[*]');
begin
    return query select command #>> '{send,0}', j from jsonb_array_elements(command #> '{send,1}') j;
    return query select p.key, command #> '{publish,1}' || jsonb_build_object('id', p.value) from jsonb_each(command #> '{publish,2}') p;
    return query select f.value ->> 'queue', f.value -> 'job' || jsonb_build_object(
            'pending_parents', jsonb_array_length(f.value -> 'parents'), 'blocking', parents @> to_jsonb(f.ordinality - 1))
        from jsonb_array_elements(command -> 'flow') with ordinality f;
end $$;
