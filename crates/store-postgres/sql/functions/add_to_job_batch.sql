create or replace function add_to_job_batch(id uuid, jobs jsonb, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    perform check_options(options, array['environment', 'seal']);
    target := send_environment(options ->> 'environment');
    if id is null then
        raise exception using errcode = '22023', message = 'id is null: it has to be a UUID';
    end if;
    perform put_job_batch(target, id, null, jobs, option_boolean(options, 'seal'));
end $$;
comment on function add_to_job_batch(uuid, jsonb, jsonb) is
'Adds a JSON array of up to 1,000 jobs to an open batch when this transaction commits. Each job also has queue. options: environment, seal.';
