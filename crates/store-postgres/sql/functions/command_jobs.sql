-- Returns the `NewJob`s of a job command. Those of a flow also have `pending_parents` and `blocking`, and a final job the former.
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
    return query select n ->> 'queue', n -> 'job' || '{"pending_parents": 1}'
        from jsonb_path_query(command, '$.batch[1].new ? (exists(@.job))') n;
    return query select m ->> 'queue', m -> 'job' from jsonb_array_elements(command #> '{batch,1,jobs}') m;
end $$;
