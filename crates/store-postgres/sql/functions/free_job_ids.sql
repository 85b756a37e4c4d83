-- Prepares a command that sends jobs under the IDs of jobs that a statement has deleted. That deletion is skipped if the old
-- job starts first, and the new job would then be dropped as a duplicate, so this adds an unconditional one.
create or replace function free_job_ids(target integer, data bytea) returns void
language plpgsql volatile as $$
declare
    sent pg_catalog.record;
    deletion pg_catalog.record;
begin
    for sent in select c.queue, c.job ->> 'id' as id from command_jobs(data) c loop
        deletion := pending_deletion(target, sent.queue, sent.id);
        perform follow_command(target, deletion.number);
        if not deletion.is_reused then
            perform put_job_command(target, jsonb_build_object('settle', jsonb_build_array(sent.queue,
                jsonb_build_object('action', 'delete', 'jobs', jsonb_build_array(jsonb_build_object('id', sent.id))))));
        end if;
    end loop;
end $$;
