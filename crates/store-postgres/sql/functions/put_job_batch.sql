-- Writes the command that adds jobs to a batch. With `created` it first creates the batch, which otherwise has to be stored or in
-- the intake. Batches belong to no queue, and sort newest first, so `entry` has the complement of the ID.
-- `creator` is the transaction that created the batch, if known, at which the search of the intake starts.
create or replace function put_job_batch(target integer, batch uuid, created jsonb, jobs jsonb, seal boolean, creator xid8 default null) returns void
language plpgsql volatile as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    prefix pg_catalog.bytea := convert_to(format('{"batch": ["%s"', batch), 'UTF8');
    entry pg_catalog.text := job_key(4294967295, 'batch', translate(batch::text, '0123456789abcdef-', 'fedcba9876543210'));
    stored pg_catalog.jsonb;
    is_pending boolean;
    ahead bigint;
    given pg_catalog.jsonb;
    members pg_catalog.jsonb[] := '{}';
    queue_number bigint;
    member_id pg_catalog.uuid;
    skipped pg_catalog.text;
begin
    perform check_job_count(jobs, 0);
    if created is null then
        -- One statement, because the server may be moving the batch from the intake to its record.
        select r.batch, r.batch is null and exists (select from intake i
                   where i.environment = target and i.transaction >= coalesce(creator, '0') and i.kind in (6, 7)
                       and substr(i.data, 1, length(prefix)) = prefix),
               (select i.id from intake i where i.environment = target and i.transaction > own and i.kind in (6, 7)
                   and substr(i.data, 1, length(prefix)) = prefix order by i.transaction desc, i.id desc limit 1)
            into stored, is_pending, ahead
            from (select (select record_json(t.value) #> '{job,1,batch}' from record t
                where t.environment = target and t.key = entry) as batch offset 0) r;
        if stored is null and not is_pending then
            raise exception using errcode = '42704', column = 'batch', message = format('there is no batch %s', batch);
        elsif stored -> 'cancelled' = 'true' then
            raise exception using errcode = '55000', message = format('batch %s was cancelled', batch);
        end if;
    end if;
    begin
        for given in select jsonb_array_elements(jobs) loop
            members := array_append(members, new_batch_job(target, given, batch));
        end loop;
    exception when invalid_parameter_value or undefined_object then
        raise exception using errcode = sqlstate, message = format('jobs[%s]: %s', cardinality(members), sqlerrm);
    end;
    -- A sealed batch accepts a repeat: jobs whose IDs are taken, or which it has skipped.
    if stored -> 'sealed' = 'true' then
        foreach given in array members loop
            queue_number := (job_queue(target, given ->> 'queue', 'queue')).number;
            member_id := given #>> '{job,id}';
            skipped := job_key(queue_number, 'skipped', format('%s/%s', batch, member_id));
            if job_delivery(target, queue_number, member_id) is null and not exists (select from record t
                    where t.environment = target and t.key >= skipped || '/' and t.key < skipped || '0') then
                raise exception using errcode = '55000', message = format('batch %s is sealed', batch);
            end if;
        end loop;
    end if;
    perform put_job_command(target, jsonb_build_object('batch', jsonb_build_array(batch,
        jsonb_build_object('new', created, 'jobs', members, 'seal', seal is true))), cardinality(members) + 1, behind => ahead);
end $$;
