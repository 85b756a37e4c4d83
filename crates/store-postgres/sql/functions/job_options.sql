-- The core's `JobOptions`. 3155760000 seconds are 100 years, and 1209600 are 14 days.
create or replace function job_options(job jsonb) returns jsonb
language plpgsql stable as $$
declare
    options pg_catalog.jsonb := '{}';
    field pg_catalog.text;
    value pg_catalog.jsonb;
begin
    for field in select jsonb_object_keys(job) loop
        value := case
            when field = 'retry_limit' then to_jsonb(option_integer(job, field, 0, 2147483647))
            when field = 'retry_factor_permille' then to_jsonb(option_integer(job, field, 1000, 1000000))
            when field = 'cost' then to_jsonb(option_integer(job, field, 0, 1000000000000))
            when field in ('retry_backoff', 'rerun_lost') then to_jsonb(option_boolean(job, field))
            when field in ('retry_delay', 'retry_delay_max', 'delete_after', 'delete_failed_after')
                then to_jsonb(job_millis(job, field, 0, 3155760000))
            when field = 'retention' then to_jsonb(job_millis(job, field, 1, 3155760000))
            when field in ('expire_in', 'heartbeat') then to_jsonb(job_millis(job, field, 1, 1209600))
            when field in ('dead_letter', 'on_complete', 'on_failure', 'on_failure_task')
                then to_jsonb(job_text(job -> field, 'option ' || field, 255)) end;
        -- For these, null clears the queue's setting.
        if value is not null or field in ('cost', 'dead_letter', 'heartbeat', 'on_complete', 'on_failure', 'on_failure_task',
                                          'delete_failed_after', 'retry_delay_max', 'retry_factor_permille') then
            options := options || jsonb_build_object(field, value);
        end if;
    end loop;
    return options;
end $$;
