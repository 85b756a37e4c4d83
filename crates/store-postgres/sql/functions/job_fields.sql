-- The fields of a job, other than `data`.
create or replace function job_fields() returns text[]
language sql immutable as $$
    select array['dead_letter', 'debounce', 'delay', 'delete_after', 'expire_in', 'group', 'heartbeat', 'id', 'priority', 'retention',
                 'retry_backoff', 'retry_delay', 'retry_delay_max', 'retry_limit', 'singleton_key', 'start_at', 'throttle',
                 'on_complete', 'rerun_lost', 'retry_factor_permille', 'dedup_key', 'dedup_window', 'trace_context',
                 'debounce_delay', 'debounce_delay_max', 'on_failure', 'on_failure_task', 'cost', 'declared_options',
                 'delete_failed_after']
$$;
