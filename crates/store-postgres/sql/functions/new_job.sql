-- Converts a job with the HTTP API's field names to the core's `NewJob`. The caller has rejected unknown fields.
create or replace function new_job(job jsonb, default_id uuid) returns jsonb
language plpgsql volatile as $$
declare
    made pg_catalog.jsonb := '{}';
    throttle bigint;
    debounce bigint;
begin
    if job ->> 'id' !~ '^([0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|[0-9a-fA-F]{32})$' then
        raise exception using errcode = '22023', message = format('option id is %s: it has to be a UUID', left((job -> 'id')::text, 100));
    end if;
    if job - 'data' - 'id' <> '{}' then
        throttle := job_millis(job, 'throttle', 1, 3155760000);
        if throttle % 1000 <> 0 then
            raise exception using errcode = '22023', message = format('option throttle is %s: it has to be whole seconds', job -> 'throttle');
        elsif option_boolean(job, 'debounce') and throttle is null then
            raise exception using errcode = '22023', message = 'option debounce requires option throttle';
        elsif job ->> 'dedup_window' is not null and job ->> 'dedup_key' is null then
            raise exception using errcode = '22023', message = 'option dedup_window requires option dedup_key';
        end if;
        if job ->> 'debounce_delay' is not null then
            debounce := job_millis(job, 'debounce_delay', 0, 3155760000);
            if job ->> 'singleton_key' is null then
                raise exception using errcode = '22023', message = 'option debounce_delay requires option singleton_key';
            elsif coalesce(job ->> 'delay', job ->> 'start_at', job ->> 'throttle', job ->> 'dedup_key') is not null then
                raise exception using errcode = '22023',
                    message = 'option debounce_delay cannot be combined with delay, start_at, throttle or dedup_key';
            end if;
        elsif job ->> 'debounce_delay_max' is not null then
            raise exception using errcode = '22023', message = 'option debounce_delay_max requires option debounce_delay';
        end if;
        made := jsonb_strip_nulls(jsonb_build_object(
            'priority', option_integer(job, 'priority', -2147483648, 2147483647),
            'has_zero_priority', case when job ->> 'priority' = '0' then true end,
            'start', case when job ?| array['delay', 'start_at'] then job_start(job) end,
            'key', job_text(job -> 'singleton_key', 'option singleton_key', 1024),
            'throttle', throttle,
            'dedup_key', case when job ? 'dedup_key' then job_text(job -> 'dedup_key', 'option dedup_key', 1024) end,
            'dedup_window', case when job ? 'dedup_window' then job_millis(job, 'dedup_window', 1, 3155760000) end,
            'trace_context', case when job -> 'trace_context' <> 'null' then job_trace_context(job -> 'trace_context') end,
            'debounce', option_boolean(job, 'debounce'),
            'debounce_delay', debounce,
            'debounce_delay_max', case when debounce is not null then job_millis(job, 'debounce_delay_max', debounce / 1000.0, 3155760000) end,
            'declared_options', case when job -> 'declared_options' <> 'null' then job_setting_set(job -> 'declared_options') end,
            'group', case when job -> 'group' <> 'null' then job_group(job -> 'group') end))
            || jsonb_build_object('options', job_options(job));
    end if;
    return made || jsonb_build_object('id', coalesce((job ->> 'id')::uuid, default_id), 'data', job_payload(job -> 'data', 'data', 4194304));
end $$;
