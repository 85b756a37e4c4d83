//! Evidence of work that was not done: failed attempts and recent losses.

use std::sync::Arc;

use millpond_rules::evidence as inner;

use crate::command::MessageRef;
use crate::id::Sequence;
use crate::row::DeliveryRow;
use crate::{boxed, each};

pub use millpond_rules::evidence::{
    Attempt, AttemptOutcome, Attention, Health, LastFailure, Loss, LossKind, LostMessage, Overview,
    OverviewKind, OverviewQuery, OverviewTotals, Rates, Resolution, Trail,
};

/// The errors that accompany a command's nacks, by the sequence of each delivery.
pub type NackErrors = Vec<(Sequence, Arc<str>)>;

/// A request about evidence. Names are those of queues, job queues or groups.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EvidenceCommand {
    /// Reads the health of a queue.
    Health(Box<str>),
    /// Finds a message's current location or outcome.
    Locate(MessageRef),
    /// Reads the health of a page of queues, those that need attention first.
    Overview(OverviewQuery),
    /// Retries or deletes up to 1,000 dead letters. Those that have changed since they were read are skipped.
    Resolve(Vec<DeliveryRow>, Resolution),
    /// Reads the trails of up to 1,000 deliveries.
    Trails(Vec<DeliveryRow>),
}

/// The result of an `EvidenceCommand`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EvidenceOutcome {
    /// The health of a queue.
    Health(Box<Health>),
    /// What became of a message, and the health of the queue that holds it or else of the one that was named.
    Located(Box<Whereabouts>, Box<Health>),
    /// A page of queues.
    Overview(Overview),
    /// The number of dead letters that were retried or deleted.
    Resolved(u64),
    /// A trail for each delivery, in order.
    Trails(Vec<Trail>),
}

/// A message's current location or outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Whereabouts {
    /// There is no record of it.
    Gone,
    /// It is among the queue's last lost messages.
    Lost(LostMessage),
    /// It is in its topic, and the group has passed it.
    Settled,
    /// It is stored, possibly in another queue.
    Stored(DeliveryRow, Trail),
}

impl From<EvidenceCommand> for inner::EvidenceCommand {
    fn from(own: EvidenceCommand) -> Self {
        match own {
            EvidenceCommand::Health(own) => Self::Health(own),
            EvidenceCommand::Locate(own) => Self::Locate(own),
            EvidenceCommand::Overview(own) => Self::Overview(own),
            EvidenceCommand::Resolve(rows, resolution) => Self::Resolve(each(rows), resolution),
            EvidenceCommand::Trails(rows) => Self::Trails(each(rows)),
        }
    }
}

impl From<inner::EvidenceOutcome> for EvidenceOutcome {
    fn from(own: inner::EvidenceOutcome) -> Self {
        match own {
            inner::EvidenceOutcome::Demand(_)
            | inner::EvidenceOutcome::Features(_)
            | inner::EvidenceOutcome::Holder(_) => {
                unreachable!("the embedding API has no such command")
            }
            inner::EvidenceOutcome::Health(own) => Self::Health(own),
            inner::EvidenceOutcome::Located(whereabouts, health) => {
                Self::Located(boxed(*whereabouts), health)
            }
            inner::EvidenceOutcome::Overview(own) => Self::Overview(own),
            inner::EvidenceOutcome::Resolved(own) => Self::Resolved(own),
            inner::EvidenceOutcome::Trails(own) => Self::Trails(own),
        }
    }
}

impl From<inner::Whereabouts> for Whereabouts {
    fn from(own: inner::Whereabouts) -> Self {
        match own {
            inner::Whereabouts::Gone => Self::Gone,
            inner::Whereabouts::Lost(own) => Self::Lost(own),
            inner::Whereabouts::Settled => Self::Settled,
            inner::Whereabouts::Stored(row, trail) => Self::Stored(row.into(), trail),
        }
    }
}
