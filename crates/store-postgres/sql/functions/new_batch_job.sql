-- Converts a member of `batch`, or without that a final job, to its queue and its `NewJob`. The digest and the derived ID
-- are those of the core's `derived_ids`, so that a transaction can repeat an HTTP request.
create or replace function new_batch_job(target integer, given jsonb, batch uuid default null) returns jsonb
language plpgsql volatile as $$
declare
    queue pg_catalog.text;
    job pg_catalog.jsonb;
    repeat bigint;
    digest pg_catalog.bytea;
    id pg_catalog.bytea;
begin
    perform check_job_fields(given, case when batch is null then array['queue'] else array['digest', 'queue', 'repeat'] end);
    queue := job_text(given -> 'queue', 'queue', 255);
    repeat := option_integer(given, 'repeat', 0, 9007199254740991);
    if queue is null then
        raise exception using errcode = '22023', message = 'queue is required';
    elsif given ->> 'debounce_delay' is not null then
        raise exception using errcode = '22023', message = 'option debounce_delay is not allowed in a batch';
    elsif given ->> 'digest' !~ '^[0-9a-fA-F]{64}$' then
        raise exception using errcode = '22023', message = format(
            'digest is %s: it has to be 64 hexadecimal digits', left((given -> 'digest')::text, 100));
    elsif given ->> 'digest' is not null and given ->> 'id' is null and repeat is null then
        raise exception using errcode = '22023', message = 'digest requires id or repeat';
    elsif given ->> 'id' is not null and repeat is not null then
        raise exception using errcode = '22023', message = 'repeat cannot be combined with id';
    end if;
    job := new_job(given - array['digest', 'queue', 'repeat'], new_job_id());
    perform check_job_fits(target, queue, (job_queue(target, queue, 'queue')).policy, job);
    digest := decode(given ->> 'digest', 'hex');
    if repeat is not null then
        if digest is null then
            select sha256(string_agg(int8send(length(bytes)) || bytes, '' order by p.ordinality)) into digest
                from unnest(array[queue, job ->> 'data', job ->> 'key', job ->> 'dedup_key', job #>> '{group,id}']) with ordinality p(part),
                    convert_to(coalesce(p.part, ''), 'UTF8') bytes;
        end if;
        -- A UUIDv7 with the batch's time. The padding includes the ID of the adding member, which is zero.
        id := substr(uuid_send(batch), 1, 6) || substr(sha256(digest || uuid_send(batch) || decode(lpad(to_hex(repeat), 64, '0'), 'hex')), 23);
        id := set_byte(set_byte(id, 6, get_byte(id, 6) & 15 | 112), 8, get_byte(id, 8) & 63 | 128);
        job := job || jsonb_build_object('id', encode(id, 'hex')::uuid);
    end if;
    if digest is null then
        return jsonb_build_object('queue', queue, 'job', job);
    end if;
    return jsonb_build_object('queue', queue, 'job', job, 'digest', array(select get_byte(digest, n) from generate_series(0, 31) n));
end $$;
