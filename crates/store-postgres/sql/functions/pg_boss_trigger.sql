-- The function of all triggers on an application's views. Their argument is the environment. It runs with the caller's
-- rights, because converting a row to JSON can call casts that the caller has defined.
create or replace function pg_boss_trigger() returns trigger
language plpgsql volatile set search_path = @schema@, pg_temp as $$
declare
    inserted pg_catalog.jsonb;
begin
    if tg_table_name = 'queue' then
        perform pg_boss_refuse(format('%s on %I.queue', tg_op, tg_table_schema),
            'Use createQueue(), updateQueue(), pauseQueue(), resumeQueue() or deleteQueue().');
    elsif tg_table_name = 'schedule' and tg_op = 'DELETE' then
        perform pg_boss_unschedule(tg_argv[0], old.name, old.key);
        return old;
    elsif tg_table_name = 'schedule' then
        perform pg_boss_refuse(format('%s on %I.schedule', tg_op, tg_table_schema), 'Use schedule().');
    elsif tg_table_name in ('queue_stats', 'version') then
        perform pg_boss_refuse(format('%s on %I.%I', tg_op, tg_table_schema, tg_table_name), 'The server maintains it: remove the statement.');
    end if;
    perform set_config('millpond.writes_views', 'on', true);
    if tg_op = 'INSERT' then
        inserted := pg_boss_insert(tg_argv[0], to_jsonb(new));
        if inserted is null then
            return null;
        end if;
        return jsonb_populate_record(new, inserted);
    elsif tg_op = 'DELETE' then
        if pg_boss_edit(tg_argv[0], to_jsonb(old), null) then
            return old;
        end if;
    elsif pg_boss_edit(tg_argv[0], to_jsonb(old), to_jsonb(new)) then
        return new;
    end if;
    return null;
end $$;
