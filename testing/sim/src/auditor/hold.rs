//! Tracks whether a lease was extended or reserved.

use millpond_rules::id::{MessageId, QueueNumber};
use millpond_rules::limits::LEASE_MAX;
use millpond_rules::queue::{Grant as Granted, LeaseRef, SettleAction, Settlement};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::LeaseMessage;
use millpond_rules::{Command, Outcome, queue as rules};

use crate::auditor::group_lease::Asked;
use crate::auditor::queue::within;
use crate::auditor::{Answered, Auditor, Ended, Grant, Life, Message, Token, Verdict, demand};

/// The known state of a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Hold {
    /// It has its original deadline.
    Granted,
    /// Its holder set a new deadline.
    Extended,
    /// It is reserved for the first client that fetches the message by ID.
    Reserved,
    /// Its state is unknown.
    #[default]
    Unsure,
}

impl From<rules::Hold> for Hold {
    fn from(stored: rules::Hold) -> Self {
        match stored {
            rules::Hold::Granted => Self::Granted,
            rules::Hold::Extended => Self::Extended,
            rules::Hold::Reserved => Self::Reserved,
        }
    }
}

impl Grant {
    pub(super) fn is_now(&mut self, hold: Hold, index: u64) {
        self.hold = hold;
        self.hold_changed = index;
    }

    /// Returns whether it may have been reserved at any time since an index.
    pub(super) fn may_be_reserved(&self, since: u64) -> bool {
        matches!(self.hold, Hold::Reserved | Hold::Unsure) || self.hold_changed >= since
    }
}

impl Auditor {
    /// Returns whether a pending lease by ID may have taken over a delivery's reservation. Other leases
    /// cannot be taken over.
    pub(super) fn is_being_taken(&self, own: &Message) -> bool {
        let Some(group) = own.reader.and_then(|group| self.queues.get(&group)) else { return false };
        let since = self.taking.get(&(group.name.clone(), own.id));
        let perhaps =
            |since: u64| own.grants.values().any(|grant| !grant.is_settled() && grant.may_be_reserved(since));
        since.is_some_and(|since| perhaps(*since))
    }

    /// Returns whether a group's delivery is certainly reserved.
    pub(super) fn is_surely_reserved(&self, own: &Message, answered: &Answered<'_>) -> bool {
        let last = own.grants.values().next_back();
        let reserved = last.is_some_and(|last| {
            last.hold == Hold::Reserved
                && last.hold_changed < answered.submitted.index
                && last.is_held(answered.stamp)
        });
        let unseen = own.grants.keys().next_back().is_some_and(|last| {
            let higher = self.unseen_of(own.reader, own.id);
            higher.is_some_and(|unseen| unseen > *last)
        });
        reserved && !unseen && self.is_reachable(own) && !self.is_being_taken(own)
    }

    /// Records the effect of a settlement on a lease's state and on its earliest redelivery.
    pub(super) fn hold_settled(
        &mut self,
        settlement: &Settlement,
        (number, token): (Option<QueueNumber>, Token),
        answered: &Answered<'_>,
    ) {
        let index = answered.index;
        let Some(own) = self.delivery_of(number, token) else { return };
        let taken = self.is_being_taken(own);
        let back = self.back_after(own, settlement, answered);
        let generation = settlement.lease.generation;
        let Some(own) = self.delivery_mut(number, token) else { return };
        let Some(grant) = own.grants.get_mut(&generation) else { return };
        let unsure = taken || grant.hold == Hold::Unsure;
        let mut not_before = None;
        match settlement.action {
            SettleAction::Ack => {}
            SettleAction::Extend(_) if grant.is_rescheduled() => not_before = Some(grant.until.0),
            SettleAction::Extend(_) => grant.is_now(Hold::Extended, index),
            SettleAction::Nack(_) => {
                grant.rescheduled = false;
                not_before = Some(back);
            }
            SettleAction::Reserve => {
                grant.rescheduled = false;
                grant.is_now(Hold::Reserved, index);
            }
            SettleAction::EndCall if unsure => {
                grant.rescheduled = number.is_some();
                grant.is_now(Hold::Unsure, index);
                grant.ended = Ended::PerhapsUndone;
            }
            SettleAction::EndCall => {
                grant.rescheduled = number.is_some() && grant.hold == Hold::Extended;
                not_before = match grant.hold {
                    Hold::Granted | Hold::Unsure => None,
                    Hold::Extended => Some(grant.until.0),
                    Hold::Reserved => Some(back),
                };
                if not_before.is_some() {
                    grant.ended = Ended::Nacked;
                    grant.hold_changed = index;
                }
            }
        }
        if let Some(at) = not_before {
            own.not_before = Some((own.queue, generation, at));
        }
    }

    /// Returns the earliest time at which a nacked message can be redelivered.
    fn back_after(&self, own: &Message, settlement: &Settlement, answered: &Answered<'_>) -> Timestamp {
        let wait = match settlement.action {
            SettleAction::Nack(Some(delay)) => Some(delay),
            _ => {
                let policies = self.policies_since(own, answered.submitted.index);
                // Clients cannot predict a backoff that has jitter.
                let fixed = |spec: &millpond_rules::queue::spec::QueueSpec| {
                    let backoff = spec.backoff.filter(|backoff| backoff.jitter_permille == (1_000, 1_000));
                    backoff.map(|backoff| backoff.initial.min(backoff.max))
                };
                policies.iter().map(|spec| fixed(spec).unwrap_or_default()).min()
            }
        };
        answered.submitted.stamp.plus(wait.unwrap_or_default())
    }

    /// Checks that a nacked message is not redelivered early.
    pub(super) fn check_not_before(&self, known: &Message, grant: &Granted) -> Verdict {
        let Some((queue, generation, at)) = known.not_before else { return Ok(()) };
        // After its last attempt it may have moved to another queue, where it is ready immediately.
        let elsewhere = known.queue != queue;
        demand!(
            elsewhere || grant.generation <= generation || grant.leased_at >= at,
            "{} was given back until {at:?} and granted at {:?}",
            known.id,
            grant.leased_at
        );
        Ok(())
    }

    /// Returns whether a request by ID returned a lease that is already known.
    pub(super) fn is_about_reservation(
        &self,
        asked: &Asked<'_>,
        grant: &Granted,
        (number, token): (QueueNumber, Token),
        answered: &Answered<'_>,
    ) -> bool {
        let known = self.progress.get(&(number, token)).filter(|_| asked.by_id);
        known.is_some_and(|known| {
            known.grants.contains_key(&grant.generation)
                || asked.reading.look && self.is_reservation_shown(known, grant, answered)
        })
    }

    /// Checks and records the takeover of a reservation. It remains the same lease and counts as one delivery.
    pub(super) fn reservation_taken(
        &mut self,
        asked: &Asked<'_>,
        grant: &Granted,
        (number, token): (QueueNumber, Token),
        answered: &Answered<'_>,
    ) -> Verdict {
        let (id, since) = (grant.message, answered.submitted.index);
        let Some(own) = self.progress.get(&(number, token)) else { return Ok(()) };
        // A peek needs no further checks.
        let Some(known) = own.grants.get(&grant.generation) else { return Ok(()) };
        demand!(known.may_be_reserved(since), "{id} was granted again under {}: {known:?}", grant.generation);
        demand!(!known.void, "{id} was granted under {}, which a restore made void", grant.generation);
        demand!(
            known.granted_at == grant.leased_at && own.delivery == grant.delivery,
            "{id} was reserved as {known:?} and granted as {grant:?}"
        );
        let ended = !matches!(known.ended, Ended::Open | Ended::PerhapsUndone) || own.life != Life::Alive;
        demand!(!ended || own.changed >= since, "{id} was granted under a lease that is over: {known:?}");
        // A request without a response may have taken it for longer, and its holder may have reserved it again.
        demand!(
            known.until.1 > answered.submitted.stamp || self.is_being_taken(own),
            "{id} was granted under a lease that ran out: {known:?}"
        );
        let newest = own.grants.range(grant.generation..).nth(1).is_none();
        let unseen = self.unseen_below(Some(number), id, grant.generation).is_some();
        let (least, most) = own.deliveries();
        demand!(
            !newest || ended || unseen || (least..=most).contains(&grant.delivery_count),
            "{id} counts {} deliveries, {least} to {most} are known",
            grant.delivery_count
        );
        let queue = self.queues.get(&number).into_iter();
        let by_queue = queue.flat_map(|queue| queue.specs_since(since)).map(|spec| spec.visibility_timeout);
        let timeouts: Vec<_> = asked.timeout.map_or_else(|| by_queue.collect(), |timeout| vec![timeout]);
        let (from, to) = (answered.submitted.stamp, answered.stamp);
        let fits = |timeout| within(grant.lease_until, (from.plus(timeout), to.plus(timeout)));
        demand!(timeouts.into_iter().any(fits), "{id} is leased until {:?}", grant.lease_until);
        let Some(own) = self.progress.get_mut(&(number, token)) else { return Ok(()) };
        let Some(known) = own.grants.get_mut(&grant.generation) else { return Ok(()) };
        let until = grant.lease_until;
        if own.changed >= since {
            // Concurrent responses may have been applied before or after this one.
            known.until = (known.until.0.min(until), known.until.1.max(until));
            known.is_now(Hold::Unsure, answered.index);
            known.may_have_new_clock = true;
        } else {
            known.until = (until, until);
            known.is_now(Hold::Granted, answered.index);
            known.asked_at = None;
        }
        own.changed = answered.index;
        Ok(())
    }

    /// Returns whether a peek shows a reservation as a lease by ID would return it.
    pub(super) fn is_reservation_shown(
        &self,
        own: &Message,
        grant: &Granted,
        answered: &Answered<'_>,
    ) -> bool {
        let (least, most) = own.deliveries();
        let last = own.grants.values().next_back();
        // A peek holds no lease, so its times are current regardless of when the reservation was made.
        let same = grant.leased_at == grant.lease_until
            && last.is_some_and(|last| last.may_be_reserved(answered.submitted.index));
        // The response waited for the content, and the lease may have ended meanwhile.
        let later = own.changed >= answered.submitted.index;
        let over = last.is_some_and(|last| last.is_over(answered.submitted.stamp));
        same && (later || !over && (least..=most).contains(&grant.delivery_count))
            && within(grant.lease_until, (answered.submitted.stamp, answered.stamp))
    }

    /// Marks a lease as uncertain if a takeover of its reservation races with a late settlement.
    pub(super) fn perhaps_late(&mut self, reader: Option<QueueNumber>, settlement: &Settlement, index: u64) {
        let own = self.delivery(reader, &settlement.lease.message);
        // A hold is unsure if the taker has had its response, but other calls overlapped with it.
        let was_taken = |own: &Message| {
            let grant = own.grants.get(&settlement.lease.generation);
            grant.is_some_and(|grant| grant.hold == Hold::Unsure || grant.may_have_new_clock)
        };
        if own.is_some_and(|own| self.is_being_taken(own) || was_taken(own)) {
            let (queue, message) = (settlement.queue.clone(), settlement.lease.message);
            let reading = Default::default();
            self.perhaps_taken_back(
                &LeaseMessage { queue, message, visibility_timeout: None, reading },
                index,
            );
            // If the end of the call was applied, a later extension moves the redelivery instead of the lease's end.
            let token =
                self.by_id.get(&message).copied().filter(|_| settlement.action == SettleAction::EndCall);
            let own = token.and_then(|token| self.delivery_mut(reader, token));
            if let Some(grant) = own.and_then(|own| own.grants.get_mut(&settlement.lease.generation)) {
                grant.rescheduled = true;
            }
        }
    }

    /// Records that a lease whose response may have been lost may have been revoked.
    pub fn perhaps_taken_back(&mut self, lease: &LeaseMessage, index: u64) {
        let token = self.by_id.get(&lease.message).copied();
        let Some((group, token)) = self.reader_named(&lease.queue).zip(token) else { return };
        let Some(own) = self.progress.get_mut(&(group, token)) else { return };
        if let Some(last) = own.grants.values_mut().next_back() {
            if last.ended == Ended::Open {
                last.ended = Ended::PerhapsUndone;
            }
            last.is_now(Hold::Unsure, index);
            last.until = (last.until.0, last.until.1.max(last.granted_at.plus(LEASE_MAX)));
            own.changed = index;
        }
    }

    /// Checks the response to a query of a lease's state.
    pub fn lease_state(
        &self,
        (queue, lease): (&str, LeaseRef),
        until: Option<Timestamp>,
        answered: &Answered<'_>,
    ) -> Verdict {
        // Like `EndCall`, the query needs an active lease.
        let action = SettleAction::EndCall;
        let settlement = Settlement { queue: queue.into(), lease, action, holder: Default::default() };
        let (over, held) = self.standing(&settlement, answered);
        demand!(!held || until.is_some(), "{lease:?} is held and was called over");
        demand!(!over || until.is_none(), "{lease:?} is over and was called held until {until:?}");
        let Some(until) = until else { return Ok(()) };
        demand!(until > answered.submitted.stamp, "{lease:?} is called held until {until:?}");
        let own = self.delivery(self.reader_named(queue), &lease.message);
        let grant = own.and_then(|own| own.grants.get(&lease.generation)).filter(|_| held);
        let known = grant.map(|grant| grant.until);
        demand!(
            known.is_none_or(|known| within(until, known)),
            "{lease:?} is held until {until:?}, not {known:?}"
        );
        Ok(())
    }

    /// Returns how many rescheduled deliveries a command has settled.
    #[must_use]
    pub fn settles_rescheduled(&self, command: &Command, outcome: &Outcome) -> usize {
        let (Command::Settle(settle), Outcome::Settled { stale, .. }) = (command, outcome) else { return 0 };
        let is_settled = |one: &&Settlement| {
            let own = self.delivery(self.reader_named(&one.queue), &one.lease.message);
            own.and_then(|own| own.grants.get(&one.lease.generation)).is_some_and(Grant::is_rescheduled)
                && stale.iter().all(|stale| stale.lease != one.lease)
        };
        settle.settlements.iter().filter(is_settled).count()
    }

    /// Returns whether a command took over a known reservation.
    #[must_use]
    pub fn takes_reservation(&self, command: &Command, outcome: &Outcome) -> bool {
        let (Command::LeaseMessage(lease), Outcome::Leased(grants)) = (command, outcome) else {
            return false;
        };
        let own = self.delivery(self.reader_named(&lease.queue), &lease.message);
        let known = |grant: &Granted| own.is_some_and(|own| own.grants.contains_key(&grant.generation));
        !lease.reading.look && grants.iter().any(known)
    }

    /// Records the pending leases by ID.
    pub fn note_taking(&mut self, taking: impl Iterator<Item = (Box<str>, MessageId, u64)>) {
        self.taking.clear();
        for (group, message, since) in taking {
            let first = self.taking.entry((group, message)).or_insert(since);
            *first = since.min(*first);
        }
    }
}
