//! Opens SQLite connections with the right flags and pragmas.
//!
//! No connection checkpoints automatically, either after a commit or on close. Dropping a store therefore behaves like a
//! crash, and a writer never waits for a checkpoint that it did not request.

use std::path::{Path, PathBuf};
use std::time::Duration;

use millpond_store::{StoreError, StoreErrorKind};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, Error, OpenFlags};
use rustix::fs::{Access, access};

use crate::error::before_commit;
use crate::migrate::{self, Schema};
use crate::settings::Synchronous;

/// The timeout for another connection's write lock. Only a takeover ever waits for one.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of each connection's prepared statement cache, enough for all writes and reads.
const STATEMENTS: usize = 128;

/// A database's location and write settings.
#[derive(Clone, Debug)]
pub(crate) struct Database {
    pub(crate) path: PathBuf,
    pub(crate) vfs: Option<String>,
    pub(crate) synchronous: Synchronous,
}

/// Whether a missing database may be created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Missing {
    Create,
    IsLost,
}

impl Database {
    /// Opens a writer, creating or migrating the tables.
    pub(crate) fn open(
        &self,
        missing: Missing,
        cache_kib: u32,
        schema: Schema,
    ) -> Result<Connection, StoreError> {
        let connection = self.connect_writer(missing)?;
        let layout = self.prepare_writer(&connection, missing, cache_kib)?;
        schema.migrate(&connection, layout)?;
        Ok(connection)
    }

    /// Performs the first step of [`Self::open`], which writes nothing.
    pub(crate) fn connect_writer(&self, missing: Missing) -> Result<Connection, StoreError> {
        let create = match missing {
            Missing::Create => OpenFlags::SQLITE_OPEN_CREATE,
            Missing::IsLost => OpenFlags::empty(),
        };
        match self.connect(OpenFlags::SQLITE_OPEN_READ_WRITE | create) {
            Err(Error::SqliteFailure(failure, _))
                if missing == Missing::IsLost
                    && failure.code == rusqlite::ErrorCode::CannotOpen
                    && !self.is_accessible() =>
            {
                let context = format!("{} cannot be opened: is it lost?", self.path.display());
                Err(StoreError::new(StoreErrorKind::Corrupt, context))
            }
            other => other.map_err(before_commit("opening a database")),
        }
    }

    /// Returns whether the file is in order, so that a failure to open it has another cause, such as a lack of
    /// descriptors. It needs no descriptor itself.
    fn is_accessible(&self) -> bool {
        self.path.is_file() && access(&self.path, Access::READ_OK | Access::WRITE_OK).is_ok()
    }

    /// Returns whether the environment has never had tables. A first opening that failed can leave an empty file.
    pub(crate) fn is_unused(&self, missing: Missing) -> Result<bool, StoreError> {
        if missing == Missing::IsLost {
            return Ok(false);
        }
        Ok(!self.path.exists() || migrate::layout_if_any(&self.open_reader(0)?, &self.path)?.is_none())
    }

    /// Opens a read-only connection.
    pub(crate) fn open_reader(&self, cache_kib: u32) -> Result<Connection, StoreError> {
        let context = "opening a reader";
        let connection = self.connect(OpenFlags::SQLITE_OPEN_READ_WRITE).map_err(before_commit(context))?;
        set(&connection, "query_only", true).map_err(before_commit(context))?;
        set(&connection, "cache_size", -i64::from(cache_kib)).map_err(before_commit(context))?;
        Ok(connection)
    }

    /// Opens a connection that is used only for checkpoints.
    pub(crate) fn open_checkpointer(&self) -> Result<Connection, Error> {
        let connection = self.connect(OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        set(&connection, "cache_size", 0)?;
        set(&connection, "synchronous", self.synchronous_text())?;
        Ok(connection)
    }

    fn connect(&self, flags: OpenFlags) -> Result<Connection, Error> {
        let flags = flags | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = match &self.vfs {
            None => Connection::open_with_flags(&self.path, flags)?,
            Some(vfs) => Connection::open_with_flags_and_vfs(&self.path, flags, vfs.as_str())?,
        };
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.set_prepared_statement_cache_capacity(STATEMENTS);
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        // Otherwise a statement on a table with partial indexes can be prepared again whenever its values are bound.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        set(&connection, "wal_autocheckpoint", 0)?;
        // On macOS, fsync leaves data in the drive's cache. This covers checkpoints too, and does nothing elsewhere.
        set(&connection, "fullfsync", true)?;
        Ok(connection)
    }

    /// Sets a writer's pragmas, and returns the layout to migrate from.
    pub(crate) fn prepare_writer(
        &self,
        connection: &Connection,
        missing: Missing,
        cache_kib: u32,
    ) -> Result<Option<i64>, StoreError> {
        let failed = |error| before_commit("preparing a database")(error);
        let layout = match missing {
            Missing::Create => migrate::layout_if_any(connection, &self.path)?,
            Missing::IsLost => Some(migrate::layout(connection, &self.path)?),
        };
        // A new database switches to WAL mode through a rollback journal, whose deletion is durable only with
        // `extra`. A journal that reappears after a power failure would undo the switch, and with it every
        // commit in the WAL.
        let while_turning = if self.synchronous == Synchronous::Full { "extra" } else { "off" };
        set(connection, "synchronous", while_turning).map_err(failed)?;
        if layout.is_none() {
            // This can be set only before the first page is written.
            set(connection, "auto_vacuum", crate::shrink::INCREMENTAL).map_err(failed)?;
        }
        set(connection, "journal_mode", "wal").map_err(failed)?;
        set(connection, "synchronous", self.synchronous_text()).map_err(failed)?;
        set(connection, "cache_size", -i64::from(cache_kib)).map_err(failed)?;
        crate::temporary::use_memory(connection).map_err(failed)?;
        // The previous writer may have stopped between a failed checkpoint and its repair.
        crate::backfill::rewind(connection).map_err(failed)?;
        Ok(layout)
    }

    fn synchronous_text(&self) -> &'static str {
        match self.synchronous {
            Synchronous::Full => "full",
            Synchronous::Off => "off",
        }
    }
}

/// Flushes a directory, so that files created in it survive a power failure.
pub(crate) fn sync_directory(path: &Path) -> std::io::Result<()> {
    std::fs::File::open(path)?.sync_all()
}

/// Reads a pragma.
pub(crate) fn get(connection: &Connection, pragma: &str) -> Result<i64, Error> {
    connection.pragma_query_value(None, pragma, |row| row.get(0))
}

/// Sets a pragma.
pub(crate) fn set(connection: &Connection, pragma: &str, value: impl rusqlite::ToSql) -> Result<(), Error> {
    // `journal_mode` commits after it has returned its row, so `pragma_update` would discard a failed flush.
    connection.pragma(None, pragma, value, |_| Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Before 3.51.3, a checkpoint on a second connection could race with a WAL reset and corrupt the database.
    #[test]
    fn sqlite_has_the_wal_reset_fix() {
        assert!(rusqlite::version_number() >= 3_051_003, "{}", rusqlite::version());
    }

    #[test]
    fn writers_and_checkpointers_use_fullfsync() {
        let directory = tempfile::tempdir().unwrap();
        let database =
            Database { path: directory.path().join("db"), vfs: None, synchronous: Synchronous::Full };
        let writer = database.open(Missing::Create, 0, Schema::Environment).unwrap();
        for connection in [writer, database.open_checkpointer().unwrap()] {
            assert_eq!(get(&connection, "fullfsync"), Ok(1));
        }
    }
}
