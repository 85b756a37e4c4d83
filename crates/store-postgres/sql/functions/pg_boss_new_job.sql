-- Converts an inserted row to the core's `NewJob`. A column that is null takes the queue's setting.
create or replace function pg_boss_new_job(job jsonb, policy text) returns jsonb
language plpgsql volatile as $$
declare
    start_at bigint := pg_boss_start(job);
    retention bigint := option_time(job, 'keep_until') - coalesce(start_at, now_millis());
    fixed pg_catalog.jsonb := '{"state": "created", "retry_count": 0, "blocked": false, "blocking": false, "pending_dependencies": 0}';
    other pg_catalog.record;
begin
    fixed := fixed || jsonb_build_object('policy', policy);
    -- The server sets the creation time, so only the current time is accepted for it.
    if (job ->> 'created_on')::timestamptz between now() - interval '1 minute' and clock_timestamp() + interval '1 minute' then
        job := job - 'created_on';
    end if;
    select c.key, c.value into other from jsonb_each(job - array['id', 'name', 'priority', 'data', 'retry_limit', 'retry_delay', 'retry_backoff',
            'retry_delay_max', 'expire_seconds', 'deletion_seconds', 'singleton_key', 'group_id', 'group_tier', 'start_after', 'keep_until',
            'dead_letter', 'heartbeat_seconds']) c
        where c.value <> 'null' and c.value is distinct from fixed -> c.key limit 1;
    if found then
        perform pg_boss_refuse(format('inserting a job whose %s is %s', other.key, left(other.value::text, 100)), case
            when other.key = 'singleton_on' then 'Use send() with singletonSeconds.'
            when other.key in ('blocked', 'blocking', 'pending_dependencies') then 'Use flow().'
            else 'Omit that column, or use send() or insert().' end);
    elsif retention not between 1000 and 3155760000000 then
        raise exception using errcode = '22023', message = format(
            'keep_until is %s: it has to be 1 second to 100 years after start_after', job -> 'keep_until');
    elsif job ->> 'group_tier' is not null and job ->> 'group_id' is null then
        raise exception using errcode = '22023', message = format('group_tier is %s: it requires group_id', job -> 'group_tier');
    end if;
    return new_job(jsonb_strip_nulls(jsonb_build_object(
        'id', job -> 'id', 'priority', job -> 'priority', 'start_at', at(start_at), 'retention', retention / 1000.0,
        'singleton_key', nullif(job ->> 'singleton_key', ''), 'retry_limit', job -> 'retry_limit', 'retry_backoff', job -> 'retry_backoff',
        'retry_delay', job -> 'retry_delay', 'retry_delay_max', job -> 'retry_delay_max',
        'expire_in', option_integer(job, 'expire_seconds', 1, 1209600), 'heartbeat', option_integer(job, 'heartbeat_seconds', 1, 1209600),
        'delete_after', option_integer(job, 'deletion_seconds', 0, 2147483647), 'dead_letter', replace(job ->> 'dead_letter', '/', '~'),
        'group', case when job ->> 'group_id' is not null then jsonb_build_object('id', job -> 'group_id', 'tier', job -> 'group_tier') end))
        || jsonb_build_object('data', job -> 'data'), new_job_id());
end $$;
