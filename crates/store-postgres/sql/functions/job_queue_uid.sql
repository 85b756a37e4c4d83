create or replace function job_queue_uid(queue text, options jsonb default '{}') returns text
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    perform check_options(options, array['environment']);
    -- Other roles must not learn which environments exist, so they get the usual 42501.
    if is_operator(caller()) and not exists (select from environment e where e.name = environment_name(options ->> 'environment')) then
        return null;
    end if;
    target := send_environment(options ->> 'environment', even_importing => true);
    return (select queue_uid(q.uid) from queue q
        join record r on r.environment = q.environment and r.key = 'job_queue/' || lpad(to_hex(q.number), 8, '0')
        where q.environment = target and q.name = job_queue_uid.queue and not q.deleted);
end $$;
comment on function job_queue_uid(text, jsonb) is
'Returns the uid of a job queue, or null if there is none. Compare it with the HTTP API''s to verify that the server uses this database. options: environment.';
