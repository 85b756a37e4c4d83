-- Each subscriber's job gets its ID here, so that it can be selected and changed while it is in the intake.
create or replace function publish_job(event text, job jsonb, options jsonb default '{}') returns void
language plpgsql volatile security definer set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
declare
    target integer;
    made pg_catalog.jsonb;
    subscriber pg_catalog.record;
    ids pg_catalog.jsonb := '{}';
begin
    perform check_options(options, array['environment']);
    target := send_environment(options ->> 'environment');
    perform job_text(to_jsonb(coalesce(event, '')), 'event', 255);
    perform check_job_fields(job, '{}');
    made := new_job(job, null);
    for subscriber in select q.name, r.stored ->> 'policy' as policy
        from (select record_json(t.value) -> 'job_queue' as stored from record t
            where t.environment = target and t.key >= 'job_queue/' and t.key < 'job_queue0' offset 0) r
        join queue q on q.environment = target and q.number = (r.stored -> 'queue')::bigint
        where r.stored -> 'events' ? event and not q.deleted
    loop
        perform check_job_fits(target, subscriber.name, subscriber.policy, made);
        ids := ids || jsonb_build_object(subscriber.name, coalesce((made ->> 'id')::uuid, new_job_id()));
    end loop;
    perform put_job_command(target, jsonb_build_object('publish', jsonb_build_array(event, made, ids)));
end $$;
comment on function publish_job(text, jsonb, jsonb) is
'Sends a job to every queue that subscribes to the event when this transaction commits. options: environment.';
