//! The catalogue of a data directory: each environment's file, when a closed environment next has work due, and
//! the access keys.
//!
//! `opened` is set before an environment is first served. A file that is missing after that is reported as lost instead of
//! being silently created again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_store::{AccessKey, StoreError, StoreErrorKind};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, Error, OptionalExtension, params};

use crate::checkpoint::Log;
use crate::connection::{Database, Missing, get, set};
use crate::error::{before_commit, is_full};
use crate::migrate::{LAYOUT, Schema};
use crate::recovery::{WalFiles, make_names_durable, make_rollback_durable, make_wal_durable};
use crate::row::known;

const DUE: &str = "select name from environment where next_due <= ?1 order by next_due, name limit ?2";

/// The catalogue's page cache size.
const CACHE_KIB: u32 = 512;

/// The WAL size that triggers a checkpoint.
const CHECKPOINT_BYTES: u64 = 1 << 20;

/// The catalogue database.
#[derive(Debug)]
pub(crate) struct Catalogue {
    connection: Mutex<Connection>,
    log: Arc<Log>,
    /// Whether the WAL may end in a commit that was reported as failed.
    has_failed_commit: AtomicBool,
}

/// An environment's entry in the catalogue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    /// Its random file name in `environments/` and `lineage/`.
    pub(crate) file: String,
    /// Whether its file has to exist.
    pub(crate) missing: Missing,
}

impl Catalogue {
    pub(crate) fn open(
        database: &Database,
        missing: Missing,
        wal_files: &dyn WalFiles,
    ) -> Result<Self, StoreError> {
        make_rollback_durable(database, missing, wal_files)?;
        make_wal_durable(database, missing, wal_files)?;
        let connection = database.open(missing, CACHE_KIB, Schema::Catalogue)?;
        let context = "opening the catalogue";
        let page_bytes = get(&connection, "page_size").map_err(before_commit(context))?;
        let log = Log::new(database.clone(), page_bytes.cast_unsigned());
        make_names_durable(database, wal_files)?;
        // If the checkpoint on closing fails, SQLite keeps the WAL.
        let checkpoint_is_off = DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
        connection.set_db_config(checkpoint_is_off, false).map_err(before_commit(context))?;
        Ok(Self { connection: Mutex::new(connection), log, has_failed_commit: AtomicBool::new(false) })
    }

    /// Adds an environment. Returns `false` if it already exists.
    pub(crate) fn create(&self, name: &str) -> Result<bool, StoreError> {
        let sql =
            "insert into environment values (?1, lower(hex(randomblob(16))), 0, null) on conflict do nothing";
        self.write(sql, params![name]).map(|changed| changed == 1)
    }

    /// Returns an environment's entry.
    pub(crate) fn find(&self, name: &str) -> Result<Option<Entry>, StoreError> {
        let sql = "select file, opened from environment where name = ?1";
        let entry = |row: &rusqlite::Row<'_>| {
            let missing = if row.get(1)? { Missing::IsLost } else { Missing::Create };
            Ok(Entry { file: row.get(0)?, missing })
        };
        let connection = self.lock();
        let find = || connection.prepare_cached(sql)?.query_row([name], entry).optional();
        find().map_err(before_commit("reading the catalogue"))
    }

    /// Returns all names, sorted.
    pub(crate) fn names(&self) -> Result<Vec<String>, StoreError> {
        let connection = self.lock();
        let names = || {
            let mut statement = connection.prepare_cached("select name from environment order by name")?;
            statement.query_map([], |row| row.get(0))?.collect::<Result<Vec<_>, _>>()
        };
        names().map_err(before_commit("reading the catalogue"))
    }

    /// Generates a random, unused file name.
    pub(crate) fn random_file_name(&self) -> Result<String, StoreError> {
        let draw = self.lock().query_row("select lower(hex(randomblob(16)))", [], |row| row.get(0));
        draw.map_err(before_commit("drawing a name"))
    }

    /// Points existing or new environments at other files and adds `keys`, all in one commit. Returns the
    /// replaced files. A key that already exists is kept, unless only the new one is revoked.
    pub(crate) fn replace(
        &self,
        files: &[(&str, &str)],
        keys: &[&AccessKey],
    ) -> Result<Vec<String>, StoreError> {
        self.commit(|connection| {
            let transaction = connection.transaction()?;
            let mut before = Vec::new();
            for (name, file) in files {
                let sql = "select file from environment where name = ?1";
                before.extend(transaction.query_row(sql, [name], |row| row.get(0)).optional()?);
                let sql = "insert or replace into environment values (?1, ?2, 1, ?3)";
                transaction.execute(sql, params![name, file, i64::MIN])?;
            }
            for key in keys {
                let conflict = if key.revoked_at_ms.is_some() { "replace" } else { "ignore" };
                let sql = format!("insert or {conflict} into access_key values (?1, ?2)");
                transaction.execute(&sql, params![key.id, key.to_text()])?;
            }
            transaction.commit()?;
            Ok(before)
        })
    }

    pub(crate) fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.write("delete from environment where name = ?1", [name]).map(drop)
    }

    pub(crate) fn access_keys(&self) -> Result<Vec<AccessKey>, StoreError> {
        read_access_keys(&self.lock())
    }

    pub(crate) fn put_access_key(&self, key: &AccessKey) -> Result<(), StoreError> {
        self.write("insert or replace into access_key values (?1, ?2)", params![key.id, key.to_text()])
            .map(drop)
    }

    /// Records that an environment's file exists, and marks it as due immediately until its owner sets a due time.
    pub(crate) fn note_open(&self, name: &str) -> Result<(), StoreError> {
        let sql = "update environment set opened = 1, next_due = ?2 \
                   where name = ?1 and (opened = 0 or next_due is not ?2)";
        self.write(sql, params![name, i64::MIN]).map(drop)
    }

    /// Records when a closed environment must be reopened.
    pub(crate) fn set_next_due(&self, name: &str, next_due: Option<i64>) -> Result<(), StoreError> {
        let sql = "update environment set next_due = ?2 where name = ?1";
        match self.write(sql, params![name, next_due])? {
            0 => Err(StoreError::new(StoreErrorKind::Unavailable, "environment is not known")),
            _ => Ok(()),
        }
    }

    /// Returns the environments that are due at or before `now`, earliest first.
    pub(crate) fn due(&self, now: i64, limit: usize) -> Result<Vec<String>, StoreError> {
        let connection = self.lock();
        let due = || {
            let limit = i64::try_from(limit).unwrap_or(i64::MAX);
            connection
                .prepare_cached(DUE)?
                .query_map([now, limit], |row| row.get(0))?
                .collect::<Result<Vec<String>, _>>()
        };
        due().map_err(before_commit("reading the catalogue"))
    }

    fn write(&self, sql: &str, values: impl rusqlite::Params) -> Result<usize, StoreError> {
        self.commit(|connection| connection.prepare_cached(sql)?.execute(values))
    }

    fn commit<T>(&self, write: impl FnOnce(&mut Connection) -> Result<T, Error>) -> Result<T, StoreError> {
        let mut connection = self.lock();
        self.log.repair(&connection).map_err(before_commit("checkpointing the catalogue"))?;
        let result = self.erase_failed_commit(&connection).and_then(|()| write(&mut connection));
        match &result {
            Ok(_) => self.log.limit_to(&connection, CHECKPOINT_BYTES),
            Err(error) if is_full(error) => {}
            Err(_) => {
                self.has_failed_commit.store(true, Ordering::Relaxed);
                // The next write tries again, and reports the error.
                let _: Result<(), Error> = self.erase_failed_commit(&connection);
            }
        }
        result.map_err(before_commit("writing the catalogue"))
    }

    /// Overwrites a failed commit with one that changes nothing. A restart would otherwise recover it, and could delete
    /// an environment that has acknowledged sends since.
    fn erase_failed_commit(&self, connection: &Connection) -> Result<(), Error> {
        if self.has_failed_commit.load(Ordering::Relaxed) {
            set(connection, "user_version", LAYOUT)?;
            self.has_failed_commit.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Connection> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn read_access_keys(connection: &Connection) -> Result<Vec<AccessKey>, StoreError> {
    let keys = || {
        let mut statement = connection.prepare_cached("select value from access_key order by id")?;
        let keys =
            statement.query_map([], |row| known(0, AccessKey::from_text(row.get_ref(0)?.as_str()?)))?;
        keys.collect::<Result<Vec<_>, _>>()
    };
    keys().map_err(before_commit("reading access keys"))
}

#[cfg(test)]
mod tests {
    use crate::migrate::Schema;
    use crate::scan::tests::plan_in;

    #[test]
    fn due_environments_are_found_by_their_index() {
        let plan = plan_in(Schema::Catalogue, super::DUE);
        assert!(plan.starts_with("SEARCH environment USING") && plan.contains("environment_due"), "{plan}");
    }
}
