//! Caches the results of lease claims, which decide whether the owner or a SQL transaction ends a lease.
//!
//! Invariant: a claim won by the owner is final and stays cached until the lease ends. Any other result can
//! change at any time, and is discarded when the batch that used it is sealed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::change::{Claim, LeaseKey};
use crate::command::LeaseRef;
use crate::id::QueueNumber;
use crate::row::DeliveryRow;
use crate::time::Timestamp;

/// So many leases are remembered that were settled from beside, the last ones: their holders ack or nack them a moment later.
const SETTLED_MAX: usize = 10_000;

/// How a lease was settled from beside.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Beside {
    Completed,
    Failed,
}

#[derive(Debug, Default)]
pub(crate) struct Claims {
    known: BTreeMap<LeaseKey, Claim>,
    /// Of leases that ran out, and were not free when that was asked for: their next look is not written yet. However many there are,
    /// and whatever a batch may do, none is asked for twice.
    due: BTreeMap<LeaseKey, Claim>,
    /// Leases that ran out and were found to be held: of which queue or group, and since when.
    held: BTreeMap<LeaseKey, (QueueNumber, Timestamp)>,
    /// Leases that were settled from beside lately, and that their holders have not settled otherwise.
    settled: BTreeMap<LeaseKey, Beside>,
    /// The same, in the order in which they are forgotten.
    settled_order: VecDeque<LeaseKey>,
}

impl Claims {
    pub(crate) fn get(&self, key: LeaseKey) -> Option<Claim> {
        self.known.get(&key).copied()
    }

    pub(crate) fn knows(&self, key: LeaseKey) -> bool {
        self.known.contains_key(&key)
    }

    /// An answer came.
    pub(crate) fn admit(&mut self, key: LeaseKey, claim: Claim) {
        self.known.insert(key, claim);
    }

    /// The answer to what was asked because the lease ran out.
    pub(crate) fn admit_due(&mut self, key: LeaseKey, claim: Claim) {
        if claim != Claim::Free {
            self.due.insert(key, claim);
        }
    }

    /// Of a lease that ran out.
    pub(crate) fn of_due(&self, key: LeaseKey) -> Option<Claim> {
        self.get(key).or_else(|| self.due.get(&key).copied())
    }

    /// It goes on until the next look.
    pub(crate) fn note_held(&mut self, key: LeaseKey, reader: QueueNumber, since: Timestamp) {
        self.due.remove(&key);
        self.held.entry(key).or_insert((reader, since));
    }

    /// It ran out, and when that was looked at last it was held.
    pub(crate) fn is_held(&self, key: LeaseKey) -> bool {
        self.held.contains_key(&key)
    }

    /// The same, or its next look is not written yet.
    pub(crate) fn is_anothers(&self, key: LeaseKey) -> bool {
        self.is_held(key) || self.of_due(key).is_some_and(|claim| claim != Claim::Free)
    }

    /// Its holder has it for longer: it is not held beyond its end.
    pub(crate) fn note_extended(&mut self, key: LeaseKey) {
        self.due.remove(&key);
        self.held.remove(&key);
    }

    /// Its holder settled it in a transaction, which was taken in.
    pub(crate) fn note_settled(&mut self, key: LeaseKey, how: Beside) {
        self.settled.insert(key, how);
        self.settled_order.push_back(key);
        if self.settled_order.len() > SETTLED_MAX
            && let Some(oldest) = self.settled_order.pop_front()
        {
            self.settled.remove(&oldest);
        }
    }

    /// Its holder has said so otherwise as well.
    pub(crate) fn forget_settled(&mut self, key: LeaseKey) {
        self.settled.remove(&key);
    }

    /// How its holder settled it in a transaction, and has not said so otherwise yet, as far as memory knows.
    pub(crate) fn settled(&self, key: LeaseKey) -> Option<Beside> {
        self.settled.get(&key).copied()
    }

    /// The lease has ended.
    pub(crate) fn forget(&mut self, key: LeaseKey) {
        self.known.remove(&key);
        self.due.remove(&key);
        self.held.remove(&key);
    }

    /// The batch is sealed.
    pub(crate) fn end_batch(&mut self) {
        self.known.retain(|_, claim| *claim == Claim::Free);
    }

    /// Since when the lease of a queue or group is held that is held longest beyond its end, if that is so long.
    pub(crate) fn held_since(
        &self,
        reader: QueueNumber,
        now: Timestamp,
        long: Duration,
    ) -> Option<Timestamp> {
        let own = self.held.values().filter(|(of, _)| *of == reader).map(|(_, since)| *since);
        own.min().filter(|since| now.since(*since) >= long)
    }
}

impl LeaseKey {
    /// Of a lease as its holder names it.
    pub(crate) fn named(lease: &LeaseRef) -> Self {
        Self { delivery: lease.delivery, generation: lease.generation }
    }

    /// Of a delivery that is leased.
    pub(crate) fn of(row: &DeliveryRow) -> Self {
        Self { delivery: row.sequence, generation: row.lease_generation }
    }
}
