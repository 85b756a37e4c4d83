-- Checks that a job is an object without unknown fields. `others` are allowed besides `data` and job_fields.
create or replace function check_job_fields(job jsonb, others text[]) returns void
language plpgsql immutable as $$
begin
    if jsonb_typeof(job) is distinct from 'object' then
        raise exception using errcode = '22023', message = format('the job is %s: it has to be a JSON object', left(coalesce(job, 'null')::text, 100));
    elsif job - 'data' - job_fields() - others <> '{}' then
        perform check_options(job, array['data'] || job_fields() || others);
    end if;
end $$;
