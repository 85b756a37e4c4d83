-- Sends an inserted row. Returns it with its defaults, or null if a stored job has its ID.
create or replace function pg_boss_insert(environment text, job jsonb) returns jsonb
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer := environment_number(environment);
    queue pg_catalog.text := replace(job ->> 'name', '/', '~');
    found_queue pg_catalog.record := job_queue(target, queue, 'queue');
    made pg_catalog.jsonb := pg_boss_new_job(job, found_queue.policy);
    id pg_catalog.uuid := made ->> 'id';
begin
    perform check_job_fits(target, queue, found_queue.policy, made);
    -- The intake is read first, so that a deletion which the server applies between the two lookups is not missed.
    if job ->> 'id' is not null
        and coalesce((pending_deletion(target, queue, id::text)).is_reused, job_delivery(target, found_queue.number, id) is not null) then
        -- Skipping the second half of a move would lose the job.
        if exists (select from pending_changes(target, id::text) c where c.transaction = pg_current_xact_id()
            and c.command #>> '{edit,0}' <> replace(job ->> 'name', '/', '~') and c.command #>> '{edit,1,action}' = 'delete') then
            raise exception using errcode = '23505', message = format('cannot move job %s: queue %s has a job with that ID', id, job ->> 'name');
        end if;
        return null;
    end if;
    perform put_job_command(target, jsonb_build_object('send', jsonb_build_array(queue, jsonb_build_array(made))));
    return pg_boss_sent(queue, (select record_json(r.value) -> 'job_queue' from record r
        where r.environment = target and r.key = 'job_queue/' || lpad(to_hex(found_queue.number), 8, '0')), made, now_millis());
end $$;
