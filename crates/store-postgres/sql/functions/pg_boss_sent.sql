-- Returns the row of pg-boss's `job` for a `NewJob` that the server has not stored yet. `stored` is its queue's record.
create or replace function pg_boss_sent(queue text, stored jsonb, job jsonb, sent_at bigint) returns jsonb
language plpgsql stable parallel safe set search_path = @schema@, pg_temp as $$
declare
    settings pg_catalog.jsonb := stored -> 'settings' || coalesce(job -> 'options', '{}');
    start_at bigint := coalesce((job #>> '{start,at}')::bigint, sent_at);
    parents integer := coalesce((job ->> 'pending_parents')::integer, 0);
begin
    return jsonb_build_object(
        'id', job -> 'id', 'name', replace(queue, '~', '/'), 'priority', coalesce(job -> 'priority', '0'), 'data', (job ->> 'data')::jsonb,
        'state', 'created', 'retry_limit', settings -> 'retry_limit', 'retry_count', 0,
        'retry_delay', pg_boss_seconds(settings ->> 'retry_delay'), 'retry_backoff', settings -> 'retry_backoff',
        'retry_delay_max', pg_boss_seconds(settings ->> 'retry_delay_max'), 'expire_seconds', pg_boss_seconds(settings ->> 'expire_in'),
        'deletion_seconds', pg_boss_seconds(settings ->> 'delete_after'), 'singleton_key', job -> 'key',
        'singleton_on', at(sent_at - sent_at % (job ->> 'throttle')::bigint) at time zone 'UTC',
        'group_id', job #> '{group,id}', 'group_tier', job #> '{group,tier}', 'start_after', at(start_at), 'created_on', at(sent_at),
        'keep_until', at(start_at + (settings ->> 'retention')::bigint), 'dead_letter', replace(settings ->> 'dead_letter', '~', '/'),
        'policy', stored -> 'policy', 'heartbeat_seconds', pg_boss_seconds(settings ->> 'heartbeat'),
        'blocked', parents > 0, 'blocking', coalesce(job -> 'blocking', 'false'), 'pending_dependencies', parents,
        'trace_context', job -> 'trace_context');
end $$;
