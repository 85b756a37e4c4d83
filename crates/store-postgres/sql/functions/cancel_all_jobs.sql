create or replace function cancel_all_jobs(queue text, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    perform check_options(options, array['environment']);
    -- A missing value must not cancel the jobs of the default environment.
    if options -> 'environment' = 'null' then
        raise exception using errcode = '22023', message = 'option environment is null: name an environment, or omit the option';
    end if;
    target := environment_number(options ->> 'environment');
    if (job_queue(target, queue, 'queue')).policy <> 'standard' then
        raise exception using errcode = '22023', message = format('queue %L has another policy than standard', queue);
    end if;
    perform put_job_command(target, jsonb_build_object('cancel_all', queue));
end $$;
comment on function cancel_all_jobs(text, jsonb) is
'Cancels the queued jobs of a standard queue when this transaction commits. options: environment.';
