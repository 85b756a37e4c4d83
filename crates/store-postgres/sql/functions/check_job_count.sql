create or replace function check_job_count(jobs jsonb, fewest integer) returns void
language plpgsql immutable as $$
begin
    if jsonb_typeof(jobs) is distinct from 'array' then
        raise exception using errcode = '22023', message = format('jobs is %s: it has to be a JSON array', left(coalesce(jobs, 'null')::text, 100));
    elsif jsonb_array_length(jobs) not between fewest and 1000 then
        raise exception using errcode = '22023', message = format('jobs has %s items: it has to have %s to 1000', jsonb_array_length(jobs), fewest);
    elsif octet_length(jobs::text) > 16777216 then
        raise exception using errcode = '22023', message = format('jobs has %s bytes: at most 16777216', octet_length(jobs::text));
    end if;
end $$;
