//! A naive model of the client-visible state. It sees only commands and responses, and reports the response
//! that violates a guarantee.
//!
//! It knows nothing of windows, commits or counters. Responses without contents arrive in the order in which
//! their commands were applied, so the model applies them in that order. Leases and browses may wait for
//! contents, and took effect at some point between submission and response.
//!
//! A command's time is known only as a range, from the last stamp before its submission to the last stamp
//! before its response. Submissions and responses are numbered in one sequence; this *index* is the model's
//! logical clock.
//!
//! After a failure, the model is reconciled with the store (`auditor/stored.rs`), within the limits of what
//! the lost commands could have done. A *lost* command is one that got no response and may have been applied.

mod by_id;
mod call;
mod copies;
mod dedup;
mod doubt;
mod group_lease;
mod group_order;
mod group_purge;
mod group_settle;
mod hold;
mod lease;
mod marks;
mod message;
mod order;
mod policies;
mod queue;
mod quota;
mod reach;
mod reader;
mod replays;
mod settle;
mod stored;
mod stored_queues;
mod triggers;
mod uploads;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use millpond_rules::id::{CommitSequence, LeaseGeneration, MessageId, QueueNumber, Sequence, UploadId};
use millpond_rules::queue::{DeliveryRow, MessageContent, Send};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, CoreSettings, Outcome};
use millpond_runtime::environment::Ticket;

use group_settle::Acked;

pub use call::RememberedCall;
pub use copies::CopyModel;
pub use dedup::Remembered;
pub(crate) use doubt::is_gone;
pub use hold::Hold;
pub use message::{Ended, Grant, Life, Message, Token, attributes_of, token_of};
pub use queue::QueueModel;
pub use reader::Reader;
pub use triggers::{TriggersModel, is_for};
pub use uploads::UploadModel;

/// A violated guarantee.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Breach(pub String);

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The result of a check.
pub type Verdict = Result<(), Breach>;

macro_rules! demand {
    ($condition:expr, $($message:tt)*) => {
        if !$condition {
            return Err($crate::auditor::Breach(format!($($message)*)));
        }
    };
}
pub(crate) use demand;

/// A command in flight.
#[derive(Clone, Debug)]
pub struct Submitted {
    /// Its ticket.
    pub ticket: Ticket,
    /// The command.
    pub command: Command,
    /// Its index in the sequence of submissions and responses.
    pub index: u64,
    /// The last stamp before it.
    pub stamp: Timestamp,
}

/// A command and its response.
#[derive(Debug)]
pub struct Answered<'a> {
    /// The command.
    pub submitted: &'a Submitted,
    /// Its outcome.
    pub outcome: &'a Outcome,
    /// The contents of the returned messages.
    pub contents: &'a [Arc<MessageContent>],
    /// The response's index in the sequence of submissions and responses.
    pub index: u64,
    /// The last stamp before it.
    pub stamp: Timestamp,
}

impl Answered<'_> {
    /// Reports an outcome that the command cannot have.
    pub fn out_of_place(&self) -> Verdict {
        Err(Breach(format!("{:?} was answered {:?}", self.submitted.command, self.outcome)))
    }
}

/// The model.
#[derive(Clone, Debug)]
pub struct Auditor {
    /// The core's limits.
    pub settings: CoreSettings,
    /// Queues by name.
    pub names: BTreeMap<Box<str>, QueueNumber>,
    /// The index at which each name's queue was last created or deleted.
    pub name_changes: BTreeMap<Box<str>, u64>,
    /// All queues, including deleted ones.
    pub queues: BTreeMap<QueueNumber, QueueModel>,
    /// All messages, including deleted ones.
    pub messages: BTreeMap<Token, Message>,
    /// Groups' deliveries, by group and message. Each is modelled as a message of its own.
    pub progress: BTreeMap<(QueueNumber, Token), Message>,
    /// The copies that groups have dead-lettered, by sequence.
    pub copies: BTreeMap<Sequence, CopyModel>,
    /// Copies whose source's send has not been acknowledged yet, with that source.
    pending_copies: Vec<(Sequence, DeliveryRow, CommitSequence)>,
    /// The triggers and the signing secret.
    pub triggers: TriggersModel,
    /// Pending leases by ID: the group, the message and the submission index. Supplied by the harness.
    taking: BTreeMap<(Box<str>, MessageId), u64>,
    /// Messages by id.
    pub by_id: BTreeMap<MessageId, Token>,
    /// Sends with an idempotency key.
    pub dedup: BTreeMap<(QueueNumber, Box<str>), Remembered>,
    /// Other requests with an idempotency key.
    pub calls: BTreeMap<Box<str>, RememberedCall>,
    /// All uploads, including finished ones.
    pub uploads: BTreeMap<UploadId, UploadModel>,
    /// Whether sends are rejected for lack of space.
    pub space_low: bool,
    /// Whether unused groups and empty partitions may be deleted automatically.
    pub deletes_unused: bool,
    /// The number of failures so far. Checks that need an unbroken history apply only within one era.
    pub era: u64,
    /// Leases whose response has not arrived yet. Supplied by the harness, and used only to relax checks.
    pub unseen: BTreeSet<(Reader, MessageId, LeaseGeneration)>,
    /// The group of each group delivery. Supplied by the harness.
    owners: BTreeMap<Sequence, QueueNumber>,
    /// The group of each cursor. Supplied by the harness.
    cursors: BTreeMap<QueueNumber, QueueNumber>,
    /// When a commit, durable or not, last deleted each message. Supplied by the harness, and used only to
    /// relax checks.
    pub removals: BTreeMap<Sequence, u64>,
    /// Groups' acks since the last restart, in order.
    acks: Vec<Acked>,
    /// The generation and time of every lease ever seen, even across restores, by reader and message.
    pub history: BTreeMap<(Reader, MessageId), BTreeMap<LeaseGeneration, Timestamp>>,
}

impl Auditor {
    /// Creates an empty model.
    #[must_use]
    pub fn new(settings: CoreSettings) -> Self {
        Self {
            settings,
            names: BTreeMap::new(),
            name_changes: BTreeMap::new(),
            queues: BTreeMap::new(),
            messages: BTreeMap::new(),
            progress: BTreeMap::new(),
            copies: BTreeMap::new(),
            pending_copies: Vec::new(),
            triggers: TriggersModel::default(),
            taking: BTreeMap::new(),
            by_id: BTreeMap::new(),
            dedup: BTreeMap::new(),
            calls: BTreeMap::new(),
            uploads: BTreeMap::new(),
            space_low: false,
            deletes_unused: false,
            era: 0,
            unseen: BTreeSet::new(),
            owners: BTreeMap::new(),
            cursors: BTreeMap::new(),
            removals: BTreeMap::new(),
            acks: Vec::new(),
            history: BTreeMap::new(),
        }
    }

    /// Returns the queue that currently has a name.
    #[must_use]
    pub fn queue(&self, name: &str) -> Option<&QueueModel> {
        self.queues.get(self.names.get(name)?)
    }

    /// Returns whether a name has referred to the same queue since an index.
    #[must_use]
    pub fn name_is_stable(&self, name: &str, since: u64) -> bool {
        self.name_changes.get(name).is_none_or(|&changed| changed < since)
    }

    /// Returns a message by ID.
    #[must_use]
    pub fn message(&self, id: &MessageId) -> Option<&Message> {
        self.messages.get(self.by_id.get(id)?)
    }

    /// Records a send and the IDs that it returned.
    pub fn sent(&mut self, send: &Send, ids: &[MessageId], answered: &Answered<'_>) -> Verdict {
        demand!(
            ids.len() == send.messages.len(),
            "{} messages sent, {} ids answered",
            send.messages.len(),
            ids.len()
        );
        let Some(&queue) = self.names.get(&send.queue) else {
            return Err(Breach(format!("sent to {}, which is not there", send.queue)));
        };
        for (message, id) in send.messages.iter().zip(ids) {
            demand!(
                answered.submitted.stamp <= id.sent_at && id.sent_at <= answered.stamp,
                "{id} says it was sent at {:?}, not between {:?} and {:?}",
                id.sent_at,
                answered.submitted.stamp,
                answered.stamp
            );
            self.admit(message, *id, queue, answered.index)?;
        }
        Ok(())
    }

    /// Adds a message to the model.
    fn admit(
        &mut self,
        message: &millpond_rules::queue::NewMessage,
        id: MessageId,
        queue: QueueNumber,
        index: u64,
    ) -> Verdict {
        let Some(model) = self.queues.get(&queue) else { return Ok(()) };
        let token = token_of(&message.content);
        let made = Message::new(message, id, model, index, self.era);
        demand!(self.by_id.insert(id, token).is_none(), "{id} was given twice");
        demand!(self.messages.insert(token, made).is_none(), "message {token} was sent twice");
        Ok(())
    }
}
