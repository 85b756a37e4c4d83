//! The part of a message that changes, and its index keys. It is kept small because every state change rewrites it.

use std::sync::Arc;

use crate::change::ProgressKey;
use crate::id::{LeaseGeneration, LogNumber, MessageId, QueueNumber, Sequence};
use crate::job::JobRow;
use crate::queue::LeaseRef;
use crate::time::Timestamp;

/// States of a delivery: `delayed → ready → leased → completed | dead | cancelled`, back from leased to ready
/// or delayed, and from dead to ready.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DeliveryState {
    /// Waits for its visible time.
    Delayed,
    /// Available for delivery.
    Ready,
    /// Held by a consumer until its lease ends.
    Leased,
    /// Finished; kept for the queue's finished retention.
    Completed,
    /// Out of attempts; in the queue's dead-letter set.
    Dead,
    /// Cancelled before it finished.
    Cancelled,
}

/// When, why and where a message was dead-lettered or cancelled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    /// The time.
    pub at: Timestamp,
    /// The reason.
    pub reason: DeadReason,
    /// The name of the queue in which it happened, or to which the message was sent.
    pub queue: Box<str>,
}

/// The reason a message was dead-lettered or cancelled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadReason {
    /// The queue's attempt limit was reached.
    AttemptsSpent,
    /// Too many consecutive leases expired.
    LeasesLost,
    /// A client cancelled it.
    Cancelled,
    /// It was sent from SQL, and its idempotency key was already in use at intake.
    Deduplicated,
    /// It was sent from SQL, and its queue did not exist at intake.
    QueueDeleted,
    /// It was sent from SQL, and broke its queue's limits or policy at intake.
    Refused,
    /// Its stored content is damaged.
    Damaged,
}

/// Whether a lease has been extended or is reserved.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Hold {
    /// It has its original deadline.
    #[default]
    Granted,
    /// Its holder changed the deadline.
    Extended,
    /// No client holds it yet. The first to lease the message by ID receives this same lease.
    Reserved,
}

/// The processing record of one message for one queue or group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeliveryRow {
    /// The key. It equals the message's sequence, except that a group's delivery has a sequence of its own.
    pub sequence: Sequence,
    /// The message's sequence.
    pub message: Sequence,
    /// Its queue, or [`QueueNumber::NONE`] if it was cancelled at intake and belongs to none.
    pub queue: QueueNumber,
    /// The number of chunks in its message's payload, as in its [`MessageRow`].
    pub chunks: u32,
    /// The nonce, which forms the message ID with `sent_at` and `message`.
    pub nonce: u64,
    /// When the message was sent.
    pub sent_at: Timestamp,
    /// The size of its attributes and payload.
    pub size_bytes: u64,
    /// The sequence allocated when it entered this queue, entered the dead-letter set or was replayed: its own or a
    /// later one. Purge watermarks are compared with it. For a group's delivery, the message's [`LogNumber`].
    pub entered: Sequence,
    /// Its state, which is never derived from the current time.
    pub state: DeliveryState,
    /// Higher values are delivered first.
    pub priority: i32,
    /// Whether it is a retry that sorts after new messages. Set only if the queue is `fresh_first`.
    pub retried: bool,
    /// Its sort time in the ready index, kept while leased so that revoking the lease restores its position. In a
    /// log, this holds its [`LogNumber`] instead.
    pub order_at: Timestamp,
    /// If delayed, when it becomes visible. If leased, when the lease expires. Otherwise, when it entered its
    /// state.
    pub due_at: Timestamp,
    /// When its current or last lease began. The limit on extensions is measured from it.
    pub leased_at: Timestamp,
    /// When it expires. It is not removed while leased.
    pub expires_at: Timestamp,
    /// The generation of its current or last lease.
    pub lease_generation: LeaseGeneration,
    /// The status of its current lease. A group's delayed delivery is [`Hold::Extended`] while its last holder can
    /// still settle it. Otherwise [`Hold::Granted`].
    pub hold: Hold,
    /// Leases granted.
    pub delivery_count: u32,
    /// Attempts spent.
    pub failure_count: u32,
    /// The number of consecutive expired leases.
    pub lost_lease_count: u32,
    /// Set once it has been cancelled or dead-lettered, here or in its source queue.
    pub dead_letter: Option<Box<DeadLetter>>,
    /// The job, unless it is a plain message. Once it is set, its ID, `queue` and `entered` never change.
    pub job: Option<Arc<JobRow>>,
    /// Whether the job is in the ready or the deferred [index](crate::job::JobIndex), according to its state.
    pub listed: bool,
    /// What replaces `entered` in that index. Set only while the job is ready, and listed or parked at a named limit.
    pub turn: Option<Sequence>,
}

impl DeliveryRow {
    /// Returns whether its push handler moved the lease's deadline and then returned without an ack.
    pub(crate) fn is_rescheduled(&self) -> bool {
        self.state == DeliveryState::Delayed && self.hold == Hold::Extended && self.is_progress()
    }

    /// Returns the message's ID.
    #[must_use]
    pub fn message_id(&self) -> MessageId {
        MessageId { sent_at: self.sent_at, sequence: self.message, nonce: self.nonce }
    }

    /// Returns its current or last lease.
    #[must_use]
    pub fn lease(&self) -> LeaseRef {
        LeaseRef { delivery: self.sequence, message: self.message_id(), generation: self.lease_generation }
    }

    /// Returns whether it is a group's delivery of a message, as opposed to the message's own row.
    #[must_use]
    pub fn is_progress(&self) -> bool {
        self.message != self.sequence
    }

    /// Returns its lookup key, if it is a group's delivery.
    #[must_use]
    pub fn progress_key(&self) -> Option<ProgressKey> {
        self.is_progress().then_some(ProgressKey { cursor: self.queue, message: self.message })
    }

    /// Returns the message's offset, for a row of a log or a cursor.
    #[must_use]
    pub fn log_number(&self) -> LogNumber {
        let number =
            if self.is_progress() { self.entered.0 } else { self.order_at.as_millis().unsigned_abs() };
        LogNumber(number)
    }

    /// Returns the most memory that reading its content takes. A payload of several chunks, each but the last of
    /// `chunk_bytes`, is not loaded.
    #[must_use]
    pub fn held_bytes(&self, chunk_bytes: u64) -> u64 {
        let elsewhere = u64::from(self.chunks.saturating_sub(1)).saturating_mul(chunk_bytes);
        self.size_bytes.saturating_sub(elsewhere)
    }

    /// Returns its key in the ready index. `retried` is set only if the queue is `fresh_first`.
    #[must_use]
    pub fn ready_key(&self) -> ReadyKey {
        ReadyKey {
            priority_descending: -i64::from(self.priority),
            retried: self.retried,
            order_at: self.order_at,
            sequence: self.sequence,
        }
    }

    /// Returns its key in the due-time index of its state.
    #[must_use]
    pub fn due_key(&self) -> DueKey {
        DueKey { due_at: self.due_at, sequence: self.sequence }
    }

    /// Returns its key in the expiry index.
    #[must_use]
    pub fn expiry_key(&self) -> DueKey {
        DueKey { due_at: self.expires_at, sequence: self.sequence }
    }
}

/// The sort key of the ready index: priority descending, retry class, time, sequence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReadyKey {
    /// The negated priority, so that ascending order delivers the highest first.
    pub priority_descending: i64,
    /// Sorts new messages before retries, if the queue is `fresh_first`.
    pub retried: bool,
    /// [`DeliveryRow::order_at`].
    pub order_at: Timestamp,
    /// Last tie-break.
    pub sequence: Sequence,
}

impl From<DueKey> for ReadyKey {
    fn from(key: DueKey) -> Self {
        Self { priority_descending: 0, retried: false, order_at: key.due_at, sequence: key.sequence }
    }
}

/// The sort key of the indexes by time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct DueKey {
    /// The row's `due_at`, or `expires_at` in the expiry index.
    pub due_at: Timestamp,
    /// Tie-break.
    pub sequence: Sequence,
}

impl From<ReadyKey> for DueKey {
    fn from(key: ReadyKey) -> Self {
        Self { due_at: key.order_at, sequence: key.sequence }
    }
}
