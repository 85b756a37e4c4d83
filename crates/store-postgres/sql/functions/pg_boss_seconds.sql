-- A stored duration as pg-boss's integer seconds.
create or replace function pg_boss_seconds(millis text) returns integer
language sql immutable parallel safe
return case when millis::bigint > 2147483647000 then 2147483647 else (millis::bigint / 1000)::integer end;
