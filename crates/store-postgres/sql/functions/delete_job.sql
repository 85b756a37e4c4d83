create or replace function delete_job(queue text, id uuid, options jsonb default '{}') returns boolean
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    perform check_options(options, array['confirmed', 'environment', 'lease_generation', 'retry_count']);
    return settle_job(queue, id, 'delete', null, options);
end $$;
comment on function delete_job(text, uuid, jsonb) is
'Deletes an active job when this transaction commits. Its result and options are those of complete_job, except null_output.';
