//! Checks the order in which a group receives a log's messages: by offset, and with first deliveries before
//! retries if the group is configured that way.

use millpond_rules::id::QueueNumber;
use millpond_rules::limits::LEASE_MIN;
use millpond_rules::queue::Grant as Granted;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Reading;

use crate::auditor::{Answered, Auditor, Breach, Message, Token, Verdict};
use crate::names::id_of;

/// The result of a group's lease request, for one log.
#[derive(Clone, Debug)]
pub(super) struct LogLeaseResult {
    /// The time of the lease, or an upper bound on it.
    at: Timestamp,
    /// The index at which the request was submitted.
    asked: u64,
    /// The partition that it read, or `None` for all.
    pinned: Option<Box<str>>,
    /// Whether it also read messages without a partition.
    unpinned: bool,
    /// `None` if the result was empty.
    got: Option<Got>,
}

#[derive(Clone, Copy, Debug)]
struct Got {
    log: QueueNumber,
    retried: bool,
    /// The index of its send's response. Messages get their offsets in that order, unless they are delayed.
    sent_index: u64,
}

impl LogLeaseResult {
    fn reads(&self, log: &str) -> bool {
        let of_none = !log.contains("/partitions/");
        self.pinned.as_deref().is_none_or(|pinned| if of_none { self.unpinned } else { id_of(log) == pinned })
    }
}

impl Auditor {
    /// Records deliveries for later order checks.
    pub(super) fn record_log_deliveries(
        &mut self,
        number: QueueNumber,
        reading: &Reading,
        grants: &[Granted],
        answered: &Answered<'_>,
    ) {
        let Some(group) = self.queues.get(&number) else { return };
        // The messages that this request leaves to deployments depend on the triggers at the time.
        if reading.pushes && reading.partition.is_none() {
            return;
        }
        let asked = answered.submitted.index;
        let is_limited = |spec: &QueueSpec| spec.concurrency_max.is_some() || spec.leased_max < 1_000;
        let by_triggers = self.trigger_limits_since(group, asked).into_iter().any(|limit| limit < u32::MAX);
        let limited =
            reading.in_flight_max.is_some() || by_triggers || group.specs_since(asked).any(is_limited);
        let prompt = answered.stamp.since(answered.submitted.stamp) < LEASE_MIN;
        let (pinned, unpinned) = (&reading.partition, reading.unpinned);
        let made = |at, got| LogLeaseResult { at, asked, pinned: pinned.clone(), unpinned, got };
        let mut lease_results = Vec::new();
        if grants.is_empty() && !limited && prompt {
            lease_results.push(made(answered.stamp, None));
        }
        for grant in grants {
            let Some(message) = self.message(&grant.message) else { continue };
            let (log, sent_index) = (message.queue, message.sent_index);
            let retried = grant.delivery_count > 1;
            // A revoked lease by ID is redelivered out of order, without counting as a delivery.
            let known = self.delivery(Some(number), &grant.message);
            let unseen = self.unseen_of(Some(number), grant.message).is_some();
            let first = !unseen && known.is_some_and(Message::was_granted_once);
            if sent_index > group.order_changed && (retried || first) {
                lease_results.push(made(grant.leased_at, Some(Got { log, retried, sent_index })));
            }
        }
        if let Some(group) = self.queues.get_mut(&number) {
            group.log_lease_results.extend(lease_results);
        }
    }

    /// Checks that no earlier request skipped a message that a group first receives at `at`.
    pub(super) fn check_not_passed_over_in_log(
        &self,
        number: QueueNumber,
        message: &Message,
        token: Token,
        at: Timestamp,
    ) -> Verdict {
        let (Some(group), Some(log)) = (self.queues.get(&number), self.queues.get(&message.queue)) else {
            return Ok(());
        };
        let sent = message.sent_index;
        let known = message.sent_era == self.era && sent > group.order_changed && message.was_ready_at_once();
        if !known || self.is_behind(number, message, token) != Some(false) {
            return Ok(());
        }
        for lease_results in
            group.log_lease_results.iter().filter(|lease_results| lease_results.reads(&log.name))
        {
            if lease_results.asked <= sent || lease_results.at >= at {
                continue;
            }
            let wrong = match lease_results.got {
                None => !group.paused && group.pause_changed < lease_results.asked,
                Some(got) if got.log != message.queue => false,
                Some(got) if got.retried => group.spec.fresh_first,
                Some(got) => got.sent_index > sent,
            };
            if wrong {
                let (name, id) = (&group.name, message.id);
                return Err(Breach(format!(
                    "{id} was ready for {name} at {:?} when a call got {:?}; it was granted at {at:?}",
                    lease_results.at, lease_results.got
                )));
            }
        }
        Ok(())
    }
}
