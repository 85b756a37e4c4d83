//! The stored rows that belong to a whole environment. Stores serialize rows without knowing the queue rules.

use crate::id::{Incarnation, LeaseGeneration, QueueNumber, Sequence};
use crate::remembered::Remembered;
use crate::time::Timestamp;

/// An environment's single row, rewritten by each commit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EnvironmentRow {
    /// The incarnation that wrote this row.
    pub incarnation: Incarnation,
    /// The time of the last commit. Later commits never have an earlier one.
    pub stamp: Timestamp,
    /// The next message's sequence.
    pub next_sequence: Sequence,
    /// The next queue's number.
    pub next_queue: QueueNumber,
    /// The number of stored idempotency keys: [`DedupRow`]s other than those of events.
    pub dedup_count: u64,
    /// Leases below this generation are void because they came from a restored copy; 0 if there are none. A
    /// store writes [`LeaseGeneration::HIGHEST`] when it adopts such a copy, so the restore is not forgotten
    /// if the owner crashes before its first commit.
    pub leases_void_below: LeaseGeneration,
}

/// Key of a [`DedupRow`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DedupKey {
    /// The queue whose sends it deduplicates, or `None` for any other request to the environment.
    pub queue: Option<QueueNumber>,
    /// The full idempotency key, 1 to 255 bytes.
    pub key: Box<str>,
}

impl DedupKey {
    /// Starts a key that the server derives. Neither an HTTP header nor SQL text can contain it, so callers' keys never
    /// collide.
    const DERIVED_PREFIX: char = '\0';

    pub(crate) fn of_event(topic: QueueNumber, identity: u128) -> Self {
        Self { queue: Some(topic), key: format!("{}{identity:032x}", Self::DERIVED_PREFIX).into() }
    }

    /// Returns whether this is the identity of a published event. Such a row lasts as long as its event.
    #[must_use]
    pub fn is_of_event(&self) -> bool {
        self.queue.is_some() && !self.is_counted()
    }

    /// Returns whether it counts against the limit on idempotency keys. Those that the server derives do not.
    #[must_use]
    pub fn is_counted(&self) -> bool {
        !self.key.starts_with(Self::DERIVED_PREFIX)
    }
}

/// An idempotency record. Until it expires, a repeat of its key returns the original outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DedupRow {
    /// The key.
    pub key: DedupKey,
    /// The request's digest. Reusing the key with a different digest is an error.
    pub digest: u128,
    /// The original outcome.
    pub answer: Remembered,
    /// When the record expires.
    pub expires_at: Timestamp,
}
