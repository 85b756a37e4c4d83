create or replace function cancel_job(queue text, id uuid, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
begin
    perform check_options(options, array['environment', 'finish_active']);
    target := environment_number(options ->> 'environment');
    perform put_job_command(target, jsonb_build_object('settle', jsonb_build_array(queue,
        jsonb_build_object('action', case when option_boolean(options, 'finish_active') then 'stop' else 'cancel' end,
            'jobs', jsonb_build_array(jsonb_build_object('id', id))))),
        behind => job_command_ahead(target, (job_queue(target, queue, 'queue')).number, id));
end $$;
comment on function cancel_job(text, uuid, jsonb) is
'Cancels a queued or active job when this transaction commits. Does nothing if the job is missing or finished, or while an open transaction is settling it. options: environment, and finish_active to let an active job finish without a retry.';
