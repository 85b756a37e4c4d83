//! Background WAL checkpoints, on one thread for all of a factory's environments.
//!
//! Under continuous writes the thread never fully catches up, so the WAL would grow without bound. The writer
//! therefore checkpoints the remainder between two commits, if it is small or the WAL has reached a second
//! threshold, and the next commit resets the WAL.
//!
//! After a failed checkpoint, the writer repeats it from the first frame (`backfill.rs`) before it commits again.

use std::cell::Cell;
use std::os::raw::c_int;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError, TryLockError};
use std::thread::JoinHandle;
use std::time::Duration;

use rusqlite::hooks::Wal;
use rusqlite::{Connection, Error};

use crate::backfill::{self, Mode, Progress};
use crate::connection::{BUSY_TIMEOUT, Database};
use crate::error::is_full;
use crate::settings::SqliteSettings;

/// The writer also resets the WAL after this many of SQLite's commits, which keeps that of a quiet environment small.
const RESET_EVERY_COMMITS: u64 = 128;
/// A remainder is small below this fraction of the amount that starts a background checkpoint.
const SMALL_REMAINDER: u64 = 8;

thread_local! {
    /// The number of WAL frames after this thread's last commit. The WAL hook is a plain function without
    /// state, and runs inside COMMIT on the committing thread, so it uses a thread-local.
    static FRAMES: Cell<u64> = const { Cell::new(0) };
}

fn note_frames(_: &mut Wal, frames: c_int) -> Result<(), Error> {
    FRAMES.set(u64::try_from(frames).unwrap_or(0));
    Ok(())
}

/// The WAL of one open database.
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
    /// Whether a checkpoint has failed since the last complete one.
    has_failed: AtomicBool,
    /// Whether the last checkpoint failed. Locked during a checkpoint, so that none starts before it knows.
    must_rewind: Mutex<bool>,
    connection: Mutex<BackgroundConnection>,
}

#[derive(Debug)]
enum BackgroundConnection {
    Unopened,
    Open(Connection),
    /// The store is gone, and could not repair a checkpoint that failed now.
    Closed,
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
            has_failed: AtomicBool::new(false),
            must_rewind: Mutex::new(false),
            connection: Mutex::new(BackgroundConnection::Unopened),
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

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    /// Checkpoints the whole log and restarts it, unless it is in use. Returns whether it did.
    pub(crate) fn empty(&self, connection: &Connection, mode: Mode) -> Result<bool, Error> {
        connection.busy_timeout(Duration::ZERO)?;
        let emptied = self.checkpoint(connection, mode);
        connection.busy_timeout(BUSY_TIMEOUT)?;
        if emptied == Ok(true) {
            self.frames.store(0, Ordering::Relaxed);
            self.moved.store(0, Ordering::Relaxed);
        }
        emptied
    }

    /// Repeats a checkpoint that failed. A full disk is no error, since only commits can free space.
    pub(crate) fn repair(&self, connection: &Connection) -> Result<(), Error> {
        if !self.has_failed() {
            return Ok(());
        }
        // Linux reports a failure once to each descriptor, so the first attempt can get the background thread's again.
        let attempt = || self.checkpoint(connection, Mode::Passive);
        match attempt().or_else(|_| attempt()) {
            Err(error) if !is_full(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Checkpoints if the WAL has reached this size.
    pub(crate) fn limit_to(&self, connection: &Connection, bytes: u64) {
        match Progress::read(connection) {
            Ok(progress) if progress.frames * self.page_bytes < bytes => {}
            _ => self.try_checkpoint(connection),
        }
    }

    pub(crate) fn checkpoint_in_background(&self) {
        let mut own = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(*own, BackgroundConnection::Unopened) {
            match self.database.open_checkpointer() {
                Ok(connection) => *own = BackgroundConnection::Open(connection),
                Err(error) => self.note_failure(&error),
            }
        }
        if let BackgroundConnection::Open(connection) = &*own {
            self.try_checkpoint(connection);
        }
        self.is_asked.store(false, Ordering::Release);
    }

    /// Checkpoints for a caller whose commit is durable either way. A failure is left to [`Self::repair`].
    fn try_checkpoint(&self, connection: &Connection) {
        let _: Result<bool, Error> = self.checkpoint(connection, Mode::Passive);
    }

    /// Checkpoints the frames that no reader needs, and returns whether that was all of them. Records and logs a failure.
    pub(crate) fn checkpoint(&self, connection: &Connection, mode: Mode) -> Result<bool, Error> {
        let mut must_rewind = match self.must_rewind.try_lock() {
            Ok(must_rewind) => must_rewind,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Ok(false),
        };
        if *must_rewind {
            backfill::rewind(connection)?;
            *must_rewind = false;
        }
        let progress = backfill::checkpoint(connection, mode).inspect_err(|error| {
            if !is_full(error) {
                *must_rewind = true;
                self.note_failure(error);
            }
        })?;
        if !progress.is_blocked {
            self.moved.store(progress.copied, Ordering::Relaxed);
        }
        if progress.is_complete() && self.has_failed.swap(false, Ordering::AcqRel) {
            // A warning, so that the default log level shows the end of the failure.
            tracing::warn!(file = %self.database.path.display(), "checkpoints have recovered");
        }
        Ok(progress.is_complete())
    }

    fn note_failure(&self, error: &Error) {
        if crate::planted!(IgnoreCheckpointErrors) {
            return;
        }
        if !self.has_failed.swap(true, Ordering::AcqRel) {
            tracing::error!(
                %error,
                file = %self.database.path.display(),
                "a checkpoint failed; the write-ahead log is kept until all of it is written again. Check the disk"
            );
        }
    }
}

/// Where background checkpoints run. The simulator uses the notifications to interleave them with commits.
pub(crate) trait Background: Send + Sync + std::fmt::Debug {
    /// Schedules [`Log::checkpoint_in_background`]. Returns `false` if it cannot.
    fn start(&self, log: Arc<Log>) -> bool;
    fn after_commit(&self) {}
    fn before_close(&self) {}
}

/// The schedule of checkpoints.
#[derive(Debug)]
pub(crate) struct Checkpointer {
    wake_bytes: u64,
    inline_bytes: u64,
    background: Box<dyn Background>,
}

impl Checkpointer {
    pub(crate) fn new(settings: &SqliteSettings, background: impl Background + 'static) -> Self {
        Self {
            wake_bytes: settings.checkpoint_wake_bytes,
            inline_bytes: settings.checkpoint_inline_bytes,
            background: Box::new(background),
        }
    }

    /// Called by the writer before COMMIT.
    pub(crate) fn before_commit(log: &Log) {
        FRAMES.set(log.frames.load(Ordering::Relaxed));
    }

    /// Called by the writer after COMMIT, on the same thread.
    pub(crate) fn after_commit(&self, log: &Arc<Log>, connection: &Connection) {
        self.background.after_commit();
        let frames = FRAMES.get();
        if frames < log.frames.swap(frames, Ordering::Relaxed) {
            log.moved.store(0, Ordering::Relaxed);
            log.commits.store(0, Ordering::Relaxed);
        }
        let commits = log.commits.fetch_add(1, Ordering::Relaxed) + 1;
        let moved = log.moved.load(Ordering::Relaxed).min(frames);
        let remainder_bytes = (frames - moved) * log.page_bytes;
        let is_nearly_done =
            log.bytes() >= self.wake_bytes && remainder_bytes < self.wake_bytes / SMALL_REMAINDER;
        let must_reset =
            is_nearly_done || log.bytes() >= self.inline_bytes || commits.is_multiple_of(RESET_EVERY_COMMITS);
        let is_due = must_reset || remainder_bytes >= self.wake_bytes;
        if !is_due || log.is_asked.load(Ordering::Acquire) || log.has_failed() {
            return;
        }
        if must_reset {
            return log.try_checkpoint(connection);
        }
        log.is_asked.store(true, Ordering::Release);
        if !self.background.start(Arc::clone(log)) {
            log.is_asked.store(false, Ordering::Release);
        }
    }

    /// Waits for a running background checkpoint of a log, cancels a queued one, and closes their connection.
    pub(crate) fn close(&self, log: &Log) {
        self.background.before_close();
        *log.connection.lock().unwrap_or_else(PoisonError::into_inner) = BackgroundConnection::Closed;
    }
}

/// The checkpoint thread. `None` only while it is dropped.
#[derive(Debug)]
pub(crate) struct Thread(Option<(Sender<Arc<Log>>, JoinHandle<()>)>);

impl Thread {
    pub(crate) fn spawn() -> std::io::Result<Self> {
        let (sender, logs) = channel::<Arc<Log>>();
        let serve = move || logs.iter().for_each(|log| log.checkpoint_in_background());
        let thread = std::thread::Builder::new().name("checkpoint".into()).spawn(serve)?;
        Ok(Self(Some((sender, thread))))
    }
}

impl Background for Thread {
    fn start(&self, log: Arc<Log>) -> bool {
        self.0.as_ref().is_some_and(|(sender, _)| sender.send(log).is_ok())
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            // If the thread panicked, there is nothing to clean up.
            let _: std::thread::Result<()> = thread.join();
        }
    }
}
