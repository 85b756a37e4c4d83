//! The long polls waiting on one queue.
//!
//! The oldest waiter whose condition is met is served first. A batch waiter (`min_messages` above 1) reserves
//! nothing, so it cannot starve smaller requests. Adding, serving and removing a waiter never scans the
//! others.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::WaiterId;
use crate::time::Timestamp;
use crate::topic::Reading;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Waiter {
    pub(crate) max_messages: u32,
    pub(crate) min_messages: u32,
    /// The lease duration. `None` uses the queue's visibility timeout at the time of the grant.
    pub(crate) visibility_timeout: Option<Duration>,
    /// How long it waits for `min_messages` once one message is available (the request's `max_wait`).
    pub(crate) fills_for: Duration,
    pub(crate) asked_at: Timestamp,
    pub(crate) deadline: Timestamp,
    /// Its options for reading a consumer group.
    pub(crate) reading: Reading,
}

impl Waiter {
    fn wanting(&self) -> WaiterKind {
        (self.min_messages, self.reading.clone())
    }

    /// Returns whether it is a consumer's request that may wait, as opposed to a short poll or a trigger's request.
    pub(crate) fn is_long_poll(&self) -> bool {
        self.deadline > self.asked_at && !self.reading.pushes
    }

    /// Returns whether it can accept a partial batch before its deadline.
    fn has_max_wait(&self) -> bool {
        self.min_messages > 1 && self.asked_at.plus(self.fills_for) < self.deadline
    }
}

/// A waiter's `min_messages` and read options. If one waiter cannot be served, neither can others of its kind.
pub(crate) type WaiterKind = (u32, Reading);

#[derive(Debug, Default)]
pub(crate) struct Waiters {
    by_id: BTreeMap<WaiterId, Waiter>,
    /// The waiters of each kind.
    by_kind: BTreeMap<WaiterKind, BTreeSet<WaiterId>>,
    /// When messages became available, which starts the `max_wait` of batch waiters.
    available_since: Option<Timestamp>,
    /// The batch waiters that arrived before messages were available, by `max_wait`.
    early_waiters: BTreeSet<(Duration, WaiterId)>,
    /// The batch waiters that arrived later, by the end of their `max_wait`.
    late: BTreeSet<(Timestamp, WaiterId)>,
}

impl Waiters {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (WaiterId, &Waiter)> {
        self.by_id.iter().map(|(id, waiter)| (*id, waiter))
    }

    /// Returns the oldest waiter whose kind is not in `without`, with its kind.
    pub(crate) fn first_except(&self, without: &BTreeSet<WaiterKind>) -> Option<(WaiterId, WaiterKind)> {
        let kinds = self.by_kind.iter().filter(|(kind, _)| !without.contains(*kind));
        let (id, kind) = kinds.filter_map(|(kind, bucket)| Some((*bucket.first()?, kind))).min()?;
        Some((id, kind.clone()))
    }

    pub(crate) fn add(&mut self, id: WaiterId, waiter: Waiter) {
        self.by_kind.entry(waiter.wanting()).or_default().insert(id);
        if waiter.has_max_wait() && self.available_since.is_some() {
            self.late.insert((waiter.asked_at.plus(waiter.fills_for), id));
        } else if waiter.has_max_wait() {
            self.early_waiters.insert((waiter.fills_for, id));
        }
        self.by_id.insert(id, waiter);
    }

    pub(crate) fn remove(&mut self, id: WaiterId) -> Option<Waiter> {
        let waiter = self.by_id.remove(&id)?;
        self.unlist(id, &waiter);
        Some(waiter)
    }

    fn unlist(&mut self, id: WaiterId, waiter: &Waiter) {
        let kind = waiter.wanting();
        if let Some(bucket) = self.by_kind.get_mut(&kind) {
            bucket.remove(&id);
            if bucket.is_empty() {
                self.by_kind.remove(&kind);
            }
        }
        self.early_waiters.remove(&(waiter.fills_for, id));
        self.late.remove(&(waiter.asked_at.plus(waiter.fills_for), id));
    }

    /// Records whether any message is available to lease.
    pub(crate) fn watch(&mut self, something: bool, now: Timestamp) {
        if something {
            self.available_since.get_or_insert(now);
            return;
        }
        self.available_since = None;
        for (_, id) in std::mem::take(&mut self.late) {
            if let Some(waiter) = self.by_id.get(&id) {
                self.early_waiters.insert((waiter.fills_for, id));
            }
        }
    }

    /// Returns the earliest time at which a batch waiter's `max_wait` ends.
    pub(crate) fn filled_at(&self) -> Option<Timestamp> {
        self.first_filled().map(|(filled, _)| filled)
    }

    fn first_filled(&self) -> Option<(Timestamp, WaiterId)> {
        let since = self.available_since?;
        let early = self.early_waiters.first().map(|(fills_for, id)| (since.plus(*fills_for), *id));
        [early, self.late.first().copied()].into_iter().flatten().min()
    }

    /// Makes the waiter whose `max_wait` ends first accept a partial batch.
    pub(crate) fn end_first_max_wait(&mut self) {
        if let Some((_, id)) = self.first_filled() {
            self.accept_partial_batch(id);
        }
    }

    pub(crate) fn get(&self, id: WaiterId) -> Option<&Waiter> {
        self.by_id.get(&id)
    }

    /// Makes a waiter accept a partial batch. It keeps its place ahead of later waiters.
    pub(crate) fn accept_partial_batch(&mut self, id: WaiterId) {
        let Some(waiter) = self.by_id.get(&id).cloned() else { return };
        self.unlist(id, &waiter);
        self.add(id, Waiter { min_messages: 1, ..waiter });
    }

    /// Returns the largest `min_messages` of any waiter.
    pub(crate) fn largest_minimum(&self) -> u32 {
        self.by_kind.last_key_value().map_or(0, |((least, _), _)| *least)
    }

    /// Returns the oldest waiter that `available` messages satisfy.
    pub(crate) fn first_served_by(&self, available: u32) -> Option<WaiterId> {
        // The default `Reading` sorts before all others.
        let behind = (available.saturating_add(1), Reading::default());
        self.by_kind.range(..behind).filter_map(|(_, bucket)| bucket.first()).min().copied()
    }

    pub(crate) fn drain(&mut self) -> Vec<(WaiterId, Waiter)> {
        self.by_kind.clear();
        self.early_waiters.clear();
        self.late.clear();
        std::mem::take(&mut self.by_id).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiter(min_messages: u32) -> Waiter {
        Waiter {
            max_messages: 100,
            min_messages,
            visibility_timeout: None,
            fills_for: Duration::from_secs(20),
            asked_at: Timestamp::ZERO,
            deadline: Timestamp::ZERO,
            reading: Reading::default(),
        }
    }

    #[test]
    fn a_batch_waiter_neither_blocks_others_nor_starves() {
        let mut waiters = Waiters::default();
        waiters.add(WaiterId(1), waiter(100));
        waiters.add(WaiterId(2), waiter(1));
        waiters.add(WaiterId(3), waiter(1));
        assert_eq!(waiters.first_served_by(1), Some(WaiterId(2)));
        assert_eq!(waiters.first_served_by(100), Some(WaiterId(1)));
        waiters.accept_partial_batch(WaiterId(1));
        assert_eq!(waiters.first_served_by(1), Some(WaiterId(1)));
        waiters.remove(WaiterId(1));
        waiters.remove(WaiterId(2));
        assert_eq!(waiters.first_served_by(1), Some(WaiterId(3)));
        assert_eq!(waiters.first_served_by(0), None);
    }
    #[test]
    fn max_wait_starts_at_the_later_of_arrival_and_the_first_message() {
        let at = |millis| Timestamp::from_millis(millis);
        let early_waiters = |asked_at, fills_for| Waiter {
            fills_for: Duration::from_millis(fills_for),
            asked_at: at(asked_at),
            deadline: at(100_000),
            ..waiter(9)
        };
        let mut waiters = Waiters::default();
        waiters.add(WaiterId(1), early_waiters(0, 50));
        waiters.add(WaiterId(2), early_waiters(0, 20));
        assert_eq!(waiters.filled_at(), None);
        waiters.watch(true, at(10));
        assert_eq!(waiters.filled_at(), Some(at(30)));
        waiters.add(WaiterId(3), early_waiters(12, 5));
        assert_eq!(waiters.filled_at(), Some(at(17)));
        waiters.watch(true, at(15));
        waiters.end_first_max_wait();
        assert_eq!((waiters.first_served_by(1), waiters.filled_at()), (Some(WaiterId(3)), Some(at(30))));
        waiters.add(WaiterId(4), early_waiters(20, 5));
        waiters.watch(false, at(22));
        assert_eq!(waiters.filled_at(), None);
        waiters.watch(true, at(40));
        assert_eq!(waiters.filled_at(), Some(at(45)));
        waiters.remove(WaiterId(4));
        waiters.remove(WaiterId(2));
        assert_eq!(waiters.filled_at(), Some(at(90)));
    }
}
