//! External commands, which applications write from SQL in their own transactions. The owner applies them
//! after they commit.
//!
//! By then the sender has already seen success and cannot receive an error. To avoid silent loss, a rejected
//! message keeps its ID and is stored as cancelled, with the reason.

use std::fmt;
use std::time::Duration;

use crate::change::LeaseKey;
use crate::id::{MessageId, Sequence};
use crate::job::ExternalJob;
use crate::queue::{LeaseRef, MessageRef, NewMessage};
use crate::time::Timestamp;

/// A command's number in the intake, by which it is marked as applied. It is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ExternalId(pub u64);

impl fmt::Display for ExternalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A command that waits in the intake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct External {
    /// Its number.
    pub id: ExternalId,
    /// The command.
    pub command: ExternalCommand,
}

/// A command written from SQL.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ExternalCommand {
    /// Sends a message to a queue or topic.
    Send(Box<ExternalSend>),
    /// Ends a lease, in the same transaction as the holder's own writes.
    Settle(ExternalSettle),
    /// Extends a lease. It has no effect on a stale lease.
    Extend {
        /// The name of the queue or group that granted the lease.
        queue: Box<str>,
        /// The lease.
        lease: LeaseRef,
        /// The duration from when the command is applied, within the limits of
        /// [`SettleAction::Extend`](crate::queue::SettleAction::Extend).
        by: Duration,
    },
    /// Cancels a message, leased or not. It has no effect if the message is finished or an open transaction
    /// holds its lease.
    Cancel(MessageRef),
    /// A job command, and the lease that writing it claimed.
    Job(Box<ExternalJob>, Option<LeaseKey>),
    /// Allows the leases of a queue or group to be settled from SQL, by setting
    /// [`QueueRow::settled_by_sql`](crate::queue::QueueRow::settled_by_sql).
    AllowSettle {
        /// The name of the queue or group.
        queue: Box<str>,
    },
}

impl ExternalCommand {
    /// Returns the lease that its sender claimed by writing it.
    #[must_use]
    pub fn claim(&self) -> Option<LeaseKey> {
        match self {
            Self::Job(_, claim) => *claim,
            Self::Settle(settle) => Some(LeaseKey::named(&settle.lease)),
            _ => None,
        }
    }
}

/// A send from SQL, whose message ID has already been returned to the sender.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExternalSend {
    /// Name of a queue, a topic or a partition.
    pub queue: Box<str>,
    /// The ID of the topic's partition, which is created if missing. `None` sends to `queue` itself.
    pub partition: Option<Box<str>>,
    /// The message's ID. The store allocates its sequence, starting at [`Sequence::FIRST_EXTERNAL`].
    pub message: MessageId,
    /// The message. Its delay is measured from the send.
    pub content: NewMessage,
    /// When it becomes visible, instead of a delay.
    pub visible_at: Option<Timestamp>,
    /// The idempotency key, 1 to 255 bytes. The contents of a repeat are not compared.
    pub key: Option<Box<str>>,
}

impl ExternalSend {
    /// Returns the name of the destination queue, topic or partition.
    #[must_use]
    pub fn destination(&self) -> Box<str> {
        match &self.partition {
            Some(partition) => format!("{}/partitions/{partition}", self.queue).into(),
            None => self.queue.clone(),
        }
    }
}

/// A settlement by the lease holder. Writing it claims the lease, even before it commits, so the owner cannot
/// redeliver the message in the meantime.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExternalSettle {
    /// The lease.
    pub lease: LeaseRef,
    /// How it ended.
    pub action: ExternalAction,
}

/// How a lease ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ExternalAction {
    /// The work is done.
    Complete {
        /// The result, as JSON text.
        output: Option<Box<str>>,
    },
    /// The work failed.
    Fail {
        /// The error, as JSON text.
        output: Option<Box<str>>,
        /// The delay before the retry. `None` uses the queue's backoff.
        delay: Option<Duration>,
    },
}

impl Sequence {
    /// The first sequence that stores allocate for messages sent from SQL. The owner allocates those below it.
    pub const FIRST_EXTERNAL: Self = Self(1 << 47);

    /// Returns whether a store allocated it for a message sent from SQL.
    #[must_use]
    pub const fn is_external(self) -> bool {
        self.0 >= Self::FIRST_EXTERNAL.0
    }
}
