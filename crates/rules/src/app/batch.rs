//! Batches: the messages of one handler call, and the record of how it ended.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{LeaseGeneration, QueueNumber, Sequence};
use crate::queue::{DeliveryRow, LeaseRef, MessageContent};
use crate::time::Timestamp;

/// How a batch ended, which decides the messages that its handler neither acked nor retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BatchOutcome {
    /// The handler returned. They are acked.
    #[default]
    Ok,
    /// The handler threw. They are retried.
    Failed,
    /// The handler ran too long. They are retried, or a message that hangs it would loop forever.
    Timeout,
    /// The handler could not run. They return later without spending a retry, so a bad deploy loses nothing.
    Error,
    /// The host died or stopped. They return at once without spending a retry.
    Lost,
    /// The handler was not started. They return as if they had not been delivered.
    Skipped,
}

impl BatchOutcome {
    /// Every outcome.
    pub const ALL: [Self; 6] =
        [Self::Ok, Self::Failed, Self::Timeout, Self::Error, Self::Lost, Self::Skipped];

    /// Returns the outcome's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Timeout => "timeout",
            Self::Error => "error",
            Self::Lost => "lost",
            Self::Skipped => "skipped",
        }
    }
}

/// A batch. It is open until the last of its leases ends, by whatever route, and then
/// `delivered = acked + retried + dead`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BatchRow {
    /// Its queue.
    pub queue: QueueNumber,
    /// Its number in the queue, from 1.
    pub number: u64,
    /// The version to which it was delivered.
    pub version: u64,
    /// The fencing token: a hash of its first lease. Numbers repeat after a restore or if the queue is recreated.
    pub generation: LeaseGeneration,
    /// When it was leased.
    pub started_at: Timestamp,
    /// When its last lease ended.
    pub ended_at: Option<Timestamp>,
    /// How it ended.
    pub outcome: Option<BatchOutcome>,
    /// The error, or why it did not run.
    pub reason: Option<Box<str>>,
    /// The number of its messages.
    pub delivered: u32,
    /// The number acked.
    pub acked: u32,
    /// The number that went back to the queue.
    pub retried: u32,
    /// The number dead-lettered or deleted without an ack.
    pub dead: u32,
    /// Its deliveries, while it is open.
    pub messages: Vec<Sequence>,
    /// Those whose leases have ended, while it is open.
    pub released: Vec<Sequence>,
}

impl BatchRow {
    /// Iterates over the deliveries that it still holds.
    pub fn held(&self) -> impl Iterator<Item = Sequence> + '_ {
        self.messages.iter().copied().filter(|sequence| !self.released.contains(sequence))
    }
}

/// A batch with its queue's name.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BatchView {
    /// The queue's name.
    pub queue: Box<str>,
    /// The batch.
    pub row: BatchRow,
}

/// A batch for the handler.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LeasedBatch {
    /// Its record.
    pub view: BatchView,
    /// How long the handler may run.
    pub timeout: Duration,
    /// Its messages, oldest visible first.
    pub messages: Vec<BatchMessage>,
}

/// A leased message.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BatchMessage {
    /// Its delivery.
    pub delivery: DeliveryRow,
    /// Its content, which the engine adds.
    pub content: Option<Arc<MessageContent>>,
}

impl BatchMessage {
    /// Returns the attempt's number. Deliveries that a crash interrupted do not count.
    #[must_use]
    pub fn attempts(&self) -> u32 {
        self.delivery.failure_count + 1
    }

    /// Returns its lease.
    #[must_use]
    pub fn lease(&self) -> LeaseRef {
        self.delivery.lease()
    }
}
