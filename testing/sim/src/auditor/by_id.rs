//! Checks the responses to a group's leases by message ID.

use std::ops::RangeInclusive;

use millpond_rules::Rejection;
use millpond_rules::id::QueueNumber;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{CountersRow, Grant as Granted, Role};
use millpond_rules::topic::LeaseMessage;

use crate::auditor::doubt::Doubt;
use crate::auditor::group_lease::Asked;
use crate::auditor::queue::within;
use crate::auditor::{Answered, Auditor, Life, Message, Verdict, demand};
use crate::names;

impl Auditor {
    /// Checks and records a lease or peek by ID.
    pub fn taken(&mut self, lease: &LeaseMessage, grants: &[Granted], answered: &Answered<'_>) -> Verdict {
        demand!(grants.len() <= 1, "{} messages were granted by one id", grants.len());
        demand!(answered.contents.len() == grants.len(), "contents are missing");
        let other = grants.iter().find(|grant| grant.message != lease.message);
        demand!(other.is_none(), "{} was asked for and {other:?} was granted", lease.message);
        if grants.is_empty() {
            // The message was deleted before its content was read.
            self.perhaps_taken_back(lease, answered.index);
            let gone =
                self.message(&lease.message).is_none_or(|known| self.may_be_taken_out(known, answered));
            demand!(gone, "{} was granted without its content", lease.message);
        }
        let (name, timeout, reading) = (&*lease.queue, lease.visibility_timeout, &lease.reading);
        self.granted_to_group(&Asked { name, timeout, reading, by_id: true }, grants, answered)
    }

    /// Checks the rejection of a lease by ID.
    pub fn not_taken(&self, lease: &LeaseMessage, rejection: &Rejection, answered: &Answered<'_>) -> Verdict {
        let Some(group) = self.reader_named(&lease.queue) else { return answered.out_of_place() };
        let id = lease.message;
        let known = self.message(&id);
        let own = self.delivery(Some(group), &id);
        let skipped = self.queues.get(&group).zip(self.by_id.get(&id));
        let skipped = skipped.is_some_and(|(group, token)| group.perhaps_skipped.contains_key(token));
        let taken = own.is_some_and(|own| self.is_being_taken(own));
        let unsure = skipped || taken || self.unseen_of(Some(group), id).is_some();
        let reserved = own.is_some_and(|own| self.is_surely_reserved(own, answered));
        let reserved = reserved && !matches!(rejection, Rejection::MessageNotFound { .. });
        demand!(!reserved, "{id} is reserved, and {lease:?} was refused: {rejection:?}");
        let held = own.is_some_and(|own| self.is_held(own, answered.stamp));
        let allowed = match rejection {
            Rejection::MessageNotFound { message } => {
                *message == id && !known.is_some_and(|known| self.is_there(known, lease, answered))
            }
            Rejection::MessageDelayed { message, until } => {
                let fresh =
                    known.is_some_and(|known| known.may_be_later || *until == id.sent_at.plus(known.delay));
                let back = unsure || own.is_some_and(|own| own.life == Life::Alive);
                *message == id && *until > answered.submitted.stamp && !held && (fresh || back)
            }
            Rejection::MessageLeased { message, until } => {
                let last = own.and_then(|own| own.grants.values().next_back());
                let fits = last.is_some_and(|last| {
                    !matches!(last.ended, crate::auditor::Ended::Acked) && within(*until, last.until)
                });
                *message == id && *until > answered.submitted.stamp && (unsure || fits)
            }
            Rejection::AlreadySettled { message } => {
                let doubt = Doubt::about(&[], self);
                let over =
                    |own: &Message| own.life != Life::Alive || self.may_be_gone(own, &doubt, answered.stamp);
                *message == id && !held && (unsure || own.is_some_and(over))
            }
            Rejection::ConcurrencyReached { in_flight, limit } => {
                self.may_be_in_flight(group, *in_flight, lease.reading.in_flight_max, *limit, answered)
            }
            Rejection::Paused { name } => *name == lease.queue && self.is_paused(name),
            Rejection::RunLimit { limit } => {
                let known = self.queues.get(&group).map_or(0, |group| group.runs.0 + group.runs.1.len());
                let runs = known + self.unseen_in(group);
                *limit == self.settings.runs && runs >= *limit && !held
            }
            _ => false,
        };
        demand!(allowed, "{lease:?} was refused: {rejection:?}, known are {known:?} and {own:?}");
        Ok(())
    }

    /// Returns whether a message was certainly in the group's logs for the whole request.
    fn is_there(&self, known: &Message, lease: &LeaseMessage, answered: &Answered<'_>) -> bool {
        let topic = names::topic_of(&lease.queue).unwrap_or_default();
        let log = self.queues.get(&known.queue).filter(|log| log.alive).map(|log| &*log.name);
        let pinned = lease.reading.partition.as_ref().map(|pinned| names::partition(topic, pinned));
        let since = answered.submitted.index;
        let told = |of: &str| self.triggers.was_deployed(of, since).1;
        let told = lease.reading.partition.as_deref().is_some_and(told);
        let unpinned = lease.reading.unpinned || told;
        let reads = match (&pinned, log) {
            (_, None) => false,
            (Some(pinned), Some(log)) => **pinned == *log || unpinned && log == topic,
            (None, Some(log)) => log == topic || names::topic_of(log) == Some(topic),
        };
        // A reservation can be taken from any partition.
        let own = self.delivery(self.reader_named(&lease.queue), &known.id).filter(|_| !lease.reading.look);
        let reads = reads || own.is_some_and(|own| self.is_surely_reserved(own, answered));
        reads && known.life == Life::Alive && known.expires.0 > answered.stamp
    }

    /// Returns whether a group may have `in_flight` leases, with `limit` coming from the group or the request.
    #[must_use]
    pub fn may_be_in_flight(
        &self,
        group: QueueNumber,
        in_flight: u64,
        in_flight_max: Option<u32>,
        limit: u32,
        answered: &Answered<'_>,
    ) -> bool {
        let Some(known) = self.queues.get(&group) else { return false };
        let own = |spec: &QueueSpec| spec.concurrency_max.unwrap_or(u32::MAX).min(spec.leased_max);
        let since = answered.submitted.index;
        let by_triggers = self.trigger_limits_since(known, since);
        let mut limits = known.specs_since(since).map(own);
        let own_max = in_flight_max.unwrap_or(u32::MAX);
        let fits = limits.any(|own| by_triggers.iter().any(|other| own.min(*other).min(own_max) == limit))
            || in_flight_max == Some(limit);
        fits && in_flight >= u64::from(limit) && self.leased_of(group, answered).contains(&in_flight)
    }

    /// Returns the possible range of a group's lease count. Expired leases count until the server processes them.
    pub(super) fn leased_of(&self, group: QueueNumber, answered: &Answered<'_>) -> RangeInclusive<u64> {
        let certain = u64::try_from(self.held_in(group, answered.stamp)).unwrap_or(u64::MAX);
        let open = |own: &&Message| {
            let last = own.grants.values().next_back();
            own.life == Life::Alive && last.is_some_and(|last| !last.is_settled())
        };
        let open = self.deliveries_in(group).filter(open).count();
        certain..=u64::try_from(open + self.unseen_in(group)).unwrap_or(u64::MAX)
    }

    /// Checks that the counters of a topic, partition or group are possible, allowing for requests in flight.
    pub fn check_counters(&self, name: &str, counters: &CountersRow, answered: &Answered<'_>) -> Verdict {
        let Some(queue) = self.queue(name).filter(|queue| queue.role != Role::Queue) else { return Ok(()) };
        let kept = counters.dead + counters.completed + counters.cancelled;
        demand!(kept == 0, "{name} counts {counters:?}, of which it keeps none");
        let leased = counters.leased;
        if queue.role.is_log() {
            demand!(leased == 0, "{name} counts {leased} leases, which has none");
            return Ok(());
        }
        let known = self.leased_of(queue.number, answered);
        demand!(known.contains(&leased), "{name} counts {leased} leases, {known:?} are known");
        Ok(())
    }
}
