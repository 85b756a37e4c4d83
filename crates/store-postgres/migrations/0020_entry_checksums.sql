-- No table changes, but an earlier version cannot read a job entry that has a checksum.

-- Generated from sql/functions/schema_version.sql
-- Returns the number of the last migration. A schema-only copy keeps this, but not the rows of `migration`.
create or replace function schema_version() returns integer
language sql immutable
return 20;
-- End of generated text.
