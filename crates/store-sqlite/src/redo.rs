//! The redo log: the statements of the commits that are acknowledged but still in SQLite's open transaction.
//!
//! Flushing one record is much cheaper than flushing the B-tree pages that it changes. `writer.rs` decides when the
//! transaction is committed, and the next record then overwrites the start of the file.
//!
//! Invariant: the file is written and removed only under SQLite's write lock, and a record is overwritten only after SQLite
//! has flushed its changes.

mod file;
mod format;
mod recorder;
mod replay;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millpond_rules::id::CommitSequence;
use millpond_store::StoreError;
use rusqlite::{Connection, Error};

use crate::error::{log_removal, of_file};
pub(crate) use file::{RedoFile, RedoFiles};
use format::Origin;
pub(crate) use format::Value;
pub(crate) use recorder::{Parameter, Recorder, values};
pub(crate) use replay::{begin_reading, recover, replay};

/// The file grows by this much. Flushing blocks that a file already has writes no metadata.
const GROWTH_BYTES: usize = 64 << 10;
/// A larger commit gains too little to be worth writing twice.
const RECORD_BYTES_MAX: usize = 256 << 10;
/// The capacity that a changed row uses at least. One short statement can delete many, and recovery has to repeat that.
const ROW_BYTES: usize = 64;

/// Returns the contents of a database's log, which are empty if it has none.
pub(crate) fn read(files: &dyn RedoFiles, database: &Path) -> Result<Vec<u8>, StoreError> {
    let path = path_of(database);
    match files.read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        result => result.map_err(of_file(format!("reading {}", path.display()))),
    }
}

pub(crate) fn path_of(database: &Path) -> PathBuf {
    database.with_extension("sqlite-redo")
}

/// The log of one owner, with a copy of its records for a transaction that has been rolled back.
#[derive(Debug)]
pub(crate) struct RedoLog {
    files: Arc<dyn RedoFiles>,
    path: PathBuf,
    origin: Origin,
    capacity: usize,
    /// `None` until the first record.
    file: Option<Arc<dyn RedoFile>>,
    file_bytes: usize,
    /// Whether the file may start with a record, of this owner or the one before.
    is_written: bool,
    records: Vec<u8>,
    /// The offset of the last record.
    last: usize,
    rows: usize,
    /// The statements that the records define, by number.
    statements: Vec<&'static str>,
}

impl RedoLog {
    /// Creates the empty log of the owner that has just taken this database over.
    pub(crate) fn new(
        files: Arc<dyn RedoFiles>,
        connection: &Connection,
        database: &Path,
        capacity: usize,
    ) -> Result<Self, Error> {
        Ok(Self {
            is_written: files.may_exist(&path_of(database)),
            files,
            path: path_of(database),
            origin: Origin::read(connection)?.0,
            capacity,
            file: None,
            file_bytes: 0,
            records: Vec::new(),
            last: 0,
            rows: 0,
            statements: Vec::new(),
        })
    }

    pub(crate) fn records(&self) -> &[u8] {
        &self.records
    }

    /// Starts a record. Unless it is then appended, the log has to be cleared before the next.
    pub(crate) fn recorder<'a>(&'a mut self, connection: &'a Connection) -> Recorder<'a> {
        let used = self.records.len().max(self.rows * ROW_BYTES);
        let room = self.capacity.saturating_sub(used).min(RECORD_BYTES_MAX);
        Recorder::new(connection, &mut self.statements, room)
    }

    /// Gives the file room for a record, and returns the file. No record is written, even after an error.
    pub(crate) fn allocate(&mut self, body: &Body) -> io::Result<Arc<dyn RedoFile>> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(self.files.create(&self.path)?),
        };
        let end = self.records.len() + self.origin.record_bytes(&body.bytes);
        if end > self.file_bytes {
            let grown = end.next_multiple_of(GROWTH_BYTES).min(self.capacity).max(end);
            file.write_at(&vec![0; grown - self.file_bytes], self.file_bytes)?;
            self.file_bytes = grown;
        }
        Ok(Arc::clone(file))
    }

    /// Writes a record without flushing it. After an error it may be in the file all the same.
    pub(crate) fn append(
        &mut self,
        file: &dyn RedoFile,
        commit: CommitSequence,
        body: &Body,
    ) -> io::Result<()> {
        self.is_written = true;
        self.last = self.records.len();
        self.rows += body.rows;
        self.origin.put_record(&mut self.records, commit, &body.bytes);
        file.write_at(self.records.split_at(self.last).1, self.last)
    }

    /// Takes back the last record, whose write or flush has failed. The next one starts a new file.
    pub(crate) fn retract(&mut self) {
        self.records.truncate(self.last);
        self.file = None;
        self.file_bytes = 0;
    }

    /// Drops the records. Those in the file no longer follow the database's last commit, so recovery ignores them.
    pub(crate) fn clear(&mut self) {
        self.records = Vec::new();
        self.rows = 0;
        self.statements.clear();
    }

    /// Returns whether the log is empty, but its file still starts with a record.
    pub(crate) fn is_stale(&self) -> bool {
        self.is_written && self.records.is_empty()
    }

    /// Invalidates the file of a stale log, unless another process has taken the database over. Its records would otherwise
    /// be replayed on an older copy of the database that an operator puts in place to undo them.
    pub(crate) fn invalidate(&mut self, locked: &Connection) -> Result<(), Error> {
        self.is_written = false;
        let Some(file) = &self.file else { return self.remove(locked) };
        if Origin::read(locked)?.0 == self.origin
            && let Err(error) = file.write_at(&[0], 0)
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot invalidate the applied records of the redo log");
        }
        Ok(())
    }

    /// Removes the file of an empty log, unless another process has taken the database over.
    pub(crate) fn remove(&self, locked: &Connection) -> Result<(), Error> {
        if Origin::read(locked)?.0 == self.origin {
            log_removal(&self.path, self.files.remove(&self.path));
        }
        Ok(())
    }
}

/// The encoded statements of one commit.
#[derive(Debug)]
pub(crate) struct Body {
    bytes: Vec<u8>,
    /// The number of rows that they change.
    rows: usize,
}
