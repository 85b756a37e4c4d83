//! Outcomes stored under idempotency keys. They are typed so that each API can render them in its own format.
//!
//! The expiry sweep decodes each record in full, so an undecodable record stops its environment.

use crate::command::Command;
use crate::id::{MessageId, Sequence};
use crate::outcome::Outcome;
use crate::queue::{LeaseRef, QueueView, Sent, Stale, Tally, WhyStale};
use crate::stamp::nonce;
use crate::time::Timestamp;
use crate::topic::event::{EventOutcome, SubscriptionView};

/// The original outcome for an idempotency key. It is persisted, so a new variant needs support in the stores.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Remembered {
    /// [`Outcome::Done`].
    Done,
    /// The leases that [`Command::RepeatLease`] recorded. It builds its outcome from their rows.
    Leased(Vec<LeaseRef>),
    /// [`Outcome::MessageDeleted`].
    MessageDeleted,
    /// [`Outcome::Purged`].
    Purged(u64),
    /// [`Outcome::Queue`].
    Queue(Box<QueueView>),
    /// [`Outcome::QueueDeleted`].
    QueueDeleted(bool),
    /// [`Outcome::Sent`], in a form from which the message IDs are derived.
    Sent(SentIds),
    /// [`Outcome::Settled`].
    Settled {
        /// The stale leases.
        stale: Vec<LeaseRef>,
        /// The results of the sends, in order.
        sent: Vec<Sent>,
    },
    /// [`EventOutcome::Subscription`](crate::EventOutcome).
    Subscription(SubscriptionView),
    /// [`Outcome::Tallied`]: the totals of [`Outcome::Moved`] or [`Outcome::Revived`] over a bulk operation.
    Tallied(Tally),
}

/// The values from which one send's message IDs are derived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SentIds {
    /// When the send was applied.
    pub sent_at: Timestamp,
    /// The sequence of its first message. The others are consecutive.
    pub first_sequence: Sequence,
    /// The number of messages, or 0 for one message whose ID is stored in full.
    pub count: u32,
    /// The seed of its messages' nonces or, with a count of 0, the nonce itself.
    pub nonce_seed: u64,
}

impl SentIds {
    /// Stores one ID in full, for a message from SQL or another region, or a published event.
    pub(crate) fn single(message: MessageId) -> Self {
        Self {
            sent_at: message.sent_at,
            first_sequence: message.sequence,
            count: 0,
            nonce_seed: message.nonce,
        }
    }

    /// Returns whether the message was sent from SQL. Such a record cannot be replayed as a request's response.
    #[must_use]
    pub fn is_external(&self) -> bool {
        self.count == 0
    }

    /// Returns the message IDs, in request order.
    #[must_use]
    pub fn ids(&self) -> Vec<MessageId> {
        let first = self.first_sequence.0;
        if self.is_external() {
            let sent_at = self.sent_at;
            let sequence = self.first_sequence;
            return vec![MessageId { sent_at, sequence, nonce: self.nonce_seed }];
        }
        let id = |sequence| MessageId {
            sent_at: self.sent_at,
            sequence: Sequence(sequence),
            nonce: nonce(self.nonce_seed, sequence),
        };
        (first..first + u64::from(self.count)).map(id).collect()
    }
}

impl Remembered {
    /// Returns the record to store for a command's outcome, if any. Sends store their own records.
    pub(crate) fn of(command: &Command, outcome: &Outcome) -> Option<Self> {
        let stored_nothing = match command {
            Command::CreateQueue(create) => create.validate_only,
            Command::DeleteQueue(delete) => delete.validate_only,
            Command::UpdateQueue(update) => update.validate_only,
            Command::Browse(_)
            | Command::CloseData(_)
            | Command::GetMessage(_)
            | Command::GetQueue { .. }
            | Command::OpenData(_)
            | Command::PutTriggers(_)
            | Command::ReportTrigger { .. }
            | Command::SetSecret(_) => true,
            _ => false,
        };
        if stored_nothing {
            return None;
        }
        let before = match command {
            Command::MoveMessages(moves) => moves.before,
            Command::Revive(revive) => revive.before,
            _ => Tally::default(),
        };
        match outcome {
            Outcome::Done => Some(Self::Done),
            Outcome::Event(EventOutcome::Subscription(view)) => Some(Self::Subscription(view.clone())),
            Outcome::MessageDeleted => Some(Self::MessageDeleted),
            Outcome::Moved { moved, skipped } => Some(Self::Tallied(before.and(moved.len(), skipped.len()))),
            Outcome::Revived { revived, skipped } => {
                Some(Self::Tallied(before.and(revived.len(), skipped.len())))
            }
            Outcome::Tallied(tally) => Some(Self::Tallied(*tally)),
            Outcome::Purged(count) => Some(Self::Purged(*count)),
            Outcome::Queue(view) => Some(Self::Queue(view.clone())),
            Outcome::QueueDeleted(was_there) => Some(Self::QueueDeleted(*was_there)),
            Outcome::Settled { stale, sent } => {
                let stale = stale.iter().map(|stale| stale.lease).collect();
                Some(Self::Settled { stale, sent: sent.clone() })
            }
            Outcome::Alert(_)
            | Outcome::App(_)
            | Outcome::Browsed(_)
            | Outcome::Data(_)
            | Outcome::Event(_)
            | Outcome::Evidence(_)
            | Outcome::Job(_)
            | Outcome::LeaseHeld(_)
            | Outcome::Leased(_)
            | Outcome::Message(_)
            | Outcome::Queues { .. }
            | Outcome::Rejected(_)
            | Outcome::Repeated(_)
            | Outcome::Secret(_)
            | Outcome::Sent(_)
            | Outcome::Triggers(_)
            | Outcome::Undone(_)
            | Outcome::UploadBegun(_)
            | Outcome::Waiting
            | Outcome::Worker(_) => None,
        }
    }

    /// Returns the original outcome.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Done | Self::Leased(_) => Outcome::Done,
            Self::Subscription(view) => Outcome::Event(EventOutcome::Subscription(view.clone())),
            Self::MessageDeleted => Outcome::MessageDeleted,
            Self::Purged(count) => Outcome::Purged(*count),
            Self::Queue(view) => Outcome::Queue(view.clone()),
            Self::QueueDeleted(was_there) => Outcome::QueueDeleted(*was_there),
            Self::Sent(sent) => Outcome::Sent(Sent { ids: sent.ids(), repeated: true }),
            Self::Tallied(tally) => Outcome::Tallied(*tally),
            Self::Settled { stale, sent } => {
                // The original reason is not stored.
                let stale = stale.iter().map(|&lease| Stale { lease, why: WhyStale::Over }).collect();
                Outcome::Settled { stale, sent: sent.clone() }
            }
        }
    }
}
