-- Converts `declared_options` to the core's `SettingSet`, in which each setting has the bit at its position in this list.
create or replace function job_setting_set(names jsonb) returns integer
language plpgsql immutable as $$
declare
    settings pg_catalog.text[];
begin
    settings := array['priority', 'retry_limit', 'retry_delay', 'retry_backoff', 'retry_delay_max', 'expire_in', 'retention',
        'delete_after', 'heartbeat', 'dead_letter', 'retry_factor_permille', 'on_complete', 'rerun_lost', null, null, null, null, null, null, null,
        'on_failure', 'on_failure_task', 'cost', null, null, 'delete_failed_after'];
    if jsonb_typeof(names) <> 'array' or not names <@ to_jsonb(array_remove(settings, null)) then
        raise exception using errcode = '22023',
            message = format('option declared_options is %s: it has to be an array of the names of job options', left(names::text, 100));
    end if;
    return (select coalesce(bit_or(1 << (array_position(settings, n) - 1)), 0) from jsonb_array_elements_text(names) n);
end $$;
