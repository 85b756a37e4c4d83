//! The write handle for one environment: commits each change set as one transaction and handles failed
//! commits.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_rules::ChangeSet;
use millpond_rules::id::CommitSequence;
use millpond_rules::limits::{RETRY_KEY_PREFIX, RETRY_KEYS_END};
use millpond_store::{CopyProgress, Resolution, Store, StoreError, StoreErrorKind, StoreReader, StoreStats};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, Error, params};

use crate::backfill::Mode;
use crate::checkpoint::{Checkpointer, Log};
use crate::connection::{Database, Missing, get};
use crate::copying::Copying;
use crate::error::{at_commit, before_commit};
use crate::factory::OpenStore;
use crate::lineage::Marker;
use crate::migrate::Schema;
use crate::reader::SqliteReader;
use crate::shrink::Shrinker;
use crate::space::with_reserve;
use crate::usage::Usage;
use crate::write;

/// The write handle for one environment.
#[derive(Debug)]
pub(crate) struct SqliteStore {
    /// The copy in progress. Declared before the connection, so that it is dropped first.
    copying: Option<Copying>,
    /// `None` once the store is closed.
    connection: Option<Connection>,
    database: Database,
    log: Arc<Log>,
    page_bytes: u64,
    epoch: i64,
    /// The random name of its files.
    file: String,
    marker: Box<dyn Marker>,
    shrinker: Shrinker,
    /// The result of the last measurement.
    is_space_exhausted: bool,
    /// A commit whose outcome is unknown; nothing is written before it is resolved.
    unresolved: Option<CommitSequence>,
    /// How long the last `commit` statement took: it writes the log and flushes it.
    last_flush: Cell<Option<Duration>>,
    /// Declared last, so the environment counts as open until the other fields are dropped.
    open: OpenStore,
}

impl SqliteStore {
    pub(crate) fn new(
        open: OpenStore,
        database: Database,
        mut connection: Connection,
        epoch: i64,
        file: String,
        marker: Box<dyn Marker>,
    ) -> Result<Self, StoreError> {
        let page_bytes = get(&connection, "page_size").map_err(before_commit("opening a database"))?;
        let page_bytes = page_bytes.cast_unsigned();
        let log = Log::new(database.clone(), page_bytes);
        Log::watch(&mut connection).map_err(before_commit("watching the write-ahead log"))?;
        let connection = Some(connection);
        Ok(Self {
            copying: None,
            connection,
            database,
            log,
            page_bytes,
            epoch,
            file,
            marker,
            shrinker: Shrinker::default(),
            is_space_exhausted: false,
            unresolved: None,
            last_flush: Cell::new(None),
            open,
        })
    }

    fn connection(&self) -> Result<&Connection, StoreError> {
        self.connection.as_ref().ok_or_else(|| StoreError::new(StoreErrorKind::Closed, "the store is closed"))
    }

    fn check_resolved(&self) -> Result<(), StoreError> {
        let Some(commit) = self.unresolved else { return Ok(()) };
        Err(StoreError::new(StoreErrorKind::Unavailable, format!("commit {commit} has to be resolved first")))
    }

    fn repair_checkpoint(&self) -> Result<(), StoreError> {
        self.log.repair(self.connection()?).map_err(before_commit("repeating a failed checkpoint"))
    }

    fn try_commit(&self, changes: &ChangeSet) -> Result<(), StoreError> {
        let connection = self.connection()?;
        begin(connection)?;
        let result = write::write(connection, self.epoch, changes).and_then(|()| self.end(connection));
        if result.is_err() {
            roll_back(connection);
        }
        result
    }

    fn end(&self, connection: &Connection) -> Result<(), StoreError> {
        Checkpointer::before_commit(&self.log);
        self.last_flush.set(None);
        let begun = Instant::now();
        let commit = || connection.prepare_cached("commit")?.execute([]);
        commit().map(drop).map_err(at_commit("committing"))?;
        self.last_flush.set(Some(begun.elapsed()));
        Ok(())
    }

    fn after_commit(&mut self, commit: CommitSequence) {
        self.marker.note(commit);
        self.shrinker.note_commit();
        let shared = &self.open.shared;
        if let Some(connection) = &self.connection {
            shared.checkpointer.after_commit(&self.log, connection);
        }
    }

    /// Claims the number of a lost commit on a new connection. The old connection stays open until then to
    /// preserve the WAL index, which excludes the lost commit, so its partly flushed frames are overwritten
    /// and never read.
    fn claim(&mut self, commit: CommitSequence) -> Result<Resolution, StoreError> {
        let mut connection = self.database.open(Missing::IsLost, self.open.cache_kib, Schema::Environment)?;
        Log::watch(&mut connection).map_err(before_commit("watching the write-ahead log"))?;
        begin(&connection)?;
        let claimed =
            claim_number(&connection, self.epoch, commit).map_err(before_commit("resolving a commit"));
        let result = match claimed {
            Ok(Some(resolution)) => {
                let end = connection.execute_batch("commit");
                end.map(|()| resolution).map_err(at_commit("resolving a commit"))
            }
            Ok(None) => {
                let context =
                    format!("commit {commit} of epoch {} does not match the stored state", self.epoch);
                Err(StoreError::new(StoreErrorKind::Fenced, context))
            }
            Err(error) => Err(error),
        };
        if result.is_ok() {
            self.copying = None;
            self.connection = Some(connection);
        }
        result
    }

    fn usage(&self) -> Result<Usage<'_>, StoreError> {
        Ok(Usage {
            connection: self.connection()?,
            path: &self.database.path,
            log: &self.log,
            space: &*self.open.shared.space,
            page_bytes: self.page_bytes,
        })
    }

    /// Commits. On a full disk it first reuses the blocks of the log, and only then takes from the reserve.
    fn commit_making_room(&self, changes: &ChangeSet) -> Result<(), StoreError> {
        match self.try_commit(changes) {
            Err(error) if error.kind == StoreErrorKind::Full => {}
            result => return result,
        }
        // The log records a failed checkpoint.
        let _: Result<bool, Error> = self.usage()?.relieve();
        with_reserve(&*self.open.shared.space, || self.try_commit(changes))
    }
}

impl Store for SqliteStore {
    fn commit(&mut self, changes: &ChangeSet) -> Result<(), StoreError> {
        self.check_resolved()?;
        self.repair_checkpoint()?;
        let result = self.commit_making_room(changes);
        match &result {
            Ok(()) => self.after_commit(changes.commit),
            Err(error) if error.kind == StoreErrorKind::Unknown => self.unresolved = Some(changes.commit),
            Err(_) => {}
        }
        result
    }

    fn last_flush(&self) -> Option<Duration> {
        self.last_flush.get()
    }

    fn resolve(&mut self, commit: CommitSequence) -> Result<Resolution, StoreError> {
        // The claim is itself a write. If its flush fails, the log holds frames that may not be on the disk, so the
        // store must stay unresolved even if it never attempted this commit.
        let shared = Arc::clone(&self.open.shared);
        let resolution = with_reserve(&*shared.space, || self.claim(commit)).inspect_err(|error| {
            if error.kind == StoreErrorKind::Unknown {
                self.unresolved.get_or_insert(commit);
            }
        })?;
        self.unresolved = None;
        self.after_commit(commit);
        Ok(resolution)
    }

    fn reader(&mut self) -> Result<Box<dyn StoreReader>, StoreError> {
        Ok(Box::new(SqliteReader::new(self.database.open_reader(self.open.cache_kib / 2)?)))
    }

    fn records(&mut self) -> Result<Option<Vec<millpond_rules::record::Record>>, StoreError> {
        crate::record::loaded(self.connection()?).map(Some).map_err(before_commit("reading records"))
    }

    fn last_retry_key(&mut self) -> Result<Option<String>, StoreError> {
        let sql = "select coalesce(max((select key from dedup where queue = q.number and key >= ?1 and key < ?2 \
            order by key desc limit 1)), '') from queue q";
        let found = self.connection()?.query_row(sql, [RETRY_KEY_PREFIX, RETRY_KEYS_END], |row| row.get(0));
        found.map_err(before_commit("reading retry keys"))
    }

    fn stats(&mut self) -> Result<StoreStats, StoreError> {
        self.marker.renew_if_due();
        self.repair_checkpoint()?;
        let mut shrinker = self.shrinker;
        let usage = self.usage()?;
        let known = || usage.known().map_err(before_commit("counting pages"));
        // If a reader uses the log right now, the next call tries again. The log records a failed checkpoint.
        let _: Result<bool, Error> = usage.relieve();
        if self.copying.is_none()
            && self.unresolved.is_none()
            && let Err(error) = shrinker.run(&usage, usage.space.is_low(&known()?))
        {
            tracing::warn!(%error, "cannot return free space to the file system; retrying in a minute");
            self.open.shared.distrust_wal(&self.file);
        }
        let known = known()?;
        let size_bytes = usage.bytes("page_count").map_err(before_commit("counting pages"))?;
        let stats =
            StoreStats { used_bytes: size_bytes + self.log.bytes(), space_low: usage.space.is_low(&known) };
        self.is_space_exhausted = usage.space.is_exhausted(&known);
        self.shrinker = shrinker;
        Ok(stats)
    }

    fn is_space_exhausted(&self) -> bool {
        self.is_space_exhausted
    }

    fn begin_copy(&mut self, to: &Path) -> Result<(), StoreError> {
        self.copying = None;
        let begun = Copying::begin(self.connection()?, to).map_err(before_commit("beginning a copy"))?;
        self.copying = Some(begun);
        Ok(())
    }

    fn copy_on(&mut self, pages: u32) -> Result<CopyProgress, StoreError> {
        let Some(mut copying) = self.copying.take() else {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "no copy is in progress"));
        };
        let progress = copying.step(pages).map_err(before_commit("copying"))?;
        if progress.pages_left > 0 {
            self.copying = Some(copying);
        }
        Ok(progress)
    }

    fn end_copy(&mut self) {
        self.copying = None;
    }

    fn close(mut self: Box<Self>) -> Result<(), StoreError> {
        self.copying = None;
        self.open.shared.checkpointer.close(&self.log);
        self.marker.renew();
        self.check_resolved()?;
        let context = "closing a database";
        // Closing the last connection checkpoints and removes the WAL. Readers may still be open, so
        // checkpoint here.
        self.log.checkpoint(self.connection()?, Mode::Passive).map_err(before_commit(context))?;
        let Some(connection) = self.connection.take() else { return Ok(()) };
        let checkpoint_is_off = DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
        connection.set_db_config(checkpoint_is_off, false).map_err(before_commit(context))?;
        connection.close().map_err(|(_, error)| before_commit(context)(error))
    }
}

impl Drop for SqliteStore {
    fn drop(&mut self) {
        self.copying = None;
        self.open.shared.checkpointer.close(&self.log);
        if (self.unresolved.is_some() || self.log.has_failed())
            && let Some(connection) = self.connection.take()
        {
            self.open.shared.keep_until_reopened(&self.file, connection);
        }
    }
}

fn begin(connection: &Connection) -> Result<(), StoreError> {
    let begin = || connection.prepare_cached("begin immediate")?.execute([]);
    begin().map(drop).map_err(before_commit("beginning"))
}

/// Rolls back the transaction, unless SQLite already did so after an error. If the rollback fails, the next
/// statement reports it.
fn roll_back(connection: &Connection) {
    if !connection.is_autocommit() {
        let _: Result<(), Error> = connection.execute_batch("rollback");
    }
}

/// Returns `Lost` if the commit number was unused and is now claimed, `Happened` if this owner's commit has
/// it, and otherwise `None`.
fn claim_number(
    connection: &Connection,
    epoch: i64,
    commit: CommitSequence,
) -> Result<Option<Resolution>, Error> {
    let number = commit.0.cast_signed();
    let sql = "update environment set commit_seq = ?1 where epoch = ?2 and commit_seq = ?1 - 1";
    if connection.execute(sql, params![number, epoch])? == 1 {
        return Ok(Some(Resolution::Lost));
    }
    let sql = "select count(*) from environment where epoch = ?2 and commit_seq = ?1";
    let found: i64 = connection.query_row(sql, params![number, epoch], |row| row.get(0))?;
    Ok((found == 1).then_some(Resolution::Happened))
}
