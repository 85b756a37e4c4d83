-- No table changes, but an earlier version cannot read a job entry that has a checksum.

-- Generated from sql/functions/now_millis.sql
-- Rounds down, as the server does, so that the time of a send is never in the future.
create or replace function now_millis() returns bigint
language sql volatile as $$
    select floor(extract(epoch from clock_timestamp()) * 1000)::bigint
$$;
-- End of generated text.

-- Generated from sql/functions/schema_version.sql
-- Returns the number of the last migration. A schema-only copy keeps this, but not the rows of `migration`.
create or replace function schema_version() returns integer
language sql immutable
return 20;
-- End of generated text.
