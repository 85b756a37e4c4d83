-- Reads `allowed_pg_boss_scans` with a kept plan, as `pg_boss_sends` does.
create or replace function pg_boss_scans() returns setof allowed_pg_boss_scans
language plpgsql stable rows 1 set search_path = @schema@, pg_temp set enable_seqscan = off set jit = off as $$
begin
    return query select * from allowed_pg_boss_scans;
end $$;
