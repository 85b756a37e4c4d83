create or replace function send_flow(jobs jsonb, options jsonb default '{}') returns jsonb
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    positions pg_catalog.jsonb;
    given pg_catalog.jsonb;
    queue pg_catalog.text;
    job pg_catalog.jsonb;
    parents pg_catalog.jsonb;
    choice pg_catalog.text;
    flow pg_catalog.jsonb[] := '{}';
    dependencies bigint;
    twice pg_catalog.text;
    in_cycle integer;
begin
    perform check_options(options, array['environment']);
    target := send_environment(options ->> 'environment');
    perform check_job_count(jobs, 1);
    positions := flow_positions(jobs);
    select sum(jsonb_array_length(j -> 'depends_on')) into dependencies from jsonb_array_elements(jobs) j
        where jsonb_typeof(j -> 'depends_on') = 'array';
    if dependencies > 10000 then
        raise exception using errcode = '22023', message = format('depends_on has %s refs in total: at most 10000', dependencies);
    end if;
    begin
        for given in select jsonb_array_elements(jobs) loop
            perform check_job_fields(given, array['depends_on', 'on_parent_failure', 'queue', 'ref']);
            queue := job_text(given -> 'queue', 'queue', 255);
            if queue is null then
                raise exception using errcode = '22023', message = 'queue is required';
            elsif given ->> 'debounce_delay' is not null then
                raise exception using errcode = '22023', message = 'option debounce_delay is not allowed in a flow';
            end if;
            job := new_job(given - array['depends_on', 'on_parent_failure', 'queue', 'ref'], new_job_id());
            perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
            parents := flow_parents(given -> 'depends_on', positions);
            choice := coalesce(given ->> 'on_parent_failure', 'block');
            if choice not in ('block', 'cancel', 'run') then
                raise exception using errcode = '22023', message = format(
                    'on_parent_failure is %s: it has to be block, cancel or run', left((given -> 'on_parent_failure')::text, 100));
            elsif choice <> 'block' and parents = '[]' then
                raise exception using errcode = '22023', message = 'on_parent_failure requires depends_on';
            end if;
            flow := array_append(flow, jsonb_build_object(
                'queue', queue, 'job', job, 'parents', parents, 'ref', given ->> 'ref', 'on_parent_failure', choice));
        end loop;
    exception when invalid_parameter_value or undefined_object then
        raise exception using errcode = sqlstate, message = format('jobs[%s]: %s', cardinality(flow), sqlerrm);
    end;
    select f #>> '{job,id}' into twice from unnest(flow) f group by f ->> 'queue', f #>> '{job,id}' having count(*) > 1 limit 1;
    if twice is not null then
        raise exception using errcode = '22023', message = format('id %s is used twice in one queue', twice);
    end if;
    in_cycle := flow_cycle(flow);
    if in_cycle is not null then
        raise exception using errcode = '22023', message = format('depends_on has a cycle through ref %L', jobs -> in_cycle ->> 'ref');
    end if;
    perform put_job_command(target, jsonb_build_object('flow', flow), cardinality(flow));
    return (select jsonb_object_agg(p.key, flow[p.value::integer + 1] #> '{job,id}') from jsonb_each(positions) p);
end $$;
comment on function send_flow(jsonb, jsonb) is
'Sends jobs that depend on each other when this transaction commits, and returns their IDs by ref. Each job also has ref, queue and, optionally, depends_on and on_parent_failure. If one is refused, all are stored as cancelled. options: environment.';
