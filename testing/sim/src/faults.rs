//! The kinds of fault, and a store that injects them.

use std::sync::{Arc, Mutex, PoisonError};

use millpond_rules::ChangeSet;
use millpond_rules::id::CommitSequence;
use millpond_store::{Resolution, Store, StoreError, StoreErrorKind, StoreReader, StoreStats};

use crate::random::Random;

/// An injected fault. A run must cover `ALL`, and with power cuts also `OF_DISK`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// A client disconnected before its response.
    Abandoned,
    /// The wall clock jumped an hour back.
    ClockBack,
    /// The wall clock jumped an hour ahead.
    ClockForward,
    /// The process froze for ten seconds or more.
    ClockFrozen,
    /// A commit failed without effect.
    CommitFailed,
    /// A commit failed for lack of space.
    CommitFull,
    /// A commit's outcome was unknown, and was resolved as committed.
    CommitUnknownHappened,
    /// A commit's outcome was unknown, and was resolved as lost.
    CommitUnknownLost,
    /// A commit succeeded, but its outcome could not be resolved.
    CommitUnresolvedHappened,
    /// A commit was lost, and its outcome could not be resolved.
    CommitUnresolvedLost,
    /// The process crashed and lost its unwritten commits.
    Crash,
    /// A write or flush failed. Its data may or may not be durable.
    IoFailed,
    /// The power was cut during a write or flush.
    PowerLost,
    /// A backup was restored.
    Restore,
    /// Another owner opened the environment.
    Takeover,
    /// A response with leases never reached its client.
    Undelivered,
}

impl Fault {
    /// The kinds that every disk supports.
    pub const ALL: [Self; 14] = [
        Self::Abandoned,
        Self::ClockBack,
        Self::ClockForward,
        Self::ClockFrozen,
        Self::CommitFailed,
        Self::CommitFull,
        Self::CommitUnknownHappened,
        Self::CommitUnknownLost,
        Self::CommitUnresolvedHappened,
        Self::CommitUnresolvedLost,
        Self::Crash,
        Self::Restore,
        Self::Takeover,
        Self::Undelivered,
    ];

    /// The kinds that only occur on SQLite.
    pub const OF_DISK: [Self; 2] = [Self::IoFailed, Self::PowerLost];
}

/// The faults of a commit.
const COMMIT_FAULTS: [Fault; 6] = [
    Fault::CommitFailed,
    Fault::CommitFull,
    Fault::CommitUnknownHappened,
    Fault::CommitUnknownLost,
    Fault::CommitUnresolvedHappened,
    Fault::CommitUnresolvedLost,
];

/// Draws a commit fault.
pub fn draw_commit_fault(random: &mut Random) -> Option<Fault> {
    random.pick(&COMMIT_FAULTS).copied()
}

/// The fault planned for the next commit, shared with the store that injects it.
#[derive(Clone, Debug, Default)]
pub struct NextFault(Arc<Mutex<Option<Fault>>>);

impl NextFault {
    /// Plans a fault for the next commit.
    pub fn set(&self, fault: Option<Fault>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = fault;
    }

    fn get(&self) -> Option<Fault> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> Option<Fault> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// A store whose commits fail as planned.
pub struct FaultyStore {
    inner: Box<dyn Store>,
    next: NextFault,
}

impl FaultyStore {
    /// Wraps a store.
    #[must_use]
    pub fn new(inner: Box<dyn Store>, next: NextFault) -> Self {
        Self { inner, next }
    }
}

fn failure(kind: StoreErrorKind) -> StoreError {
    StoreError::new(kind, "simulated")
}

impl Store for FaultyStore {
    fn commit(&mut self, changes: &ChangeSet) -> Result<(), StoreError> {
        match self.next.get() {
            Some(Fault::CommitFailed) => {
                self.next.take();
                Err(failure(StoreErrorKind::Unavailable))
            }
            Some(Fault::CommitFull) => {
                self.next.take();
                Err(failure(StoreErrorKind::Full))
            }
            Some(Fault::CommitUnknownHappened | Fault::CommitUnresolvedHappened) => {
                self.inner.commit(changes)?;
                Err(failure(StoreErrorKind::Unknown))
            }
            Some(_) => Err(failure(StoreErrorKind::Unknown)),
            None => self.inner.commit(changes),
        }
    }

    fn resolve(&mut self, commit: CommitSequence) -> Result<Resolution, StoreError> {
        match self.next.take() {
            Some(Fault::CommitUnresolvedHappened | Fault::CommitUnresolvedLost) => {
                Err(failure(StoreErrorKind::Unavailable))
            }
            _ => self.inner.resolve(commit),
        }
    }

    fn reader(&mut self) -> Result<Box<dyn StoreReader>, StoreError> {
        self.inner.reader()
    }

    fn records(&mut self) -> Result<Option<Vec<millpond_rules::record::Record>>, StoreError> {
        self.inner.records()
    }

    fn stats(&mut self) -> Result<StoreStats, StoreError> {
        self.inner.stats()
    }

    fn close(self: Box<Self>) -> Result<(), StoreError> {
        self.inner.close()
    }
}
