-- Converts a member or the final job of a batch to its queue and its `NewJob`.
create or replace function new_batch_job(target integer, given jsonb) returns jsonb
language plpgsql volatile as $$
declare
    queue pg_catalog.text;
    job pg_catalog.jsonb;
begin
    perform check_job_fields(given, array['queue']);
    queue := job_text(given -> 'queue', 'queue', 255);
    if queue is null then
        raise exception using errcode = '22023', message = 'queue is required';
    elsif given ->> 'debounce_delay' is not null then
        raise exception using errcode = '22023', message = 'option debounce_delay is not allowed in a batch';
    end if;
    job := new_job(given - 'queue', new_job_id());
    perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
    return jsonb_build_object('queue', queue, 'job', job);
end $$;
