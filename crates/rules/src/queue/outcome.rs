//! The results of the commands about queues and messages.

use crate::id::{LeaseGeneration, MessageId, Sequence};
use crate::queue::{CountersRow, Cursor, DeadLetter, DeliveryRow, LeaseRef, PinId, QueueRow};
use crate::time::Timestamp;
use crate::topic::Trouble;

/// A lease that is not held.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stale {
    /// The lease.
    pub lease: LeaseRef,
    /// The reason it is stale.
    pub why: WhyStale,
}

/// The reason a lease is stale. Queues report only [`WhyStale::Over`] and [`WhyStale::Settling`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WhyStale {
    /// The message was recently acknowledged with this lease.
    Acked,
    /// The lease expired or was released.
    Over,
    /// The lease was superseded and the message is not currently leased, or the reference came from a peek.
    Returned,
    /// An application transaction is settling the lease. It is still open, or committed but not yet applied.
    Settling,
    /// Another consumer now holds the message.
    Taken,
    /// The delivery does not exist or does not match the reference.
    Unknown,
}

/// The totals of a replay or redrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// The number of messages replayed or moved.
    pub done: u64,
    /// The number of messages skipped.
    pub skipped: u64,
}

impl Tally {
    /// Returns the totals with these counts added.
    #[must_use]
    pub fn and(self, done: usize, skipped: usize) -> Self {
        let more = |count| u64::try_from(count).unwrap_or(u64::MAX);
        Self { done: self.done + more(done), skipped: self.skipped + more(skipped) }
    }
}

/// A page of a queue's messages in one state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Browsed {
    /// When the last message on the page was read.
    pub at: Timestamp,
    /// The delivery rows, in order.
    pub deliveries: Vec<DeliveryRow>,
    /// The cursor for the next page; `None` on the last page.
    pub next: Option<Cursor>,
    /// Whether contents were requested.
    pub contents: bool,
}

/// The result of a send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sent {
    /// The message IDs, in request order.
    pub ids: Vec<MessageId>,
    /// Whether the idempotency key was a repeat. If so, nothing was sent and `ids` are the original IDs.
    pub repeated: bool,
}

/// A payload opened for reading. The engine attaches the message's content, as it does for a [`Grant`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DataView {
    /// The message.
    pub message: MessageId,
    /// Keeps the chunks until [`crate::Command::CloseData`]. `None` if the content includes the whole
    /// payload.
    pub pin: Option<PinId>,
    /// The size of every chunk except the last.
    pub chunk_bytes: u64,
}

/// A leased message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grant {
    /// The delivery.
    pub delivery: Sequence,
    /// The message.
    pub message: MessageId,
    /// The lease's fencing token.
    pub generation: LeaseGeneration,
    /// The number of deliveries, including this one.
    pub delivery_count: u32,
    /// When the lease was granted.
    pub leased_at: Timestamp,
    /// When the lease expires.
    pub lease_until: Timestamp,
    /// When the message was sent.
    pub sent_at: Timestamp,
    /// When the message expires. It is not deleted while leased.
    pub expires_at: Timestamp,
    /// Set if the message arrived in this queue as a dead letter.
    pub dead_letter: Option<Box<DeadLetter>>,
}

impl Grant {
    /// Returns the grant of a leased delivery.
    pub(crate) fn of(row: &DeliveryRow) -> Self {
        Self {
            delivery: row.sequence,
            message: row.message_id(),
            generation: row.lease_generation,
            delivery_count: row.delivery_count,
            leased_at: row.leased_at,
            lease_until: row.due_at,
            sent_at: row.sent_at,
            expires_at: row.expires_at,
            dead_letter: row.dead_letter.clone().filter(|_| !row.is_progress()),
        }
    }

    /// Returns the reference with which to settle this lease.
    #[must_use]
    pub fn lease(&self) -> LeaseRef {
        LeaseRef { delivery: self.delivery, message: self.message, generation: self.generation }
    }
}

/// A queue with its exact counts and delivery status.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueView {
    /// The queue.
    pub queue: QueueRow,
    /// The message counts.
    pub counters: CountersRow,
    /// The number of waiting long polls.
    pub waiting: u64,
    /// Why messages are or are not being delivered.
    pub why: Why,
}

impl QueueView {
    /// Returns the etag, which changes whenever the queue is updated.
    #[must_use]
    pub fn etag(&self) -> String {
        etag(&self.queue)
    }
}

/// Returns a queue's etag: the low half of its UID, followed by its revision.
#[must_use]
pub fn etag(queue: &QueueRow) -> String {
    format!("{:016x}-{}", queue.uid.0 & u128::from(u64::MAX), queue.revision)
}

/// Why a queue is or is not delivering messages. The first applicable reason is reported.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Why {
    /// Delivery is paused.
    Paused {
        /// When it was paused.
        since: Timestamp,
    },
    /// The concurrency limit is reached.
    ConcurrencyFull {
        /// The limit.
        limit: u32,
        /// When the earliest lease expires, if known.
        until: Option<Timestamp>,
    },
    /// The `leased_max` cap is reached.
    LeasedLimit {
        /// The limit.
        limit: u32,
    },
    /// The trigger's target is unreachable.
    TargetDown {
        /// The trigger.
        trigger: Box<str>,
        /// The details of the outage.
        trouble: Trouble,
    },
    /// The trigger is in its initial delay.
    TriggerStarts {
        /// The trigger.
        trigger: Box<str>,
        /// When the delay ends.
        at: Timestamp,
    },
    /// All ready messages belong to a deployment that has no trigger for the group, and no consumer is
    /// polling. Unpartitioned messages belong to the current deployment.
    NoDeployment {
        /// The deployment.
        deployment: Box<str>,
    },
    /// Messages are ready but no consumer is polling.
    NoConsumer {
        /// The time of the last poll, if there was one.
        since: Option<Timestamp>,
    },
    /// Messages are ready and being delivered. Reported for up to a minute after the last lease request, or for
    /// 5 s after the last consumer's long poll was dropped if no message is leased.
    Delivering,
    /// No message is ready, and those not in flight are delayed.
    AllDelayed {
        /// When the first becomes visible, if known.
        until: Option<Timestamp>,
    },
    /// All remaining messages are in flight.
    AllLeased {
        /// When the earliest lease expires, if known.
        until: Option<Timestamp>,
    },
    /// Expired leases cannot be released because the application transactions settling them are still open.
    HeldByTransactions {
        /// When the earliest of those leases expired.
        since: Timestamp,
    },
    /// Only dead letters remain.
    AllDead,
    /// The queue is empty.
    Empty,
}

/// The reason a dead-letter queue is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadLetterProblem {
    /// There is no such queue.
    Missing,
    /// It is the queue itself.
    Itself,
    /// The chain of dead-letter queues forms a cycle or exceeds [`crate::limits::DEAD_LETTER_CHAIN_MAX`].
    Circle,
}
