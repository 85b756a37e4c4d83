-- Reads `allowed_pg_boss_sends` with the caller's rights and snapshot. Its plan is kept, and would otherwise take longer to make
-- than most queries of `pg_boss_job` take to run.
create or replace function pg_boss_sends(wanted text) returns setof allowed_pg_boss_sends
language plpgsql stable rows 10 set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off
set plan_cache_mode = force_generic_plan as $$
begin
    return query select * from allowed_pg_boss_sends s where s.environment = wanted;
end $$;
