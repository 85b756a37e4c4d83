//! Numbered migrations of the catalogue and of environment databases.
//!
//! A database's layout number is its `user_version`. Each step commits together with its number, so a crash leaves the
//! database at a whole layout and the next open continues from there.
//!
//! Both kinds of database share the numbers. The catalogue migrates at startup, before any environment, so an older
//! server refuses the whole directory instead of serving the environments that happen not to have been opened yet.

mod jobs;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::{Duration, Instant};

use millpond_store::{StoreCause, StoreError, StoreErrorKind};
use rusqlite::{Connection, Error, Transaction, TransactionBehavior};

use crate::backfill::{self, Mode};
use crate::connection::{get, set};
use crate::error::{before_commit, opening};
use crate::schema;

/// The `application_id` of Millpond's databases: "mpnd".
pub(crate) const APPLICATION_ID: i64 = 0x6d70_6e64;

/// The layout that the first step creates. Earlier ones were never released.
const FIRST_LAYOUT: i64 = 5;

/// Append a step to change the tables. Never edit a released one.
const STEPS: &[Step] = &[
    Step::of(schema::CATALOGUE, schema::ENVIRONMENT),
    Step::of(
        "create table access_key (id text primary key, value text not null) strict, without rowid",
        "create table record (key text primary key, value text not null) strict",
    ),
    Step::of(
        "",
        "alter table message add column checksum integer; alter table chunk add column checksum integer",
    ),
    jobs::ADD_COLUMNS,
    jobs::MOVE,
    jobs::ADD_TURNS,
    // No table changes, but version 0.4 would misread failed steps, the keys of suspended jobs and the scopes of steps.
    Step::of("", ""),
    // No table changes, but an earlier version would ignore the commits in a redo log.
    Step::of("", ""),
    // No table changes, but an earlier version cannot read a job entry that has a checksum.
    Step::of("", ""),
    #[cfg(test)]
    tests::MOVE_ROWS_OUT,
    #[cfg(test)]
    tests::MOVE_ROWS_BACK,
];

/// The layout that this version reads and writes.
pub(crate) const LAYOUT: i64 = FIRST_LAYOUT + STEPS.len() as i64 - 1;

/// The SQL that leads to the next layout. Either part may be empty.
struct Step {
    catalogue: &'static str,
    environment: &'static str,
    /// Work on an environment that comes first.
    pages: Option<Pages>,
}

impl Step {
    const fn of(catalogue: &'static str, environment: &'static str) -> Self {
        Self { catalogue, environment, pages: None }
    }
}

/// Work on many rows. Each page is committed and checkpointed by itself, which bounds memory and the WAL. After a crash
/// the work starts again, so a finished page must have nothing left to do.
struct Pages {
    /// Selects the keys after `?1`, in order.
    keys: &'static str,
    /// The statements for the keys after `?1`, up to `?2`.
    statements: &'static [&'static str],
}

/// The number of keys in a page. Unit tests use several pages for a small database.
const PAGE_KEYS: usize = if cfg!(test) { 25 } else { 20_000 };
const LOG_EVERY: Duration = Duration::from_secs(2);

impl Pages {
    fn run(&self, connection: &Connection, layout: i64) -> Result<(), Error> {
        let count = format!("select count(*) from ({})", self.keys);
        let total: i64 = connection.query_row(&count, [""], |row| row.get(0))?;
        let page = format!("select count(*), max(key) from ({} limit {PAGE_KEYS})", self.keys);
        let (mut after, mut done, mut log_at) = (String::new(), 0, Instant::now());
        loop {
            let transaction = Transaction::new_unchecked(connection, TransactionBehavior::Immediate)?;
            let found: (i64, Option<String>) =
                transaction.query_row(&page, [&after], |row| row.try_into())?;
            let (keys, Some(last)) = found else { return Ok(()) };
            for sql in self.statements {
                transaction.execute(sql, [&after, &last])?;
            }
            transaction.commit()?;
            backfill::checkpoint(connection, Mode::Passive)?;
            after = last;
            done += keys;
            if Instant::now() >= log_at || done >= total {
                // A warning, so that the pause is explained at the default log level.
                tracing::warn!(file = connection.path(), layout, done, total, "migrating stored rows");
                log_at = Instant::now() + LOG_EVERY;
            }
        }
    }
}

/// A kind of database.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Schema {
    Catalogue,
    Environment,
}

impl Schema {
    /// Applies the steps after layout `from`, which is `None` for an empty database.
    pub(crate) fn migrate(self, connection: &Connection, from: Option<i64>) -> Result<(), StoreError> {
        let mut pending = STEPS.iter().zip(FIRST_LAYOUT..).filter(|(_, layout)| Some(*layout) > from);
        let applied = pending.try_for_each(|(step, layout)| {
            crate::temporary::in_files(connection, || self.apply(connection, step, layout))
        });
        applied.map_err(before_commit("migrating a database"))
    }

    fn apply(self, connection: &Connection, step: &Step, layout: i64) -> Result<(), Error> {
        if let (Self::Environment, Some(pages)) = (self, &step.pages) {
            pages.run(connection, layout)?;
        }
        let transaction = Transaction::new_unchecked(connection, TransactionBehavior::Immediate)?;
        // Another connection may have applied this step while this one waited for the lock.
        if get(&transaction, "user_version")? >= layout {
            return Ok(());
        }
        transaction.execute_batch(match self {
            Self::Catalogue => step.catalogue,
            Self::Environment => step.environment,
        })?;
        set(&transaction, "application_id", APPLICATION_ID)?;
        set(&transaction, "user_version", layout)?;
        transaction.commit()
    }
}

/// Returns a database's layout, or `None` if it is empty. Refuses one that this version cannot open, without writing.
pub(crate) fn layout_if_any(connection: &Connection, path: &Path) -> Result<Option<i64>, StoreError> {
    let pragma = |name| get(connection, name).map_err(opening(path));
    match (pragma("application_id")?, pragma("user_version")?) {
        (0, 0) => Ok(None),
        (APPLICATION_ID, layout) => check_supported(layout, path).map(|()| Some(layout)),
        _ => Err(foreign(path)),
    }
}

/// Like [`layout_if_any`], but also refuses an empty database.
pub(crate) fn layout(connection: &Connection, path: &Path) -> Result<i64, StoreError> {
    layout_if_any(connection, path)?.ok_or_else(|| foreign(path))
}

/// Refuses a layout that this version cannot migrate from.
pub(crate) fn check_supported(layout: i64, path: &Path) -> Result<(), StoreError> {
    let limit = match layout {
        FIRST_LAYOUT..=LAYOUT => return Ok(()),
        ..FIRST_LAYOUT => format!("the oldest supported is layout {FIRST_LAYOUT}"),
        _ => format!("a newer version of Millpond wrote it, and this one reads up to layout {LAYOUT}"),
    };
    let error =
        StoreError::new(StoreErrorKind::Corrupt, format!("{} has layout {layout}; {limit}", path.display()));
    Err(if layout > LAYOUT { error.with_cause(StoreCause::NewerVersion) } else { error })
}

/// Returns a connection that reads an environment in the current layout without changing its file. An older file is
/// recovered and migrated in a temporary database, which SQLite deletes when the connection closes.
pub(crate) fn for_reading(
    connection: Connection,
    path: &Path,
    redo_log: &[u8],
) -> Result<Connection, StoreError> {
    let found = layout(&connection, path)?;
    if found == LAYOUT {
        return Ok(connection);
    }
    let copy = || {
        let mut temporary = Connection::open("")?;
        let backup = rusqlite::backup::Backup::new(&connection, &mut temporary)?;
        backup.run_to_completion(i32::MAX, Duration::from_millis(10), None)?;
        drop(backup);
        Ok(temporary)
    };
    let temporary = copy().map_err(before_commit("copying a database to migrate it"))?;
    crate::redo::recover(&temporary, redo_log)?;
    Schema::Environment.migrate(&temporary, Some(found))?;
    Ok(temporary)
}

fn foreign(path: &Path) -> StoreError {
    StoreError::new(StoreErrorKind::Corrupt, format!("{} is not a Millpond database", path.display()))
}
