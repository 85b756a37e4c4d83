//! The stored rows that outcomes contain.

use millpond_rules as inner;

use crate::boxed;
use crate::command::LeaseRef;
use crate::id::{LeaseGeneration, MessageId, QueueNumber, Sequence};
use crate::time::Timestamp;

pub use crate::trigger::TriggerRow;
pub use millpond_rules::queue::{
    ChunkRow, CountersRow, Data, DataKind, DeliveryState, DueKey, Hold, MessageContent, MessageRow, QueueRow,
    ReadyKey, Role, UploadRow,
};
pub use millpond_rules::row::{DedupKey, DedupRow, EnvironmentRow};
pub use millpond_rules::topic::{RunRow, SecretRow, SegmentRow};

/// The processing record of one message for one queue or group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeliveryRow {
    /// The key. It equals the message's sequence, except that a group's delivery has a sequence of its own.
    pub sequence: Sequence,
    /// The message's sequence.
    pub message: Sequence,
    /// Its queue, or `QueueNumber::NONE` if it was cancelled at intake and belongs to none.
    pub queue: QueueNumber,
    /// The number of chunks in its message's payload, as in its `MessageRow`.
    pub chunks: u32,
    /// The nonce, which forms the message ID with `sent_at` and `message`.
    pub nonce: u64,
    /// When the message was sent.
    pub sent_at: Timestamp,
    /// The size of its attributes and payload.
    pub size_bytes: u64,
    /// The sequence allocated when it entered this queue, entered the dead-letter set or was replayed: its own or a
    /// later one. Purge watermarks are compared with it. For a group's delivery, the message's `LogNumber`.
    pub entered: Sequence,
    /// Its state, which is never derived from the current time.
    pub state: DeliveryState,
    /// Higher values are delivered first.
    pub priority: i32,
    /// Whether it is a retry that sorts after new messages. Set only if the queue is `fresh_first`.
    pub retried: bool,
    /// Its sort time in the ready index, kept while leased so that revoking the lease restores its position. In a
    /// log, this holds its `LogNumber` instead.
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
    /// The status of its current lease. A group's delayed delivery is `Hold::Extended` while its last holder can
    /// still settle it. Otherwise `Hold::Granted`.
    pub hold: Hold,
    /// Leases granted.
    pub delivery_count: u32,
    /// Attempts spent.
    pub failure_count: u32,
    /// The number of consecutive expired leases.
    pub lost_lease_count: u32,
    /// Set once it has been cancelled or dead-lettered, here or in its source queue.
    pub dead_letter: Option<Box<DeadLetter>>,
}

impl DeliveryRow {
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
    /// The server refused it: it broke its queue's limits at intake or, for a dead letter, its stored content is damaged.
    Refused,
}

impl From<inner::queue::DeliveryRow> for DeliveryRow {
    fn from(own: inner::queue::DeliveryRow) -> Self {
        Self {
            sequence: own.sequence,
            message: own.message,
            queue: own.queue,
            chunks: own.chunks,
            nonce: own.nonce,
            sent_at: own.sent_at,
            size_bytes: own.size_bytes,
            entered: own.entered,
            state: own.state,
            priority: own.priority,
            retried: own.retried,
            order_at: own.order_at,
            due_at: own.due_at,
            leased_at: own.leased_at,
            expires_at: own.expires_at,
            lease_generation: own.lease_generation,
            hold: own.hold,
            delivery_count: own.delivery_count,
            failure_count: own.failure_count,
            lost_lease_count: own.lost_lease_count,
            dead_letter: own.dead_letter.map(|own| boxed(*own)),
        }
    }
}

impl From<DeliveryRow> for inner::queue::DeliveryRow {
    fn from(own: DeliveryRow) -> Self {
        let mut dead_letter: Option<Box<inner::queue::DeadLetter>> = own.dead_letter.map(|own| boxed(*own));
        // Only a cancelled message was refused at intake.
        if let Some(dead) = &mut dead_letter
            && dead.reason == inner::queue::DeadReason::Refused
            && own.state != DeliveryState::Cancelled
        {
            dead.reason = inner::queue::DeadReason::Damaged;
        }
        Self {
            sequence: own.sequence,
            message: own.message,
            queue: own.queue,
            chunks: own.chunks,
            nonce: own.nonce,
            sent_at: own.sent_at,
            size_bytes: own.size_bytes,
            entered: own.entered,
            state: own.state,
            priority: own.priority,
            retried: own.retried,
            order_at: own.order_at,
            due_at: own.due_at,
            leased_at: own.leased_at,
            expires_at: own.expires_at,
            lease_generation: own.lease_generation,
            hold: own.hold,
            delivery_count: own.delivery_count,
            failure_count: own.failure_count,
            lost_lease_count: own.lost_lease_count,
            dead_letter,
            job: None,
            listed: false,
            turn: None,
        }
    }
}

impl From<inner::queue::DeadLetter> for DeadLetter {
    fn from(own: inner::queue::DeadLetter) -> Self {
        Self { at: own.at, reason: own.reason.into(), queue: own.queue }
    }
}

impl From<DeadLetter> for inner::queue::DeadLetter {
    fn from(own: DeadLetter) -> Self {
        Self { at: own.at, reason: own.reason.into(), queue: own.queue }
    }
}

impl From<inner::queue::DeadReason> for DeadReason {
    fn from(own: inner::queue::DeadReason) -> Self {
        match own {
            inner::queue::DeadReason::AttemptsSpent => Self::AttemptsSpent,
            inner::queue::DeadReason::LeasesLost => Self::LeasesLost,
            inner::queue::DeadReason::Cancelled => Self::Cancelled,
            inner::queue::DeadReason::Deduplicated => Self::Deduplicated,
            inner::queue::DeadReason::QueueDeleted => Self::QueueDeleted,
            inner::queue::DeadReason::Refused | inner::queue::DeadReason::Damaged => Self::Refused,
        }
    }
}

impl From<DeadReason> for inner::queue::DeadReason {
    fn from(own: DeadReason) -> Self {
        match own {
            DeadReason::AttemptsSpent => Self::AttemptsSpent,
            DeadReason::LeasesLost => Self::LeasesLost,
            DeadReason::Cancelled => Self::Cancelled,
            DeadReason::Deduplicated => Self::Deduplicated,
            DeadReason::QueueDeleted => Self::QueueDeleted,
            DeadReason::Refused => Self::Refused,
        }
    }
}
