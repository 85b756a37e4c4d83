-- As option_millis. PostgreSQL 14 cannot read an interval of more than 2^31 seconds, so "30s" is read as a number.
create or replace function job_millis(job jsonb, field text, lowest double precision, highest double precision) returns bigint
language plpgsql stable as $$
begin
    if job ->> field ~ '^[0-9]{1,12}([.][0-9]{1,3})?s$' then
        job := jsonb_build_object(field, rtrim(job ->> field, 's')::numeric);
    end if;
    return option_millis(job, field, lowest, highest);
end $$;
