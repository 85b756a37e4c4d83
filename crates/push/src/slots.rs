//! The server's push slots, shared between environments and triggers.
//!
//! A push cannot be preempted, so fairness comes from leaving room: the fewer slots are free, the fewer a trigger may
//! hold. This is the dynamic threshold with which network switches share a buffer. Busy triggers converge on equal
//! shares as their pushes end, and one that has just become active finds free slots at once.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_rules::id::Uid;
use tokio::sync::Notify;

pub(crate) struct Slots {
    total: usize,
    held: Mutex<Held>,
    released: Notify,
}

/// Slots in use. An owner that holds none has no entry.
#[derive(Default)]
struct Held {
    all: usize,
    environments: HashMap<Arc<str>, usize>,
    triggers: HashMap<Owner, usize>,
}

/// A trigger and its environment.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Owner {
    pub(crate) environment: Arc<str>,
    pub(crate) trigger: Uid,
}

/// One slot, which is released on drop.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    owner: Owner,
}

impl Slots {
    pub(crate) fn new(total: usize) -> Self {
        Self { total, held: Mutex::default(), released: Notify::new() }
    }

    /// Takes a slot, if the owner may have another.
    pub(crate) fn take(self: &Arc<Self>, owner: &Owner) -> Option<Slot> {
        let mut held = self.held();
        if self.allowance(&held, owner, 1) == 0 {
            return None;
        }
        held.all += 1;
        *held.environments.entry(Arc::clone(&owner.environment)).or_default() += 1;
        *held.triggers.entry(owner.clone()).or_default() += 1;
        Some(Slot { slots: Arc::clone(self), owner: owner.clone() })
    }

    /// Waits until the owner may take slots, and returns how many, up to `most`. It does not take them.
    pub(crate) async fn available(&self, owner: &Owner, most: usize) -> usize {
        self.until(|held| Some(self.allowance(held, owner, most)).filter(|count| *count > 0)).await
    }

    /// Waits until no slot is in use.
    pub(crate) async fn idle(&self) {
        self.until(|held| (held.all == 0).then_some(())).await;
    }

    async fn until<T>(&self, look: impl Fn(&Held) -> Option<T>) -> T {
        loop {
            let released = self.released.notified();
            let found = look(&self.held());
            match found {
                Some(found) => return found,
                None => released.await,
            }
        }
    }

    fn allowance(&self, held: &Held, owner: &Owner, most: usize) -> usize {
        let of_environment = held.environments.get(&owner.environment).copied().unwrap_or(0);
        let of_trigger = held.triggers.get(owner).copied().unwrap_or(0);
        let may_take = |more: &usize| {
            // For every four slots that an environment holds, it leaves one free for the others.
            let room = self.total.saturating_sub(held.all + more + (of_environment + more) / 4);
            // The last eighth of the slots is for triggers that hold few.
            let unreserved = room.saturating_sub(self.total / 8);
            of_trigger + more < unreserved.saturating_mul(4).max(room.div_ceil(8))
        };
        (0..most).take_while(may_take).count()
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut held = self.slots.held();
        held.all -= 1;
        count_down(&mut held.environments, &self.owner.environment);
        count_down(&mut held.triggers, &self.owner);
        drop(held);
        self.slots.released.notify_waiters();
    }
}

fn count_down<K: Eq + std::hash::Hash>(counts: &mut HashMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CALLS, TRIGGER_CALLS};

    fn owner(environment: &str, trigger: u128) -> Owner {
        Owner { environment: environment.into(), trigger: Uid(trigger) }
    }

    fn take_all(slots: &Arc<Slots>, owner: &Owner) -> Vec<Slot> {
        (0..TRIGGER_CALLS).map_while(|_| slots.take(owner)).collect()
    }

    #[test]
    fn a_lone_trigger_reaches_its_own_limit_and_a_tiny_pool_is_used_in_full() {
        for (total, expected) in [(CALLS, TRIGGER_CALLS), (1, 1), (2, 2), (4, 4)] {
            assert_eq!(take_all(&Arc::new(Slots::new(total)), &owner("a", 0)).len(), expected);
        }
    }

    #[test]
    fn twenty_stuck_triggers_leave_slots_for_the_next() {
        let slots = Arc::new(Slots::new(CALLS));
        let held: Vec<_> = (0..=20).map(|trigger| take_all(&slots, &owner("a", trigger))).collect();
        assert!(held.iter().all(|own| !own.is_empty()));
    }

    #[test]
    fn any_number_of_stuck_triggers_leaves_slots_for_other_environments() {
        let slots = Arc::new(Slots::new(CALLS));
        let held: Vec<_> = (0..1_000).flat_map(|trigger| take_all(&slots, &owner("a", trigger))).collect();
        assert!(held.len() <= CALLS * 4 / 5 + 1, "{}", held.len());
        assert!(take_all(&slots, &owner("b", 0)).len() >= 50);
        drop(held);
        let held = slots.held();
        assert_eq!((held.all, held.environments.len(), held.triggers.len()), (0, 0, 0));
    }

    #[test]
    fn busy_triggers_converge_on_equal_shares() {
        let slots = Arc::new(Slots::new(CALLS));
        let owners: Vec<_> = (0..8).map(|trigger| owner("a", trigger)).collect();
        let mut held: Vec<_> = owners.iter().map(|owner| take_all(&slots, owner)).collect();
        for turn in (0..owners.len()).cycle().take(4_000) {
            held[turn].pop();
            for (own, owner) in held.iter_mut().zip(&owners) {
                own.extend(take_all(&slots, owner));
            }
        }
        let shares: Vec<_> = held.iter().map(Vec::len).collect();
        assert!(shares.iter().all(|share| (75..=100).contains(share)), "{shares:?}");
    }
}
