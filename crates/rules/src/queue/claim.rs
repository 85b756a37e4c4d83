//! Claims a lease before ending it, on queues that SQL can settle. Otherwise the owner could redeliver a
//! message while an open transaction completes it. Other queues skip this step.
//!
//! No claim is needed if the holder acks, the lease never reached a client or the queue is deleted: the
//! message is either not redelivered or cannot be settled from SQL. Leases in a restored copy do need one,
//! because a transaction that started before the copy was opened may be settling them.
//!
//! A lease can survive its claim, as when a nack is rejected with the rest of its request. The owner then releases
//! the claim, so that SQL can settle the lease again.

use std::time::Duration;

use crate::change::{Claim, LeaseKey};
use crate::id::{QueueNumber, Sequence};
use crate::planted;
use crate::queue::{DeliveryRow, DeliveryState};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// The interval at which an expired lease is rechecked while an open transaction holds it.
pub(crate) const CLAIM_RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Recheck times are rounded down to a multiple of this, so that one store call covers many leases.
const CLAIM_RECHECK_GRANULARITY: Duration = Duration::from_millis(250);

/// Returns when a lease that an open transaction holds is checked again.
pub(crate) fn next_claim_check(now: Timestamp) -> Timestamp {
    now.plus(CLAIM_RECHECK_INTERVAL).floor(CLAIM_RECHECK_GRANULARITY)
}

impl Core {
    /// Returns whether SQL can settle the leases of a queue, or of a cursor's group.
    pub(crate) fn is_settled_by_sql(&self, number: QueueNumber) -> bool {
        let reader = self.reader_of(number);
        self.queues.get(&reader).is_some_and(|queue| queue.row.settled_by_sql)
    }

    /// Returns the claim that is required to end this lease, other than by its holder's ack.
    pub(crate) fn claim_needed(&self, row: &DeliveryRow) -> Option<LeaseKey> {
        let needed = row.state == DeliveryState::Leased
            && self.is_settled_by_sql(row.queue)
            && !planted!(LeaseEndedUnclaimed);
        needed.then(|| LeaseKey::of(row))
    }

    /// Processes expired leases in a queue that needs claims. Returns `false` if the batch's work limit is reached.
    pub(super) fn end_claimed(&mut self, number: QueueNumber, stamp: &Stamp) -> bool {
        let Some(queue) = self.queues.get(&number) else { return true };
        let due = queue.leased.iter().take_while(|key| key.due_at <= stamp.now);
        let due = due.map(|key| key.sequence).filter(|sequence| !queue.claims_asked.contains(sequence));
        let most = self.settings.due_per_batch.max(1);
        let due: Vec<Sequence> = due.take(most.saturating_add(1)).collect();
        for sequence in due {
            let Some(key) = self.rows.live(sequence).map(|row| self.claim_needed(row)) else { continue };
            let known = key.map(|key| (key, self.claims.of_due(key)));
            // Requesting a claim is cheap, especially in bulk, so it does not count as due work.
            if let Some((key, None)) = known {
                if self.batch.claims_wanted.len() >= most {
                    self.more_due = true;
                    return false;
                }
                if let Some(queue) = self.queues.get_mut(&number) {
                    queue.claims_asked.insert(sequence);
                }
                self.batch.claims_wanted.push(key);
                continue;
            }
            if !self.take_due() {
                return false;
            }
            match known {
                Some((key, Some(Claim::Held | Claim::Settled))) => self.prolong(sequence, key, stamp),
                _ => self.end_due_lease(sequence, stamp),
            }
        }
        true
    }

    /// Extends an expired lease until the next recheck, because a SQL transaction has its claim.
    fn prolong(&mut self, sequence: Sequence, key: LeaseKey, stamp: &Stamp) {
        let Some(mut row) = self.rows.live(sequence).cloned() else { return };
        let reader = self.reader_of(row.queue);
        self.claims.note_held(key, reader, row.due_at);
        row.due_at = next_claim_check(stamp.now);
        self.write_row(row);
    }

    /// Records the result of a claim request.
    pub(crate) fn admit_claim(&mut self, key: LeaseKey, claim: Claim) {
        self.claims.end_use(key);
        let resident = self.rows.get(key.delivery);
        let row = resident.and_then(|resident| resident.row.as_ref());
        let ended = resident.is_some()
            && row.is_none_or(|row| row.state != DeliveryState::Leased || LeaseKey::of(row) != key);
        let number = row.map(|row| row.queue);
        if ended && claim == Claim::Free {
            self.batch.claims_removed.push(key);
        } else if !ended {
            self.claims.admit(key, claim);
            // No task will start the batch that ends the lease or releases the claim.
            self.more_due |= self.claims.is_unused(key);
        }
        if let Some(number) = number
            && let Some(queue) = self.queues.get_mut(&number)
            && queue.claims_asked.remove(&key.delivery)
        {
            if !ended {
                self.claims.admit_due(key, claim);
            }
            self.refresh_wake(number);
        }
    }

    /// Forgets and returns the owner's unused claims on leases that continue, for the next commit to delete.
    /// Later claim reads start only after that commit.
    pub(crate) fn release_claims(&mut self) -> Vec<LeaseKey> {
        let now = self.environment.stamp;
        let continues = |key: &LeaseKey| {
            let row = self.rows.live(key.delivery);
            row.is_some_and(|row| self.claim_needed(row) == Some(*key) && row.due_at > now)
        };
        let released: Vec<_> = self.claims.unused().filter(continues).collect();
        for key in &released {
            self.claims.forget(*key);
        }
        released
    }

    /// Deletes the claim of a lease that has ended.
    pub(crate) fn end_claim(&mut self, key: LeaseKey) {
        self.claims.forget(key);
        if self.batch.claims_removed.last() != Some(&key) {
            self.batch.claims_removed.push(key);
        }
    }
}
