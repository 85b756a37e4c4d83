-- Converts a member or the final job of a batch to its queue and its `NewJob`.
create or replace function new_batch_job(target integer, given jsonb) returns jsonb
language plpgsql volatile as $$
declare
    queue pg_catalog.text;
    job pg_catalog.jsonb;
begin
    perform check_job_fields(given, array['digest', 'queue']);
    queue := job_text(given -> 'queue', 'queue', 255);
    if queue is null then
        raise exception using errcode = '22023', message = 'queue is required';
    elsif given ->> 'debounce_delay' is not null then
        raise exception using errcode = '22023', message = 'option debounce_delay is not allowed in a batch';
    elsif given ->> 'digest' !~ '^[0-9a-fA-F]{64}$' then
        raise exception using errcode = '22023', message = format(
            'digest is %s: it has to be 64 hexadecimal digits', left((given -> 'digest')::text, 100));
    elsif given ->> 'digest' is not null and given ->> 'id' is null then
        raise exception using errcode = '22023', message = 'digest requires id';
    end if;
    job := new_job(given - 'queue' - 'digest', new_job_id());
    perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
    if given ->> 'digest' is null then
        return jsonb_build_object('queue', queue, 'job', job);
    end if;
    return jsonb_build_object('queue', queue, 'job', job,
        'digest', array(select get_byte(decode(given ->> 'digest', 'hex'), n) from generate_series(0, 31) n));
end $$;
