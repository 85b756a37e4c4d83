//! The writer's connection, whose transaction stays open over many commits. The redo log makes each of them durable.
//!
//! A commit runs its statements before it is logged, so one that is fenced or does not match the rows is refused, and never
//! reaches the log. One that bypasses the log commits the transaction instead, which empties the log.
//!
//! Invariant: an open transaction holds every record of the log. After a rollback, the next one replays them, and nothing is
//! appended until SQLite has committed: a commit that failed can still turn up in the WAL after a crash.

mod shared;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_rules::ChangeSet;
use millpond_rules::id::CommitSequence;
use millpond_store::{CopyProgress, Resolution, StoreError, StoreErrorKind};
use rusqlite::{Connection, Error, TransactionBehavior, params};

use crate::checkpoint::{Checkpointer, Log};
use crate::connection::set;
use crate::copying::Copying;
use crate::error::{at_commit, before_commit};
use crate::factory::FactoryState;
use crate::redo::{RedoFile, RedoLog, replay};
use crate::space::Known;
use crate::{planted, write};
pub(crate) use shared::SharedWriter;

/// In one of this many intervals, commits bypass the log. Under steady load, another program could otherwise never get the
/// write lock, which Litestream needs to create its tables.
const YIELD_EVERY: u64 = 30;

#[derive(Debug)]
pub(crate) struct Writer {
    /// The copy in progress. Declared before the connection, so that it is dropped first.
    copying: Option<Copying>,
    connection: Connection,
    epoch: i64,
    wal: Arc<Log>,
    redo: RedoLog,
    /// Whether there has been a rollback since SQLite's last commit.
    has_rolled_back: bool,
    /// Whether the log's file could not be allocated at the last attempt, so that this is logged once.
    lacks_file: bool,
    /// The number of intervals between maintenances that have begun, each about a second long.
    intervals: u64,
}

/// How far [`Writer::write`] has taken a commit.
pub(crate) enum Written {
    /// It is durable once this file is flushed.
    Logged(Arc<dyn RedoFile>),
    /// It is durable, and SQLite's commit took this long.
    Committed(Duration),
}

impl Writer {
    pub(crate) fn new(connection: Connection, epoch: i64, wal: Arc<Log>, redo: RedoLog) -> Self {
        Self {
            copying: None,
            connection,
            epoch,
            wal,
            redo,
            has_rolled_back: false,
            lacks_file: false,
            intervals: 1,
        }
    }

    /// Returns the connection for maintenance, which has to follow [`Self::empty_log`] or a rollback.
    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns whether other connections lack some commits.
    fn is_ahead(&self) -> bool {
        !self.redo.records().is_empty()
    }

    /// Runs a read that sees every commit. It writes nothing, so it also works on a full or failing disk.
    pub(crate) fn read<T>(
        &mut self,
        read: impl FnOnce(&Connection) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if !self.is_ahead() {
            return read(&self.connection);
        }
        self.spill_above(i32::MAX)?;
        let result = self.in_transaction(|writer| read(&writer.connection));
        self.spill_above(1).and(result)
    }

    /// Sets the pages that a full cache must hold before SQLite writes changed ones to make room. Unlike `cache_spill = off`,
    /// this takes effect within a transaction.
    fn spill_above(&self, pages: i32) -> Result<(), StoreError> {
        set(&self.connection, "cache_spill", pages).map_err(before_commit("sizing the page cache"))
    }

    pub(crate) fn write(
        &mut self,
        changes: &ChangeSet,
        factory: &FactoryState,
    ) -> Result<Written, StoreError> {
        self.in_transaction(|writer| {
            let may_log = writer.may_log(factory).map_err(before_commit("reading the schema"))?;
            let mut recorder = writer.redo.recorder(&writer.connection);
            if !may_log {
                recorder.bypass_log();
            }
            write::write(&mut recorder, writer.epoch, changes)?;
            if let Some(body) = recorder.finish() {
                let allocated = writer.redo.allocate(&body);
                writer.note_allocation(allocated.as_ref().err());
                if let Ok(file) = allocated {
                    writer
                        .redo
                        .append(&*file, changes.commit, &body)
                        .map_err(|error| writer.retract(error))?;
                    return Ok(Written::Logged(file));
                }
            }
            writer.commit(&factory.checkpointer).map(Written::Committed)
        })
    }

    pub(crate) fn note_maintenance(&mut self) {
        self.intervals += 1;
    }

    /// Takes back the commit whose record could not be written or flushed. A recovery may still find it.
    pub(crate) fn retract(&mut self, error: io::Error) -> StoreError {
        self.redo.retract();
        self.roll_back();
        StoreError::new(StoreErrorKind::Unknown, "writing the redo log").with_source(error)
    }

    /// Commits the open transaction, if there is one. After an error, the log still has its changes.
    pub(crate) fn empty_log(&mut self, checkpointer: &Checkpointer) -> Result<(), StoreError> {
        if !self.is_ahead() {
            return Ok(());
        }
        match self.in_transaction(|writer| writer.commit(checkpointer)) {
            Err(error) if error.kind == StoreErrorKind::Unknown => {
                Err(StoreError { kind: StoreErrorKind::Unavailable, ..error })
            }
            result => result.map(drop),
        }
    }

    /// See [`RedoLog::invalidate`].
    pub(crate) fn invalidate_stale_log(&mut self) -> Result<(), Error> {
        if !self.redo.is_stale() {
            return Ok(());
        }
        let locked = self.connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        self.redo.invalidate(&locked)?;
        locked.rollback()
    }

    /// Claims the number of a lost commit on a new connection. The old connection stays open until then to
    /// preserve the WAL index, which excludes the lost commit, so its partly flushed frames are overwritten
    /// and never read.
    pub(crate) fn claim(
        &mut self,
        connection: Connection,
        commit: CommitSequence,
        checkpointer: &Checkpointer,
    ) -> Result<Resolution, StoreError> {
        let context = "resolving a commit";
        self.roll_back();
        begin(&connection, &self.redo)?;
        let Some(resolution) =
            claim_number(&connection, self.epoch, commit).map_err(before_commit(context))?
        else {
            let context = format!("commit {commit} of epoch {} does not match the stored state", self.epoch);
            return Err(StoreError::new(StoreErrorKind::Fenced, context));
        };
        Checkpointer::before_commit(&self.wal);
        connection.execute_batch("commit").map_err(at_commit(context))?;
        self.copying = None;
        self.connection = connection;
        self.after_commit(checkpointer);
        Ok(resolution)
    }

    /// Rolls back the transaction, unless SQLite already did so after an error.
    pub(crate) fn roll_back(&mut self) {
        self.has_rolled_back = true;
        if !self.connection.is_autocommit() {
            // The result of a rollback is that no transaction is open, whatever it returns.
            let _: Result<(), Error> = self.connection.execute_batch("rollback");
        }
    }

    /// Starts a copy. The log has to be empty.
    pub(crate) fn begin_copy(&mut self, to: &Path) -> Result<(), StoreError> {
        self.copying = Some(Copying::begin(&self.connection, to).map_err(before_commit("beginning a copy"))?);
        Ok(())
    }

    pub(crate) fn copy_on(&mut self, pages: u32) -> Result<CopyProgress, StoreError> {
        let Some(mut copying) = self.copying.take() else {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "no copy is in progress"));
        };
        let progress = copying.step(pages).map_err(before_commit("copying"))?;
        if progress.pages_left > 0 {
            self.copying = Some(copying);
        }
        Ok(progress)
    }

    pub(crate) fn end_copy(&mut self) {
        self.copying = None;
    }

    pub(crate) fn is_copying(&self) -> bool {
        self.copying.is_some()
    }

    /// Removes the log, which has to be empty, and closes the connection. The last one to close removes the WAL.
    fn close(mut self) -> Result<(), StoreError> {
        let context = "closing a database";
        self.end_copy();
        self.in_transaction(|writer| writer.redo.remove(&writer.connection).map_err(before_commit(context)))?;
        self.roll_back();
        let checkpoint_is_off = rusqlite::config::DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
        self.connection.set_db_config(checkpoint_is_off, false).map_err(before_commit(context))?;
        self.connection.close().map_err(|(_, error)| before_commit(context)(error))
    }

    /// Runs work in the open transaction or a new one, which an error rolls back.
    fn in_transaction<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let begun =
            if self.connection.is_autocommit() { begin(&self.connection, &self.redo) } else { Ok(()) };
        begun.and_then(|()| work(self)).inspect_err(|_| self.roll_back())
    }

    /// Returns whether the transaction may stay open after the next commit.
    fn may_log(&self, factory: &FactoryState) -> Result<bool, Error> {
        if self.has_rolled_back || self.intervals.is_multiple_of(YIELD_EVERY) {
            return Ok(false);
        }
        // Neither a copy nor a checkpoint can run in a transaction.
        if self.is_copying() || self.wal.has_failed() {
            return Ok(false);
        }
        if self.is_ahead() {
            return Ok(true);
        }
        // Litestream needs the write lock for its checkpoints, and does not replicate the log.
        let litestream = "select 1 from sqlite_schema where name = '_litestream_seq'";
        let is_replicated = self.connection.prepare_cached(litestream)?.exists([])?;
        // An acknowledged commit must find room in the WAL.
        Ok(!is_replicated && !factory.space.is_tight(&Known::default()))
    }

    fn note_allocation(&mut self, error: Option<&io::Error>) {
        if let (Some(error), false) = (error, self.lacks_file) {
            tracing::warn!(%error, file = self.connection.path(), "cannot extend the redo log; commits are slower");
        }
        self.lacks_file = error.is_some();
    }

    fn commit(&mut self, checkpointer: &Checkpointer) -> Result<Duration, StoreError> {
        if planted!(ClearLogBeforeCommit) {
            self.redo.clear();
        }
        Checkpointer::before_commit(&self.wal);
        let begun = Instant::now();
        let commit = || self.connection.prepare_cached("commit")?.execute([]);
        commit().map_err(at_commit("committing"))?;
        let took = begun.elapsed();
        self.after_commit(checkpointer);
        Ok(took)
    }

    fn after_commit(&mut self, checkpointer: &Checkpointer) {
        self.redo.clear();
        self.has_rolled_back = false;
        checkpointer.after_commit(&self.wal, &self.connection);
    }
}

fn begin(connection: &Connection, redo: &RedoLog) -> Result<(), StoreError> {
    let begin = || connection.prepare_cached("begin immediate")?.execute([]);
    begin().map_err(before_commit("beginning"))?;
    replay(connection, redo.records())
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
