//! The write handle for one environment: makes each change set durable, and handles failed commits and a full disk.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_rules::ChangeSet;
use millpond_rules::id::CommitSequence;
use millpond_rules::limits::{RETRY_KEY_PREFIX, RETRY_KEYS_END};
use millpond_store::{CopyProgress, Resolution, Store, StoreError, StoreErrorKind, StoreReader, StoreStats};
use rusqlite::{Connection, Error};

use crate::backfill::Mode;
use crate::checkpoint::Log;
use crate::connection::{Database, Missing, get};
use crate::error::before_commit;
use crate::factory::OpenStore;
use crate::lineage::Marker;
use crate::migrate::Schema;
use crate::planted;
use crate::reader::SqliteReader;
use crate::redo::{RedoFile, RedoLog};
use crate::settings::Synchronous;
use crate::shrink::Shrinker;
use crate::space::with_reserve;
use crate::usage::Usage;
use crate::writer::{SharedWriter, Writer, Written};

/// The redo log's capacity is this fraction of the page cache, so that the pages which it covers usually fit there.
const CACHE_PER_REDO_BYTE: usize = 4;

/// The write handle for one environment.
#[derive(Debug)]
pub(crate) struct SqliteStore {
    writer: Arc<SharedWriter>,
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
    last_flush: Option<Duration>,
    /// Declared last, so the environment counts as open until the other fields are dropped.
    open: OpenStore,
}

impl SqliteStore {
    /// Also returns the writer, which the caller puts in the file's [`SharedWriter`].
    pub(crate) fn new(
        open: OpenStore,
        database: Database,
        mut connection: Connection,
        epoch: i64,
        file: String,
        marker: Box<dyn Marker>,
    ) -> Result<(Writer, Self), Error> {
        let page_bytes = get(&connection, "page_size")?.cast_unsigned();
        let log = Log::new(database.clone(), page_bytes);
        Log::watch(&mut connection)?;
        let capacity = (open.cache_kib as usize) * 1_024 / CACHE_PER_REDO_BYTE;
        let redo = RedoLog::new(Arc::clone(&open.shared.files), &connection, &database.path, capacity)?;
        let writer = Writer::new(connection, epoch, Arc::clone(&log), redo);
        let store = Self {
            writer: open.shared.writer_of(&file),
            database,
            log,
            page_bytes,
            epoch,
            file,
            marker,
            shrinker: Shrinker::default(),
            is_space_exhausted: false,
            unresolved: None,
            last_flush: None,
            open,
        };
        Ok((writer, store))
    }

    fn with_writer<T>(
        &self,
        work: impl FnOnce(&mut Writer) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.writer.as_owner(self.epoch, work)
    }

    fn read<T>(
        &self,
        context: &'static str,
        read: impl FnOnce(&Connection) -> Result<T, Error>,
    ) -> Result<T, StoreError> {
        self.with_writer(|writer| writer.read(|connection| read(connection).map_err(before_commit(context))))
    }

    fn check_resolved(&self) -> Result<(), StoreError> {
        let Some(commit) = self.unresolved else { return Ok(()) };
        Err(StoreError::new(StoreErrorKind::Unavailable, format!("commit {commit} has to be resolved first")))
    }

    fn repair_checkpoint(&self, writer: &mut Writer) -> Result<(), StoreError> {
        if !self.log.has_failed() {
            return Ok(());
        }
        writer.roll_back();
        self.log.repair(writer.connection()).map_err(before_commit("repeating a failed checkpoint"))
    }

    fn empty_log(&self, writer: &mut Writer) -> Result<(), StoreError> {
        let shared = &self.open.shared;
        let emptied = self.making_room(writer, |writer| writer.empty_log(&shared.checkpointer));
        emptied.inspect_err(|_| shared.distrust_wal(&self.file))
    }

    /// Returns how long the commit waited for its flush.
    fn try_commit(&self, changes: &ChangeSet) -> Result<Duration, StoreError> {
        let _excluded = self.writer.exclude_commits();
        let written = self.with_writer(|writer| {
            self.repair_checkpoint(writer)?;
            self.making_room(writer, |writer| writer.write(changes, &self.open.shared))
        })?;
        match written {
            Written::Logged(file) => self.flush(&*file),
            Written::Committed(took) => Ok(took),
        }
    }

    fn flush(&self, file: &dyn RedoFile) -> Result<Duration, StoreError> {
        let begun = Instant::now();
        let is_skipped = self.database.synchronous == Synchronous::Off || planted!(SkipLogFlush);
        match if is_skipped { Ok(()) } else { file.flush() } {
            Err(error) if !planted!(IgnoreFailedLogFlush) => {
                self.with_writer(|writer| Err(writer.retract(error)))
            }
            _ => Ok(begun.elapsed()),
        }
    }

    fn after_commit(&mut self, commit: CommitSequence) {
        self.marker.note(commit);
        self.shrinker.note_commit();
    }

    fn claim(&self, writer: &mut Writer, commit: CommitSequence) -> Result<Resolution, StoreError> {
        let mut connection = self.database.open(Missing::IsLost, self.open.cache_kib, Schema::Environment)?;
        Log::watch(&mut connection).map_err(before_commit("watching the write-ahead log"))?;
        writer.claim(connection, commit, &self.open.shared.checkpointer)
    }

    fn usage<'a>(&'a self, writer: &'a Writer) -> Usage<'a> {
        Usage {
            connection: writer.connection(),
            path: &self.database.path,
            log: &self.log,
            space: &*self.open.shared.space,
            page_bytes: self.page_bytes,
        }
    }

    /// Writes. On a full disk it first reuses the blocks of the WAL, and only then takes from the reserve.
    fn making_room<T>(
        &self,
        writer: &mut Writer,
        write: impl Fn(&mut Writer) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match write(writer) {
            Err(error) if error.kind == StoreErrorKind::Full => {}
            result => return result,
        }
        // The log records a failed checkpoint.
        let _: Result<bool, Error> = self.usage(writer).relieve();
        with_reserve(&*self.open.shared.space, || write(writer))
    }

    /// Returns free pages to the file system, and measures what is left.
    fn maintain(&mut self, writer: &mut Writer, is_full: bool) -> Result<StoreStats, StoreError> {
        if is_full {
            // The log still has its records, so a reader may have begun a transaction.
            writer.roll_back();
        }
        writer.invalidate_stale_log().map_err(before_commit("invalidating the redo log"))?;
        let mut shrinker = self.shrinker;
        let usage = self.usage(writer);
        let known = || usage.known().map_err(before_commit("counting pages"));
        // If a reader uses the log right now, the next call tries again. The log records a failed checkpoint.
        let _: Result<bool, Error> = usage.relieve();
        if !writer.is_copying()
            && self.unresolved.is_none()
            && let Err(error) = shrinker.run(&usage, usage.space.is_low(&known()?))
        {
            tracing::warn!(%error, "cannot return free space to the file system; retrying in a minute");
            self.open.shared.distrust_wal(&self.file);
        }
        let known = known()?;
        let size_bytes = usage.bytes("page_count").map_err(before_commit("counting pages"))?;
        let space_low = is_full || usage.space.is_low(&known);
        self.is_space_exhausted = usage.space.is_exhausted(&known);
        self.shrinker = shrinker;
        Ok(StoreStats { used_bytes: size_bytes + self.log.bytes(), space_low })
    }
}

impl Store for SqliteStore {
    fn commit(&mut self, changes: &ChangeSet) -> Result<(), StoreError> {
        self.check_resolved()?;
        let result = self.try_commit(changes);
        self.last_flush = result.as_ref().ok().copied();
        match &result {
            Ok(_) => self.after_commit(changes.commit),
            Err(error) if error.kind == StoreErrorKind::Unknown => self.unresolved = Some(changes.commit),
            Err(_) => {}
        }
        result.map(drop)
    }

    fn last_flush(&self) -> Option<Duration> {
        self.last_flush
    }

    fn resolve(&mut self, commit: CommitSequence) -> Result<Resolution, StoreError> {
        let claimed =
            self.with_writer(|writer| with_reserve(&*self.open.shared.space, || self.claim(writer, commit)));
        // The claim is itself a write. If its flush fails, the WAL holds frames that may not be on the disk, so the
        // store must stay unresolved even if it never attempted this commit.
        let resolution = claimed.inspect_err(|error| {
            if error.kind == StoreErrorKind::Unknown {
                self.unresolved.get_or_insert(commit);
            }
        })?;
        self.unresolved = None;
        self.after_commit(commit);
        Ok(resolution)
    }

    fn reader(&mut self) -> Result<Box<dyn StoreReader>, StoreError> {
        let connection = self.database.open_reader(self.open.cache_kib / 2)?;
        Ok(Box::new(SqliteReader::new(connection, Arc::clone(&self.writer))))
    }

    fn records(&mut self) -> Result<Option<Vec<millpond_rules::record::Record>>, StoreError> {
        self.read("reading records", crate::record::loaded).map(Some)
    }

    fn last_retry_key(&mut self) -> Result<Option<String>, StoreError> {
        let sql = "select coalesce(max((select key from dedup where queue = q.number and key >= ?1 and key < ?2 \
            order by key desc limit 1)), '') from queue q";
        self.read("reading retry keys", |connection| {
            connection.query_row(sql, [RETRY_KEY_PREFIX, RETRY_KEYS_END], |row| row.get(0))
        })
    }

    fn stats(&mut self) -> Result<StoreStats, StoreError> {
        self.marker.renew_if_due();
        let emptied = self.with_writer(|writer| {
            writer.note_maintenance();
            self.repair_checkpoint(writer)?;
            self.empty_log(writer)
        });
        let is_full = match emptied {
            Err(error) if error.kind != StoreErrorKind::Full => return Err(error),
            emptied => emptied.is_err(),
        };
        // A step of its own, during which readers use their own connections again.
        Arc::clone(&self.writer).as_owner(self.epoch, |writer| self.maintain(writer, is_full))
    }

    fn is_space_exhausted(&self) -> bool {
        self.is_space_exhausted
    }

    fn begin_copy(&mut self, to: &Path) -> Result<(), StoreError> {
        self.with_writer(|writer| {
            writer.end_copy();
            self.empty_log(writer)?;
            writer.begin_copy(to)
        })
    }

    fn copy_on(&mut self, pages: u32) -> Result<CopyProgress, StoreError> {
        self.with_writer(|writer| writer.copy_on(pages))
    }

    fn end_copy(&mut self) {
        // The copy of a writer that has been replaced has ended with it.
        let _: Result<(), StoreError> = self.with_writer(|writer| {
            writer.end_copy();
            Ok(())
        });
    }

    fn close(mut self: Box<Self>) -> Result<(), StoreError> {
        self.end_copy();
        self.open.shared.checkpointer.close(&self.log);
        self.marker.renew();
        self.check_resolved()?;
        let emptied = self.with_writer(|writer| {
            self.empty_log(writer)?;
            // Closing the last connection checkpoints too, but readers may still be open.
            self.log
                .checkpoint(writer.connection(), Mode::Passive)
                .map_err(before_commit("closing a database"))
        });
        match emptied {
            Err(error) if error.kind != StoreErrorKind::Fenced => Err(error),
            _ => self.writer.close(self.epoch),
        }
    }
}

impl Drop for SqliteStore {
    fn drop(&mut self) {
        self.end_copy();
        self.open.shared.checkpointer.close(&self.log);
        if self.unresolved.is_some() || self.log.has_failed() {
            self.open.shared.keep_until_reopened(&self.file, Arc::clone(&self.writer));
        }
    }
}
