//! Caches the results of lease claims, which decide whether the owner or a SQL transaction ends a lease.
//!
//! Invariant: a claim won by the owner stays cached until the lease ends or the owner releases it. Any other
//! result can change at any time, and is discarded when the batch that used it is sealed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::change::{Claim, LeaseKey, RowKey};
use crate::id::QueueNumber;
use crate::queue::{DeliveryRow, LeaseRef};
use crate::state::Task;
use crate::time::Timestamp;

/// The number of recent SQL settlements to remember, because their holders ack or nack them shortly afterwards.
const SETTLED_MAX: usize = 10_000;

/// How a lease was settled from SQL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SqlSettlement {
    Completed,
    Failed,
}

#[derive(Debug, Default)]
pub(crate) struct Claims {
    known: BTreeMap<LeaseKey, Claim>,
    /// Claims on expired leases that were not free, until their recheck is scheduled. Keeping them across batches
    /// avoids reading any twice, even if there are more than one batch can process.
    due: BTreeMap<LeaseKey, Claim>,
    /// Expired leases that a transaction holds, each with its queue or group and its expiry time.
    held: BTreeMap<LeaseKey, (QueueNumber, Timestamp)>,
    /// Leases recently settled from SQL that their holders have not yet acked or nacked through the API.
    settled: BTreeMap<LeaseKey, SqlSettlement>,
    /// The keys of `settled`, in eviction order.
    settled_order: VecDeque<LeaseKey>,
    /// The number of reads in flight and of unfinished tasks that have requested each claim.
    users: BTreeMap<LeaseKey, usize>,
    /// The claims that each unfinished task has requested.
    requested: BTreeMap<Task, Vec<LeaseKey>>,
}

/// Iterates over the claims among the keys of a read.
pub(crate) fn claims_among(rows: &[RowKey]) -> impl Iterator<Item = LeaseKey> {
    rows.iter().filter_map(|row| if let RowKey::Claim(key) = row { Some(*key) } else { None })
}

impl Claims {
    pub(crate) fn get(&self, key: LeaseKey) -> Option<Claim> {
        self.known.get(&key).copied()
    }

    pub(crate) fn knows(&self, key: LeaseKey) -> bool {
        self.known.contains_key(&key)
    }

    /// Caches the result of a claim.
    pub(crate) fn admit(&mut self, key: LeaseKey, claim: Claim) {
        self.known.insert(key, claim);
    }

    /// Caches the result of a claim on an expired lease.
    pub(crate) fn admit_due(&mut self, key: LeaseKey, claim: Claim) {
        if claim != Claim::Free {
            self.due.insert(key, claim);
        }
    }

    /// Returns the cached claim on an expired lease.
    pub(crate) fn of_due(&self, key: LeaseKey) -> Option<Claim> {
        self.get(key).or_else(|| self.due.get(&key).copied())
    }

    /// Records that a transaction holds an expired lease, which continues until its recheck.
    pub(crate) fn note_held(&mut self, key: LeaseKey, reader: QueueNumber, since: Timestamp) {
        self.due.remove(&key);
        self.held.entry(key).or_insert((reader, since));
    }

    /// Returns whether a transaction had claimed an expired lease at the latest check.
    pub(crate) fn is_claimed_by_transaction(&self, key: LeaseKey) -> bool {
        match self.of_due(key) {
            Some(claim) => claim != Claim::Free,
            None => self.held.contains_key(&key),
        }
    }

    /// Records that a lease was extended, so it is no longer overdue.
    pub(crate) fn note_extended(&mut self, key: LeaseKey) {
        self.due.remove(&key);
        self.held.remove(&key);
    }

    /// Records an applied settlement from SQL.
    pub(crate) fn note_settled(&mut self, key: LeaseKey, how: SqlSettlement) {
        self.settled.insert(key, how);
        self.settled_order.push_back(key);
        if self.settled_order.len() > SETTLED_MAX
            && let Some(oldest) = self.settled_order.pop_front()
        {
            self.settled.remove(&oldest);
        }
    }

    /// Forgets a settlement from SQL once its holder has also settled the lease through the API.
    pub(crate) fn forget_settled(&mut self, key: LeaseKey) {
        self.settled.remove(&key);
    }

    /// Returns how a lease was recently settled from SQL, unless its holder has since settled it through the API.
    pub(crate) fn settled(&self, key: LeaseKey) -> Option<SqlSettlement> {
        self.settled.get(&key).copied()
    }

    /// Forgets the claim on a lease that has ended, or that the owner releases.
    pub(crate) fn forget(&mut self, key: LeaseKey) {
        self.known.remove(&key);
        self.due.remove(&key);
        self.held.remove(&key);
    }

    /// Keeps a claim from being released until [`Self::end_use`]. A read in flight needs this, because it could
    /// otherwise report as won a claim that the store has deleted since.
    pub(crate) fn begin_use(&mut self, key: LeaseKey) {
        *self.users.entry(key).or_default() += 1;
    }

    pub(crate) fn end_use(&mut self, key: LeaseKey) {
        if let Some(count) = self.users.remove(&key).filter(|count| *count > 1) {
            self.users.insert(key, count - 1);
        }
    }

    /// Keeps the claims among `rows` until a task makes progress, however many more reads it needs.
    pub(crate) fn keep_for(&mut self, task: Task, rows: &[RowKey]) {
        for key in claims_among(rows) {
            self.begin_use(key);
            self.requested.entry(task).or_default().push(key);
        }
    }

    pub(crate) fn note_progress(&mut self, task: Task) {
        for key in self.requested.remove(&task).unwrap_or_default() {
            self.end_use(key);
        }
    }

    /// Returns whether the owner has won a claim that no read or task uses.
    pub(crate) fn is_unused(&self, key: LeaseKey) -> bool {
        self.get(key) == Some(Claim::Free) && !self.users.contains_key(&key)
    }

    pub(crate) fn unused(&self) -> impl Iterator<Item = LeaseKey> {
        self.known.keys().copied().filter(|key| self.is_unused(*key))
    }

    /// Discards the results that can still change. Called when the batch is sealed.
    pub(crate) fn end_batch(&mut self) {
        self.known.retain(|_, claim| *claim == Claim::Free);
    }

    /// Returns the earliest expiry among a queue's or group's held leases, if it was at least `long` ago.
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
    /// Returns the key of a lease reference.
    pub(crate) fn named(lease: &LeaseRef) -> Self {
        Self { delivery: lease.delivery, generation: lease.generation }
    }

    /// Returns the key of a delivery's lease.
    pub(crate) fn of(row: &DeliveryRow) -> Self {
        Self { delivery: row.sequence, generation: row.lease_generation }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{LeaseGeneration, Sequence};

    #[test]
    fn a_won_claim_is_unused_only_after_its_last_read_and_task() {
        let key = LeaseKey { delivery: Sequence(1), generation: LeaseGeneration(1) };
        let mut claims = Claims::default();
        claims.keep_for(Task::Undo, &[RowKey::Claim(key)]);
        claims.begin_use(key);
        claims.admit(key, Claim::Free);
        assert!(!claims.is_unused(key));
        claims.note_progress(Task::Undo);
        assert!(!claims.is_unused(key), "a read is still in flight");
        claims.end_use(key);
        assert_eq!(claims.unused().collect::<Vec<_>>(), [key]);
    }
}
