//! Schema migrations. Never edit a released migration; add a new one.
//!
//! Functions and views are edited in `sql/`, and `make generate` copies them into the new migration (`sql/README.md`).

pub(crate) mod empty_copy;
pub(crate) mod owners;
pub(crate) mod row_security;
pub(crate) mod views;

use std::time::Duration;

use millpond_store::{StoreCause, StoreError, StoreErrorKind};

use self::owners::check_owner;
use crate::row::get;
use crate::session::{Session, quoted};

/// One migration. `@schema@` is replaced with the schema's quoted name.
struct Step {
    name: &'static str,
    sql: &'static str,
}

/// All migrations, numbered from 1.
const STEPS: &[Step] = &[
    Step { name: "tables", sql: include_str!("../migrations/0001_tables.sql") },
    Step { name: "functions", sql: include_str!("../migrations/0002_functions.sql") },
    Step { name: "views", sql: include_str!("../migrations/0003_views.sql") },
    Step { name: "records_and_keys", sql: include_str!("../migrations/0004_records_and_keys.sql") },
    Step { name: "jobs", sql: include_str!("../migrations/0005_jobs.sql") },
    Step { name: "batches", sql: include_str!("../migrations/0006_batches.sql") },
    Step { name: "work_pools", sql: include_str!("../migrations/0007_work_pools.sql") },
    Step { name: "checksums", sql: include_str!("../migrations/0008_checksums.sql") },
    Step { name: "sharing", sql: include_str!("../migrations/0009_sharing.sql") },
    Step { name: "relay", sql: include_str!("../migrations/0010_relay.sql") },
    Step { name: "pg_boss", sql: include_str!("../migrations/0011_pg_boss.sql") },
    Step { name: "job_columns", sql: include_str!("../migrations/0012_job_columns.sql") },
    Step { name: "move_jobs", sql: include_str!("../migrations/0013_move_jobs.sql") },
    Step { name: "job_controls", sql: include_str!("../migrations/0014_job_controls.sql") },
    Step { name: "hosted", sql: include_str!("../migrations/0015_hosted.sql") },
    Step { name: "turns", sql: include_str!("../migrations/0016_turns.sql") },
    Step { name: "index_turns", sql: include_str!("../migrations/0017_index_turns.sql") },
    Step { name: "job_batches", sql: include_str!("../migrations/0018_job_batches.sql") },
    Step { name: "send_access", sql: include_str!("../migrations/0019_send_access.sql") },
    Step { name: "entry_checksums", sql: include_str!("../migrations/0020_entry_checksums.sql") },
];

/// The migrations that take long on a large schema. Each is committed alone, so that earlier locks do not block
/// applications meanwhile, and a later failure does not undo it.
const LONG_STEPS: [i32; 2] = [13, 17];

/// The tables that each migration locks with a timeout too short for autovacuum to yield.
const LOCKED_TABLES: [(i32, &str); 5] =
    [(12, "delivery"), (12, "message"), (13, "record"), (15, "relay_server"), (16, "delivery")];

/// The statement timeout of migrations, whose duration depends on the amount of stored data.
pub(crate) const STATEMENT_TIMEOUT: Duration = Duration::from_hours(24);

/// The oldest supported PostgreSQL version and the newest tested one, as in `server_version_num`.
const VERSION_MIN: i32 = 140_000;
const VERSION_TESTED: i32 = 189_999;

/// Checks that this version can serve the schema, and creates it if it is missing. An existing schema is not migrated,
/// since a server of an earlier version may be using it.
pub(crate) fn prepare(session: &Session, schema: &str) -> Result<(), StoreError> {
    check_version(session)?;
    check_owner(session, schema)?;
    row_security::check_policies(session, schema)?;
    // The first read of a table, which fails if a restore has left it to another role.
    recorded(session, schema).map_err(|error| owners::explain(session, schema, error))?;
    empty_copy::adopt(session, schema)?;
    match applied(session, schema)? {
        0 => migrate(session, schema),
        applied => check_not_later(schema, applied, known()),
    }
}

/// Checks that no later version has migrated the schema.
pub(crate) fn check_supported(session: &Session, schema: &str) -> Result<(), StoreError> {
    check_not_later(schema, applied(session, schema)?, known())
}

/// Returns whether the schema's tables have been dropped or truncated.
pub(crate) fn is_missing(session: &Session, schema: &str) -> Result<bool, StoreError> {
    Ok(recorded(session, schema)?.unwrap_or(0) == 0)
}

/// Returns whether migrations are missing.
pub(crate) fn is_behind(session: &Session, schema: &str) -> Result<bool, StoreError> {
    Ok(applied(session, schema)? < known())
}

/// Applies the missing migrations. For an existing schema, the caller must be its only server.
pub(crate) fn migrate(session: &Session, schema: &str) -> Result<(), StoreError> {
    let known = known();
    loop {
        let before = applied(session, schema)?;
        check_not_later(schema, before, known)?;
        if before == known {
            return check_owner(session, schema);
        }
        let last = LONG_STEPS
            .into_iter()
            .flat_map(|long| [long - 1, long])
            .find(|last| (1..*last).contains(&before));
        let Err(error) = migrate_to(session, schema, last.unwrap_or(known)) else { continue };
        if session.batch("rollback", "finishing a migration").is_err() {
            // The connection is lost, and only the first error says why.
            return Err(error);
        }
        // If several servers start at once, those that lose the race get an error, and then find the
        // migration applied.
        if applied(session, schema)? == before {
            return Err(owners::explain(session, schema, error));
        }
    }
}

/// Checks that the schema has exactly this version's migrations, without changing it.
pub(crate) fn check_current(session: &Session, schema: &str) -> Result<(), StoreError> {
    row_security::check_policies(session, schema)?;
    let (applied, known) = (applied(session, schema)?, known());
    check_not_later(schema, applied, known)?;
    let what = match applied {
        0 => format!("the database has no Millpond schema {schema}"),
        step if step < known => format!(
            "the schema {schema} is from an earlier version of Millpond: start a server on it once to migrate it"
        ),
        _ => return Ok(()),
    };
    let error = StoreError::new(StoreErrorKind::Unavailable, what);
    Err(if applied == 0 { error } else { error.with_cause(StoreCause::OlderVersion) })
}

/// Returns the number of migrations that this version knows.
pub(crate) fn known() -> i32 {
    i32::try_from(STEPS.len()).unwrap_or(i32::MAX)
}

fn check_not_later(schema: &str, applied: i32, known: i32) -> Result<(), StoreError> {
    if applied <= known {
        return Ok(());
    }
    let what = format!(
        "the schema {schema} was migrated to step {applied} by a later version of Millpond; this one supports {known}"
    );
    Err(StoreError::new(StoreErrorKind::Corrupt, what).with_cause(StoreCause::NewerVersion))
}

/// Migrates in one transaction. A concurrent server blocks on creating the same objects or, if they exist, on
/// the lock of the table `migration`.
fn migrate_to(session: &Session, schema: &str, last: i32) -> Result<(), StoreError> {
    let context = "migrating the schema";
    session.batch("begin", context)?;
    let exists = session.query("select 1 from pg_namespace where nspname = $1", &[&schema], context)?;
    if exists.is_empty() {
        check_may_create(session, schema)?;
        session.batch(&format!("create schema {}", quoted(schema)), context)?;
    }
    check_owner(session, schema)?;
    let applied = match applied(session, schema)? {
        0 => 0,
        _ => {
            // Readers pass. The relay reads it while it locks `relay_server`, which a migration may have to alter.
            session.batch(&format!("lock table {}.migration in exclusive mode", quoted(schema)), context)?;
            applied(session, schema)?
        }
    };
    for (number, table) in LOCKED_TABLES {
        if applied > 0 && (applied + 1..=last).contains(&number) {
            interrupt_autovacuum(session, table)?;
        }
    }
    for (step, number) in STEPS.iter().zip(1..=last) {
        if number > applied {
            tracing::info!(schema, step = step.name, "applying a schema migration");
            // The schema's name can contain `$$`, which would end a function body.
            let sql = step.sql.replace("$$", &body_quote(schema));
            let sql = sql.replace("@schema@", &quoted(schema)).replace("@name@", &literal(schema));
            session.batch(&sql, context)?;
            let insert = "insert into migration (number, name) values ($1, $2)";
            session.query(insert, &[&number, &step.name], context)?;
        }
    }
    views::replace_if_free(session)?;
    session.batch("commit", context)
}

/// Keeps autovacuum off a table, if it exists yet, until the transaction ends. Autovacuum yields only to a lock request
/// that has waited for `deadlock_timeout`. This one can wait that long, because it blocks no reads or writes.
fn interrupt_autovacuum(session: &Session, table: &str) -> Result<(), StoreError> {
    let sql = format!(
        "do $$ declare usual text := current_setting('lock_timeout'); begin \
         perform set_config('lock_timeout', least(sum(setting::bigint), 2147483647)::text, true) \
         from pg_settings where name in ('deadlock_timeout', 'lock_timeout'); \
         if to_regclass('{table}') is not null then lock table {table} in share update exclusive mode; end if; \
         perform set_config('lock_timeout', usual, true); end $$"
    );
    session.batch(&sql, "waiting for a vacuum or a table lock before migrating the schema")
}

/// Names the remedies, which PostgreSQL's own "permission denied for database" does not.
pub(crate) fn check_may_create(session: &Session, schema: &str) -> Result<(), StoreError> {
    let sql = "select quote_ident(current_user), quote_ident(current_database()), quote_ident($1) \
               where not has_database_privilege(current_database(), 'create')";
    let rows = session.query(sql, &[&schema], "checking the role's privileges")?;
    let Some(row) = rows.first() else { return Ok(()) };
    let (role, database, name): (&str, &str, &str) = (get(row, 0)?, get(row, 1)?, get(row, 2)?);
    let what = format!(
        "permission denied to create the schema {name}: as an administrator, run \
         `create schema {name} authorization {role}` or `grant create on database {database} to {role}`"
    );
    Err(StoreError::new(StoreErrorKind::Unavailable, what))
}

/// Quotes an SQL string.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Returns a dollar quote for function bodies that does not occur in the schema's name.
fn body_quote(schema: &str) -> String {
    let quotes = (0_u32..).map(|number| format!("$f{number}$"));
    quotes.into_iter().find(|quote| !schema.contains(quote)).unwrap_or_default()
}

/// Returns the number of the last applied migration, or 0 if the tables do not exist.
///
/// An empty table `migration` is an error, until [`empty_copy::adopt`] has filled it.
pub(crate) fn applied(session: &Session, schema: &str) -> Result<i32, StoreError> {
    let recorded = recorded(session, schema)?;
    if recorded != Some(0) {
        return Ok(recorded.unwrap_or(0));
    }
    let what = if empty_copy::version(session, schema)?.is_some() {
        format!(
            "the schema {schema} has no rows, as after a truncation or a schema-only copy: start a server on it"
        )
    } else {
        format!(
            "the table {schema}.migration is empty, as during a restore or after a partial truncation: finish the \
             restore, or run `drop schema {} cascade`, which deletes every queue, and start again",
            quoted(schema)
        )
    };
    Err(StoreError::new(StoreErrorKind::Unavailable, what))
}

/// Returns the highest number in the table `migration`: 0 if it is empty, and `None` if it does not exist.
fn recorded(session: &Session, schema: &str) -> Result<Option<i32>, StoreError> {
    let context = "reading the schema's version";
    let table = format!("{}.migration", quoted(schema));
    let sql = "select to_regclass($1) is not null";
    let rows = session.query(sql, &[&table], context)?;
    if !rows.first().map_or(Ok(false), |row| get(row, 0))? {
        return Ok(None);
    }
    let sql = format!("select coalesce(max(number), 0) from {table}");
    let rows = session.query(sql.as_str(), &[], context)?;
    let recorded = rows.first().map(|row| get(row, 0)).transpose()?;
    if recorded == Some(0) {
        row_security::check_inactive(session, schema)?;
    }
    Ok(recorded)
}

pub(crate) fn check_version(session: &Session) -> Result<(), StoreError> {
    let context = "reading the server's version";
    let sql = "select current_setting('server_version_num')::int, current_setting('server_version'), \
               pg_is_in_recovery() or current_setting('transaction_read_only')::boolean, current_setting('fsync')::boolean, \
               current_setting('server_encoding')";
    let rows = session.query(sql, &[], context)?;
    let Some(row) = rows.first() else { return Err(StoreError::new(StoreErrorKind::Unavailable, context)) };
    let (number, version, read_only, flushes): (i32, String, bool, bool) =
        (get(row, 0)?, get(row, 1)?, get(row, 2)?, get(row, 3)?);
    let encoding: String = get(row, 4)?;
    check_number(number, &version)?;
    if encoding != "UTF8" {
        let what = format!("the database's encoding is {encoding}, but UTF8 is required");
        return Err(StoreError::new(StoreErrorKind::Corrupt, what));
    }
    if read_only {
        let what = "the database is read-only: it is a standby, or default_transaction_read_only is on";
        return Err(StoreError::new(StoreErrorKind::Unavailable, what));
    }
    if !flushes {
        tracing::warn!(
            "the database runs with fsync off: a power failure can lose acknowledged writes, unless the provider's \
             storage prevents it"
        );
    }
    Ok(())
}

fn check_number(number: i32, version: &str) -> Result<(), StoreError> {
    if number < VERSION_MIN {
        let what = format!("PostgreSQL {version} is too old: 14 or later is needed");
        return Err(StoreError::new(StoreErrorKind::Corrupt, what));
    }
    if number > VERSION_TESTED {
        tracing::warn!(version, "this PostgreSQL is newer than any that Millpond was tested on");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use millpond_test_postgres::Cluster;
    use millpond_test_wait::eventually;

    use super::*;
    use crate::PostgresSettings;
    use crate::connection::Target;
    use crate::pool::Pool;

    /// Type names that are SQL keywords. Other unqualified names are resolved on the search path of the
    /// function's first caller in a session.
    const WORDS: [&str; 7] = ["bigint", "boolean", "double", "integer", "interval", "numeric", "smallint"];

    #[test]
    fn variable_types_cannot_be_shadowed_through_the_search_path() {
        let mut found = 0;
        for step in STEPS {
            let mut lines = step.sql.lines().map(str::trim);
            while lines.any(|line| line == "declare") {
                for variable in lines.by_ref().take_while(|line| *line != "begin") {
                    let of = variable.split([' ', ';']).nth(1).unwrap_or_default();
                    assert!(
                        of.starts_with("pg_catalog.") || WORDS.contains(&of),
                        "{}: {variable}",
                        step.name
                    );
                    found += 1;
                }
            }
        }
        assert!(found > 50, "{found} variables");
    }

    /// Returns the rows of the application's pg-boss view, `jobs` and `messages`, as the application's role sees them.
    fn job_rows(cluster: &Cluster) -> Vec<Vec<Option<String>>> {
        let sql = "set role app; select to_jsonb(j)::text from pgboss.job j where id in (select id from millpond.jobs) \
                   union all select to_json(j)::text from millpond.jobs j \
                   union all select to_json(m)::text from millpond.messages m order by 1";
        cluster.sql("postgres", sql).expect("the views can be read")
    }

    /// Migrates while an application reads `first` and then `second`, which the migration locks in the opposite order.
    /// Only the migration can give way.
    fn migrate_during_reads(cluster: &Cluster, session: &mut Session, step: i32, [first, second]: [&str; 2]) {
        let mut app = postgres::Client::connect(&cluster.url("postgres"), postgres::NoTls).unwrap();
        app.batch_execute(&format!("set deadlock_timeout = '1h'; begin; select count(*) from {first}"))
            .unwrap();
        std::thread::scope(|scope| {
            let migration = scope.spawn(move || migrate_to(session, "millpond", step));
            let waiting =
                format!("select 1 from pg_locks where not granted and relation = '{first}'::regclass");
            eventually("the migration waits", || {
                !cluster.sql("postgres", &waiting).unwrap().is_empty() || migration.is_finished()
            });
            app.batch_execute(&format!("select count(*) from {second}; commit")).unwrap();
            migration.join().unwrap().unwrap();
        });
    }

    /// Returns the data of release 0.2.0, at the last migration that keeps jobs in records.
    fn before_job_columns() -> (Cluster, Session) {
        let root = tempfile::tempdir().unwrap();
        let archive =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../testing/compat/fixtures/4facaf1/stored.tar.gz");
        assert!(Command::new("tar").args(["-xzf", archive]).current_dir(&root).status().unwrap().success());
        let cluster = Cluster::start().unwrap();
        cluster.sql("postgres", "create role app").unwrap();
        cluster.load_file("postgres", &root.path().join("dump.sql")).unwrap();
        let target = Target::parse(&cluster.url("postgres")).unwrap();
        let session = Pool::new(target, PostgresSettings::default(), String::new()).connect().unwrap();
        migrate_to(&session, "millpond", 11).unwrap();
        (cluster, session)
    }

    #[test]
    fn adding_the_job_columns_does_not_deadlock_with_a_reader() {
        let (cluster, mut session) = before_job_columns();
        migrate_during_reads(&cluster, &mut session, 12, ["millpond.message", "millpond.delivery"]);
        assert_eq!(applied(&session, "millpond").unwrap(), 12);
    }

    #[test]
    fn a_migration_makes_autovacuum_yield() {
        let (cluster, session) = before_job_columns();
        let run = |sql: &str| cluster.sql("postgres", sql).unwrap();
        migrate_to(&session, "millpond", 14).unwrap();
        // At this rate, the vacuum takes many minutes.
        run("alter table millpond.delivery set (fillfactor = 10, autovacuum_vacuum_threshold = 0, \
             autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1)");
        run("begin; insert into millpond.delivery select r.* from (table millpond.delivery limit 1) d, \
             generate_series(1, 10000) n, jsonb_populate_record(null::millpond.delivery, \
             to_jsonb(d) || jsonb_build_object('sequence', 1000000 + n)) r; rollback");
        run("alter system set autovacuum_naptime = 1");
        run("select pg_reload_conf()");
        let vacuuming = "select 1 from pg_stat_progress_vacuum where relid = 'millpond.delivery'::regclass";
        eventually("autovacuum runs", || !run(vacuuming).is_empty());
        migrate(&session, "millpond").unwrap();
    }

    #[test]
    fn the_version_of_an_empty_copy_is_recognized() {
        let cluster = Cluster::start().unwrap();
        let target = Target::parse(&cluster.url("postgres")).unwrap();
        let session = Pool::new(target, PostgresSettings::default(), String::new()).connect().unwrap();
        for number in [3, 9, 12, 13, 14].into_iter().chain(16..=known()) {
            migrate_to(&session, "millpond", number).unwrap();
            session.batch("truncate migration", "").unwrap();
            prepare(&session, "millpond").unwrap();
            assert_eq!(applied(&session, "millpond").unwrap(), number, "update schema_version.sql");
        }
        let later =
            "truncate migration; create or replace function schema_version() returns integer return 9999";
        session.batch(later, "").unwrap();
        assert_eq!(prepare(&session, "millpond").unwrap_err().known_cause(), Some(StoreCause::NewerVersion));
    }

    #[test]
    fn views_show_the_same_jobs_after_they_have_moved() {
        let (cluster, mut session) = before_job_columns();
        let run = |sql: &str| cluster.sql("postgres", sql).unwrap();
        run("select millpond.create_pg_boss_views('pgboss', 'orgs/default/projects/default/envs/default'); \
             grant usage on schema pgboss to app; grant all on pgboss.job to app");
        let before = job_rows(&cluster);
        assert!(before.len() > 40, "{before:?}");

        // A failure at the very end leaves every job in its records.
        run("create view millpond.obstacle as select * from millpond.allowed_pg_boss_ids");
        assert!(migrate(&session, "millpond").is_err());
        assert_eq!((applied(&session, "millpond").unwrap(), job_rows(&cluster)), (12, before.clone()));
        run("drop view millpond.obstacle");

        migrate_during_reads(&cluster, &mut session, 13, ["millpond.jobs", "pgboss.job"]);
        assert_eq!(job_rows(&cluster), before);
        let former = "select key from millpond.record where key ~ '^job/.{8}/(deferred|id|job|ready)/'";
        assert_eq!(run(former), Vec::<Vec<_>>::new());
        run("set role app; delete from pgboss.job where state = 'completed'");
        assert_eq!(run("select id from pgboss.job where state = 'completed'"), Vec::<Vec<_>>::new());
    }

    #[test]
    fn postgresql_14_and_later_are_supported() {
        assert!(check_number(140_000, "14.0").is_ok());
        assert!(check_number(200_001, "20.1").is_ok(), "with a warning");
        let refused = check_number(130_023, "13.23").expect_err("it is too old");
        assert_eq!(refused.kind, StoreErrorKind::Corrupt);
        assert!(refused.to_string().contains("13.23"), "{refused}");
    }
}
