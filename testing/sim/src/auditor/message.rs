//! The model of one message, as its sender and consumers see it.

use std::collections::BTreeMap;
use std::sync::Arc;

use millpond_rules::id::{LeaseGeneration, MessageId, QueueNumber, Sequence};
use millpond_rules::queue::spec::{Counted, QueueSpec};
use millpond_rules::queue::{DeliveryRow, DeliveryState, Grant as Granted, MessageContent, NewMessage};
use millpond_rules::time::Timestamp;

use crate::auditor::{Breach, Hold, QueueModel, Reader, Verdict, demand};

/// A number in a message's attributes that identifies it before it has an ID.
pub type Token = u64;

/// Returns the attributes that hold a token.
#[must_use]
pub fn attributes_of(token: Token) -> Box<str> {
    token.to_string().into()
}

/// Returns the token in a message's attributes.
#[must_use]
pub fn token_of(content: &MessageContent) -> Token {
    content.attributes.parse().unwrap_or(0)
}

/// How a lease ended, as far as clients know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// No client has ended it. It may have expired.
    Open,
    /// Acked.
    Acked,
    /// Nacked.
    Nacked,
    /// Expired.
    Lapsed,
    /// Revoked, without counting as a delivery.
    Undone,
    /// Revoked, unless it had already ended.
    PerhapsUndone,
}

/// One lease of a message.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The queue that granted it.
    pub queue: QueueNumber,
    /// The index at which it was requested, or 0 if unknown.
    pub asked: u64,
    /// When it was granted.
    pub granted_at: Timestamp,
    /// The earliest and latest time at which it can expire.
    pub until: (Timestamp, Timestamp),
    /// How it ended.
    pub ended: Ended,
    /// Whether a restore voided it.
    pub void: bool,
    /// The time of its holder's last request, by the holder's clock, if the server has recorded it.
    pub asked_at: Option<Timestamp>,
    /// Whether a takeover that overlapped with that request may have made the server forget its time.
    pub may_have_new_clock: bool,
    /// Whether its call ended after an extension, so that its holder can settle it until it expires. That is
    /// certain if it counts as nacked.
    pub rescheduled: bool,
    /// Whether it was extended or reserved.
    pub hold: Hold,
    /// The index of the last response that changed `hold`.
    pub hold_changed: u64,
}

impl Grant {
    /// Returns whether it is certainly held, given that the time is at most `now`.
    #[must_use]
    pub fn is_held(&self, now: Timestamp) -> bool {
        self.ended == Ended::Open && !self.void && self.until.0 > now
    }

    /// Returns whether it is certainly rescheduled.
    pub(super) fn is_rescheduled(&self) -> bool {
        self.rescheduled && self.ended == Ended::Nacked
    }

    /// Returns whether its holder ended it or it was certainly revoked.
    pub(super) fn is_settled(&self) -> bool {
        matches!(self.ended, Ended::Acked | Ended::Nacked | Ended::Undone)
    }

    /// Returns whether it may have been revoked.
    pub(super) fn may_be_revoked(&self) -> bool {
        matches!(self.ended, Ended::Undone | Ended::PerhapsUndone) || self.void
    }

    /// Returns whether it has certainly ended, given that the time is at least `now`.
    #[must_use]
    pub fn is_over(&self, now: Timestamp) -> bool {
        self.void || self.until.1 <= now || !matches!(self.ended, Ended::Open | Ended::PerhapsUndone)
    }
}

/// The status of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Life {
    /// It may be delivered.
    Alive,
    /// Its ack was confirmed.
    Acked,
    /// It was removed in another way, and must not reappear.
    Gone,
}

/// The counts at the last comparison with the store. Leases of higher generations add to them.
#[derive(Clone, Copy, Debug, Default)]
pub struct Base {
    /// Leases granted.
    pub deliveries: u32,
    /// Attempts spent.
    pub failures: u32,
    /// Leases lost in a row.
    pub lost: u32,
    /// Generation of its last lease.
    pub generation: LeaseGeneration,
    /// Whether that lease was held.
    pub leased: bool,
}

/// A message, or a group's delivery of one. A delivery is modelled as a message whose queue is the group.
#[derive(Clone, Debug)]
pub struct Message {
    /// The content that was sent.
    pub content: Arc<MessageContent>,
    /// Its id.
    pub id: MessageId,
    /// The group, if this is a group's delivery.
    pub reader: Reader,
    /// The sequence that its leases refer to: its own, or that of the group's delivery.
    pub delivery: Sequence,
    /// The queue that it is known to be in.
    pub queue: QueueNumber,
    /// Its priority.
    pub priority: i32,
    /// Its minimum delay.
    pub delay: std::time::Duration,
    /// Whether the delay may be longer, because the queue's delay changed while its lost send was in flight.
    pub may_be_later: bool,
    /// The earliest and latest time at which it can expire.
    pub expires: (Timestamp, Timestamp),
    /// The index of its send's response.
    pub sent_index: u64,
    /// The era of that response.
    pub sent_era: u64,
    /// Whether it entered its queue other than by a send.
    pub moved: bool,
    /// Whether it was replayed.
    pub revived: bool,
    /// The index of the last response about it, or of the last comparison with the store.
    pub changed: u64,
    /// When it was dead-lettered, if it is known to be in its queue's dead-letter set.
    pub dead_at: Option<Timestamp>,
    /// The index of the peek's response that showed it had died, and its expiry until then.
    pub seen_dying: Option<(u64, (Timestamp, Timestamp))>,
    /// The queue that it is known to have been dead-lettered from.
    pub home: Option<Box<str>>,
    /// Leases up to this generation ended before its last replay or move.
    pub floor: LeaseGeneration,
    /// Leases up to this generation may have ended before its last replay or move.
    pub unsure: LeaseGeneration,
    /// The time after which it must not be leased, if it was purged.
    pub purged: Option<Timestamp>,
    /// The queue and lease of its last nack, and its earliest redelivery there.
    pub not_before: Option<(QueueNumber, LeaseGeneration, Timestamp)>,
    /// Its leases.
    pub grants: BTreeMap<LeaseGeneration, Grant>,
    /// The baseline of its counts.
    pub base: Base,
    /// Its status.
    pub life: Life,
    /// Whether it may still be stored and count against quotas.
    pub may_be_stored: bool,
}

impl Message {
    pub(super) fn new(message: &NewMessage, id: MessageId, queue: &QueueModel, index: u64, era: u64) -> Self {
        let life = [queue.spec.retention, message.time_to_live].into_iter().flatten().min();
        let delay = message.delay.unwrap_or(queue.spec.delay);
        let kept_from = if life == Some(delay) { id.sent_at.plus(delay) } else { id.sent_at };
        let expires = life.map_or(Timestamp::NEVER, |life| kept_from.plus(life));
        Self {
            content: Arc::clone(&message.content),
            id,
            reader: None,
            delivery: id.sequence,
            queue: queue.number,
            priority: message.priority,
            delay,
            may_be_later: false,
            expires: (expires, expires),
            sent_index: index,
            sent_era: era,
            moved: false,
            revived: false,
            changed: index,
            dead_at: None,
            seen_dying: None,
            home: None,
            floor: LeaseGeneration(0),
            unsure: LeaseGeneration(0),
            purged: None,
            not_before: None,
            grants: BTreeMap::new(),
            base: Base::default(),
            life: Life::Alive,
            may_be_stored: true,
        }
    }

    /// Creates a group's delivery of a topic's message.
    pub(super) fn of_group(message: &Self, group: QueueNumber, delivery: Sequence, index: u64) -> Self {
        Self {
            reader: Some(group),
            delivery,
            queue: group,
            changed: index,
            unsure: LeaseGeneration(0),
            may_be_stored: false,
            life: Life::Alive,
            ..message.clone()
        }
    }

    /// Returns the index at which its last lease was requested. The policies that applied when that lease
    /// ended were in effect then or later.
    pub(super) fn last_asked(&self) -> u64 {
        self.asked_before(LeaseGeneration::HIGHEST)
    }

    /// As [`Self::last_asked`], for the leases before `generation`. Revoked leases are skipped, since no
    /// policy applied to them.
    pub(super) fn asked_before(&self, generation: LeaseGeneration) -> u64 {
        let mut grants = self.grants.range(..generation).map(|(_, grant)| grant);
        grants.rfind(|grant| !grant.may_be_revoked()).map_or(0, |grant| grant.asked)
    }

    /// As [`Self::last_asked`], also skipping the leases for which `taken_back` is true.
    pub(super) fn asked_without(&self, taken_back: impl Fn(LeaseGeneration) -> bool) -> u64 {
        let stands = |(generation, grant): &(&LeaseGeneration, &Grant)| {
            !grant.may_be_revoked() && !taken_back(**generation)
        };
        self.grants.iter().rfind(stands).map_or(0, |(_, grant)| grant.asked)
    }

    /// Returns whether it has had exactly one lease.
    pub(super) fn was_granted_once(&self) -> bool {
        self.grants.len() == 1 && self.base.generation == LeaseGeneration(0)
    }

    /// Returns whether it was ready as soon as it was sent.
    pub(super) fn was_ready_at_once(&self) -> bool {
        self.delay.is_zero() && !self.may_be_later
    }

    /// Iterates over the leases that the baseline does not count.
    pub(super) fn recent(&self) -> impl Iterator<Item = (&LeaseGeneration, &Grant)> {
        let counted = |(generation, grant): &(&LeaseGeneration, &Grant)| {
            **generation > self.base.generation && grant.queue == self.queue
        };
        self.grants.iter().filter(counted)
    }

    /// Returns the minimum and maximum possible delivery count.
    #[must_use]
    pub fn deliveries(&self) -> (u32, u32) {
        let back =
            self.base.leased && self.grants.get(&self.base.generation).is_none_or(Grant::may_be_revoked);
        let certain = self.recent().filter(|(_, grant)| !grant.may_be_revoked()).count();
        let possible = self.recent().filter(|(_, grant)| grant.ended != Ended::Undone).count();
        let plus = |count: usize| self.base.deliveries + u32::try_from(count).unwrap_or(u32::MAX);
        (plus(certain).saturating_sub(u32::from(back)), plus(possible))
    }

    /// Returns whether it may have used all its attempts under `spec`.
    #[must_use]
    pub fn may_be_out(&self, spec: &QueueSpec) -> bool {
        let recent = u32::try_from(self.recent().count()).unwrap_or(u32::MAX) + u32::from(self.base.leased);
        let spent = spec.attempt_limit.is_some_and(|limit| match limit.counts {
            Counted::Deliveries => self.deliveries().1 >= limit.max,
            Counted::Failures => self.base.failures + recent >= limit.max,
        });
        spent || spec.lost_lease.in_a_row_max.is_some_and(|most| self.base.lost + recent >= most)
    }

    /// Checks that no two leases on the message overlap, and that none follows an ack.
    pub(super) fn check_holds(&self, grant: &Granted, granted_at: Timestamp) -> Verdict {
        let (id, own) = (self.id, grant.generation);
        if let Some((generation, before)) = self.grants.range(..own).next_back() {
            demand!(
                before.ended != Ended::Open || before.void || before.until.0 <= granted_at,
                "{id} is held under {generation} until {:?} and was granted at {granted_at:?}",
                before.until.0
            );
        }
        if let Some((generation, after)) = self.grants.range(own..).next() {
            demand!(
                grant.lease_until <= after.granted_at,
                "{id} was granted under {generation} while {own} was held"
            );
        }
        let acked = self.grants.range(..own).find(|(_, other)| other.ended == Ended::Acked);
        demand!(acked.is_none(), "{id} was acked: {acked:?}, and granted again under {own}");
        Ok(())
    }

    /// Checks a redelivery to a group. Returns whether a later response overtook this one while it waited for
    /// contents. `taken` is whether an earlier request without a response may have had the lease.
    pub(super) fn check_granted_again(
        &self,
        name: &str,
        grant: &Granted,
        taken: bool,
    ) -> Result<bool, Breach> {
        let (id, at) = (self.id, grant.leased_at);
        let newer = self.grants.keys().next_back().is_some_and(|newest| *newest > grant.generation);
        let newer = newer || grant.generation <= self.unsure;
        demand!(newer || self.life == Life::Alive, "{id} came back to {name}: it was {:?}", self.life);
        demand!(
            grant.delivery == self.delivery && grant.delivery != id.sequence,
            "{id} was granted as delivery {}, known as {}",
            grant.delivery,
            self.delivery
        );
        demand!(
            self.purged.is_none_or(|purged| at <= purged),
            "{id} was purged at {:?} and granted at {at:?}",
            self.purged
        );
        if !taken {
            self.check_holds(grant, at)?;
        }
        Ok(newer)
    }

    /// Returns its highest known lease generation.
    #[must_use]
    pub fn highest(&self) -> LeaseGeneration {
        let granted = self.grants.keys().next_back().copied().unwrap_or_default();
        granted.max(self.base.generation)
    }

    /// Resets its counts and leases after a replay or move. `unseen` is the highest generation of a lease
    /// whose response has not arrived, and which may precede or follow the reset.
    pub(super) fn reset_attempts(&mut self, unseen: LeaseGeneration, index: u64) {
        self.floor = self.highest();
        self.unsure = unseen.max(self.floor);
        self.base = Base { generation: self.floor, ..Base::default() };
        for grant in self.grants.values_mut() {
            if matches!(grant.ended, Ended::Open | Ended::PerhapsUndone) {
                grant.ended = Ended::Lapsed;
            }
        }
        self.purged = None;
        self.not_before = None;
        self.dead_at = None;
        self.home = None;
        self.changed = index;
    }

    /// Records that it was deleted while not leased. `unseen` is the highest generation of a lease whose
    /// response may still arrive.
    pub(super) fn is_removed(&mut self, unseen: LeaseGeneration, index: u64) {
        self.unsure = self.unsure.max(unseen);
        self.leave(false);
        self.changed = index;
    }

    /// Records that it is no longer stored, or is stored only as a finished message.
    pub(super) fn leave(&mut self, finished: bool) {
        if self.life == Life::Alive {
            self.life = if finished { Life::Acked } else { Life::Gone };
        }
        self.dead_at = None;
        for grant in self.grants.values_mut().filter(|grant| grant.ended == Ended::Open) {
            grant.ended = Ended::Lapsed;
        }
    }

    /// Adopts a stored row that has passed its checks. `taken_back` identifies the leases that may have been
    /// revoked.
    pub(super) fn adopt(&mut self, row: &DeliveryRow, taken_back: impl Fn(LeaseGeneration) -> bool) {
        let leased = row.state == DeliveryState::Leased;
        self.base = Base {
            deliveries: row.delivery_count,
            failures: row.failure_count,
            lost: row.lost_lease_count,
            generation: row.lease_generation,
            leased,
        };
        self.expires = (row.expires_at, row.expires_at);
        self.dead_at = (row.state == DeliveryState::Dead).then_some(row.due_at);
        let rescheduled = row.state == DeliveryState::Delayed && Hold::from(row.hold) == Hold::Extended;
        for (generation, grant) in &mut self.grants {
            // A settlement whose response was lost may have moved the redelivery.
            if std::mem::take(&mut grant.rescheduled) {
                self.not_before.take_if(|(_, of, _)| of == generation);
            }
            if rescheduled && *generation == row.lease_generation {
                (grant.rescheduled, grant.ended) = (true, Ended::Nacked);
                grant.until = (row.due_at, row.due_at);
            } else if leased && *generation == row.lease_generation {
                grant.until = (row.due_at, row.due_at);
                grant.hold = row.hold.into();
            } else if grant.ended == Ended::Open {
                grant.ended = if taken_back(*generation) { Ended::Undone } else { Ended::Lapsed };
            }
        }
    }
}
