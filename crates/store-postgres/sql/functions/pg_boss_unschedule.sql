-- Requests the deletion of a schedule.
create or replace function pg_boss_unschedule(environment text, queue text, key text) returns void
language plpgsql volatile strict security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer := environment_number(environment);
    named pg_catalog.text := replace(queue, '/', '~');
begin
    perform job_queue(target, named, 'queue'), job_text(to_jsonb(nullif(key, '')), 'key', 1024);
    perform put_job_command(target, jsonb_build_object('unschedule', jsonb_build_array(named, key)));
end $$;
