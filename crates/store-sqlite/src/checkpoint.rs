//! Background WAL checkpoints, on one thread for all of a factory's environments.
//!
//! Under continuous writes the thread never fully catches up, so the WAL would grow without bound. At a
//! second threshold the writer therefore checkpoints the small remainder between two commits, and the next
//! commit resets the WAL.

use std::cell::Cell;
use std::os::raw::c_int;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use rusqlite::hooks::Wal;
use rusqlite::{Connection, Error};

use crate::connection::{BUSY_TIMEOUT, Database};
use crate::settings::SqliteSettings;

/// The writer also resets the WAL after this many commits. Flushing blocks that a file already has takes about half as long
/// as flushing new ones, and small commits would otherwise extend the file thousands of times.
const RESET_EVERY_COMMITS: u64 = 128;

thread_local! {
    /// The number of WAL frames after this thread's last commit. The WAL hook is a plain function without
    /// state, and runs inside COMMIT on the committing thread, so it uses a thread-local.
    static FRAMES: Cell<u64> = const { Cell::new(0) };
}

fn note_frames(_: &mut Wal, frames: c_int) -> Result<(), Error> {
    FRAMES.set(u64::try_from(frames).unwrap_or(0));
    Ok(())
}

/// What to do with the WAL file when the WAL is emptied.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LogFile {
    /// Later commits reuse its blocks.
    Keep,
    Truncate,
}

/// The WAL of one open store.
#[derive(Debug)]
pub(crate) struct Log {
    database: Database,
    page_bytes: u64,
    /// The number of frames in the WAL, and how many of them are checkpointed.
    frames: AtomicU64,
    moved: AtomicU64,
    /// The number of commits since the WAL was reset.
    commits: AtomicU64,
    /// Whether a background checkpoint has been requested and has not finished.
    is_asked: AtomicBool,
    /// The thread's connection; dropped with the store.
    connection: Mutex<Option<Connection>>,
}

impl Log {
    pub(crate) fn new(database: Database, page_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            database,
            page_bytes,
            frames: AtomicU64::new(0),
            moved: AtomicU64::new(0),
            commits: AtomicU64::new(0),
            is_asked: AtomicBool::new(false),
            connection: Mutex::new(None),
        })
    }

    /// Installs the WAL hook on the writer's connection.
    pub(crate) fn watch(connection: &mut Connection) -> Result<(), Error> {
        connection.wal_hook(Some(note_frames))
    }

    /// Returns the WAL's size in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.frames.load(Ordering::Relaxed) * self.page_bytes
    }

    /// Closes the checkpoint thread's connection, so that the writer's is the last.
    pub(crate) fn close(&self) {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Checkpoints the whole log and restarts it, unless a reader uses it. Returns whether it did.
    pub(crate) fn empty(&self, connection: &Connection, file: LogFile) -> Result<bool, Error> {
        let sql = match file {
            LogFile::Keep => "pragma wal_checkpoint(restart)",
            LogFile::Truncate => "pragma wal_checkpoint(truncate)",
        };
        connection.busy_timeout(Duration::ZERO)?;
        let emptied = connection.query_row(sql, [], |row| row.get(0));
        connection.busy_timeout(BUSY_TIMEOUT)?;
        let busy: i64 = emptied?;
        if busy == 0 {
            self.frames.store(0, Ordering::Relaxed);
            self.moved.store(0, Ordering::Relaxed);
        }
        Ok(busy == 0)
    }

    fn run_on_own_connection(&self) {
        let mut own = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
        if own.is_none() {
            *own = self.database.open_checkpointer().ok();
        }
        // Errors are ignored: whatever breaks a checkpoint also breaks the next commit, which reports it to a
        // caller. Until then the WAL only grows.
        if let Some(connection) = own.as_ref() {
            let _: Result<bool, Error> = self.checkpoint(connection);
        }
    }

    /// Checkpoints the frames that no reader needs. Returns `true` if that was all of them, in which case the
    /// next commit resets the WAL.
    pub(crate) fn checkpoint(&self, connection: &Connection) -> Result<bool, Error> {
        let mut statement = connection.prepare_cached("pragma wal_checkpoint(passive)")?;
        let (busy, frames, moved) = statement
            .query_row([], |row| Ok((row.get::<_, i64>(0)?, row.get::<_, i64>(1)?, row.get::<_, i64>(2)?)))?;
        if busy == 0 {
            self.moved.store(u64::try_from(moved).unwrap_or(0), Ordering::Relaxed);
        }
        Ok(busy == 0 && frames == moved)
    }
}

/// The checkpoint thread and its thresholds.
#[derive(Debug)]
pub(crate) struct Checkpointer {
    wake_bytes: u64,
    inline_bytes: u64,
    thread: Option<(Sender<Arc<Log>>, JoinHandle<()>)>,
}

impl Checkpointer {
    /// Starts a checkpointer with a background thread.
    pub(crate) fn start(settings: &SqliteSettings) -> std::io::Result<Self> {
        let (sender, logs) = channel();
        let thread = std::thread::Builder::new().name("checkpoint".into()).spawn(move || serve(&logs))?;
        Ok(Self { thread: Some((sender, thread)), ..Self::inline(settings) })
    }

    /// Creates a deterministic checkpointer without a thread. The writer runs every checkpoint, at the lower
    /// threshold.
    pub(crate) fn inline(settings: &SqliteSettings) -> Self {
        let (wake_bytes, inline_bytes) = (settings.checkpoint_wake_bytes, settings.checkpoint_inline_bytes);
        Self { wake_bytes, inline_bytes, thread: None }
    }

    /// Called by the writer before COMMIT.
    pub(crate) fn before_commit(log: &Log) {
        FRAMES.set(log.frames.load(Ordering::Relaxed));
    }

    /// Called by the writer after COMMIT, on the same thread.
    pub(crate) fn after_commit(&self, log: &Arc<Log>, connection: &Connection) -> Result<(), Error> {
        let frames = FRAMES.get();
        if frames < log.frames.swap(frames, Ordering::Relaxed) {
            log.moved.store(0, Ordering::Relaxed);
            log.commits.store(0, Ordering::Relaxed);
        }
        let commits = log.commits.fetch_add(1, Ordering::Relaxed) + 1;
        let must_reset = log.bytes() >= self.inline_bytes || commits.is_multiple_of(RESET_EVERY_COMMITS);
        let moved = log.moved.load(Ordering::Relaxed).min(frames);
        if (frames - moved) * log.page_bytes < self.wake_bytes && !must_reset {
            return Ok(());
        }
        let Some((sender, _)) = &self.thread else {
            return log.checkpoint(connection).map(drop);
        };
        if log.is_asked.load(Ordering::Acquire) {
            return Ok(());
        }
        if must_reset {
            return log.checkpoint(connection).map(drop);
        }
        log.is_asked.store(true, Ordering::Release);
        if sender.send(Arc::clone(log)).is_err() {
            log.is_asked.store(false, Ordering::Release);
        }
        Ok(())
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            // If the thread panicked, there is nothing to clean up.
            let _: std::thread::Result<()> = thread.join();
        }
    }
}

fn serve(logs: &Receiver<Arc<Log>>) {
    for log in logs {
        log.run_on_own_connection();
        log.is_asked.store(false, Ordering::Release);
    }
}
