-- The version is that of the adapter's `schemaVersion()`. `distinct` makes `for update` an error, as in `pg_boss_queue`.
create or replace view pg_boss_version as
select distinct e.environment, 48 as version, null::timestamptz as cron_on, null::timestamptz as bam_on, null::timestamptz as flow_on,
       null::timestamptz as reindex_on, null::timestamptz as monitor_backoff_on
from environments e;
comment on view pg_boss_version is 'One row for each environment, with the columns of pg-boss''s table version.';
