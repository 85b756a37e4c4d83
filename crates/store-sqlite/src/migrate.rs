//! Numbered migrations of the catalogue and of environment databases.
//!
//! A database's layout number is its `user_version`. Each step commits together with its number, so a crash leaves the
//! database at a whole layout and the next open continues from there.
//!
//! Both kinds of database share the numbers. The catalogue migrates at startup, before any environment, so an older
//! server refuses the whole directory instead of serving the environments that happen not to have been opened yet.

#[cfg(test)]
mod tests;

use std::path::Path;

use millpond_store::{StoreError, StoreErrorKind};
use rusqlite::{Connection, Error, Transaction, TransactionBehavior};

use crate::connection::{get, set};
use crate::error::{before_commit, opening};
use crate::schema;

/// The `application_id` of Millpond's databases: "mpnd".
const APPLICATION_ID: i64 = 0x6d70_6e64;

/// The layout that the first step creates. Earlier ones were never released.
const FIRST_LAYOUT: i64 = 5;

/// Append a step to change the tables. Never edit a released one.
const STEPS: &[Step] = &[
    Step { catalogue: schema::CATALOGUE, environment: schema::ENVIRONMENT },
    Step {
        catalogue: "create table access_key (id text primary key, value text not null) strict, without rowid",
        environment: "create table record (key text primary key, value text not null) strict",
    },
    Step {
        catalogue: "",
        environment: "alter table message add column checksum integer; alter table chunk add column checksum integer",
    },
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
        let applied = pending.try_for_each(|(step, layout)| self.apply(connection, step, layout));
        applied.map_err(before_commit("migrating a database"))
    }

    fn apply(self, connection: &Connection, step: &Step, layout: i64) -> Result<(), Error> {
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
    Err(StoreError::new(StoreErrorKind::Corrupt, format!("{} has layout {layout}; {limit}", path.display())))
}

/// Returns a connection that reads an environment in the current layout without changing its file. An older file is
/// migrated in a temporary database, which SQLite deletes when the connection closes.
pub(crate) fn for_reading(connection: Connection, path: &Path) -> Result<Connection, StoreError> {
    let found = layout(&connection, path)?;
    if found == LAYOUT {
        return Ok(connection);
    }
    let copy = || {
        let mut temporary = Connection::open("")?;
        let backup = rusqlite::backup::Backup::new(&connection, &mut temporary)?;
        backup.run_to_completion(i32::MAX, std::time::Duration::from_millis(10), None)?;
        drop(backup);
        Ok(temporary)
    };
    let temporary = copy().map_err(before_commit("copying a database to migrate it"))?;
    Schema::Environment.migrate(&temporary, Some(found))?;
    Ok(temporary)
}

fn foreign(path: &Path) -> StoreError {
    StoreError::new(StoreErrorKind::Corrupt, format!("{} is not a Millpond database", path.display()))
}
