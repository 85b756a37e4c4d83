create or replace function grant_send(role name, environment text default null) returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform grant_environment(role, environment, send_only => true);
    execute format('grant usage on schema %I to %I', @name@, role);
    execute format('grant execute on function send, send_bytes, send_batch, send_job, send_jobs, send_flow, publish_job, job_queue_uid, '
        || 'create_job_batch, add_to_job_batch to %I', role);
    if is_granted(role, environment_number(environment, even_importing => true)) then
        raise warning using message = format('role %s keeps its full access to environment %s', role, environment_name(environment)),
            hint = format('To limit it to sends, call %I.revoke_access for it and for any role from which it inherits access, and then grant_send again.', @name@);
    end if;
end $$;
comment on function grant_send(name, text) is
'Lets a role send messages and jobs to an environment (the default one, unless another is named), but not read, settle or cancel them. Only for the owner of the schema.';
