//! Checks delivery order. A message that was ready all along must not be skipped: every message delivered
//! before its first lease must have been ahead of it.

use millpond_rules::id::Sequence;
use millpond_rules::queue::spec::Order;
use millpond_rules::time::Timestamp;

use crate::auditor::{Auditor, Breach, Message, QueueModel, Verdict};

/// The result of a lease request.
#[derive(Clone, Debug)]
pub(super) struct LeaseResult {
    /// The time of the lease, or an upper bound on it.
    pub(super) at: Timestamp,
    /// The index at which the request was submitted.
    pub(super) asked: u64,
    /// `None` if the result was empty.
    pub(super) place: Option<ReadyPosition>,
}

/// A position in the ready order, as far as clients can observe it.
#[derive(Clone, Debug)]
pub(super) struct ReadyPosition {
    pub(super) priority: i32,
    pub(super) retried: bool,
    /// Time in the order and sequence; unknown for a retried message in visible order.
    pub(super) key: Option<(Timestamp, Sequence)>,
}

impl ReadyPosition {
    pub(super) fn of(message: &Message, queue: &QueueModel, retried: bool) -> Self {
        let sent_at = message.id.sent_at;
        let at = match queue.spec.order {
            Order::Sent => Some(sent_at),
            Order::Visible => (!retried).then(|| sent_at.plus(message.delay)),
        };
        let known = at.filter(|_| !message.moved && !message.revived && !message.may_be_later);
        Self { priority: message.priority, retried, key: known.map(|at| (at, message.id.sequence)) }
    }

    /// Returns whether it is certainly after `other`.
    fn is_behind(&self, other: &Self, fresh_first: bool) -> bool {
        if self.priority != other.priority {
            return self.priority < other.priority;
        }
        if fresh_first && self.retried != other.retried {
            return self.retried;
        }
        matches!((self.key, other.key), (Some(own), Some(other)) if own > other)
    }
}

impl Auditor {
    /// Checks that no earlier request skipped a message that is first leased at `at`.
    pub(super) fn check_not_passed_over(&self, message: &Message, at: Timestamp) -> Verdict {
        let Some(queue) = self.queues.get(&message.queue) else { return Ok(()) };
        let known = message.sent_era == self.era && message.sent_index > queue.order_changed;
        if !known || message.moved || message.revived || !message.was_ready_at_once() {
            return Ok(());
        }
        let own = ReadyPosition::of(message, queue, false);
        for lease_results in &queue.lease_results {
            if lease_results.asked <= message.sent_index || lease_results.at >= at {
                continue;
            }
            let wrong = match &lease_results.place {
                None => queue.pause_changed < message.sent_index,
                Some(place) => place.is_behind(&own, queue.spec.fresh_first),
            };
            if wrong {
                let what = if lease_results.place.is_some() { "a message behind it" } else { "nothing" };
                let (name, id) = (&queue.name, message.id);
                return Err(Breach(format!(
                    "{id} of {name} was ready at {:?} when a call got {what}; it was granted at {at:?}",
                    lease_results.at
                )));
            }
        }
        Ok(())
    }
}
