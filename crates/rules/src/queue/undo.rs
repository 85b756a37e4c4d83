//! Revokes leases whose response never reached the client, so that disconnects do not use up attempts.
//!
//! The message regains its position and counts, but the generation is not reused. A lease that has been
//! extended evidently reached a client and is kept.

use crate::apply::Stop;
use crate::change::RowKey;
use crate::id::Sequence;
use crate::outcome::Outcome;
use crate::queue::{Hold, LeaseRef};
use crate::stamp::Stamp;
use crate::state::{Core, Task};

impl Core {
    pub(crate) fn undo(&mut self, leases: &[LeaseRef], stamp: &Stamp) -> Result<Outcome, Stop> {
        let missing = self.missing_leases(leases.iter());
        if !missing.is_empty() {
            return Err(Stop::Needs(missing));
        }
        let mut undone = 0;
        for lease in leases {
            let Some(row) = self.rows.live(lease.delivery) else { continue };
            let number = row.queue;
            if row.message_id() != lease.message || row.lease_generation != lease.generation {
                continue;
            }
            // An extension shows that a client has the lease and relies on its deadline, even if this
            // response was lost.
            if row.hold == Hold::Extended {
                continue;
            }
            if self.jobs.is_job_queue(number) {
                self.jobs.undoing.push(*lease);
                self.tasks.add(Task::Undo);
                continue;
            }
            self.note_batch_undone(lease.delivery);
            if self.return_lease(lease.delivery, stamp.now) {
                undone += 1;
                if let Some(queue) = self.queues.get_mut(&number) {
                    queue.counters.total_undone += 1;
                }
            }
        }
        Ok(Outcome::Undone(undone))
    }

    /// Returns the uncached deliveries that are needed to settle these leases.
    pub(super) fn missing_leases<'a>(&self, leases: impl Iterator<Item = &'a LeaseRef>) -> Vec<RowKey> {
        self.rows_of_leases(leases).filter(|key| self.lacks(key)).collect()
    }

    /// Returns the delivery keys of these leases, skipping sequences that were never allocated.
    pub(crate) fn rows_of_leases<'a>(
        &self,
        leases: impl Iterator<Item = &'a LeaseRef>,
    ) -> impl Iterator<Item = RowKey> {
        let end = self.environment.next_sequence;
        let deliveries = leases.map(|lease| lease.delivery);
        let known = move |delivery: &Sequence| *delivery < end || delivery.is_external();
        deliveries.filter(known).map(RowKey::Delivery)
    }

    pub(crate) fn lacks(&self, key: &RowKey) -> bool {
        match key {
            RowKey::Dedup(key) => !self.dedup.contains_key(key),
            RowKey::Delivery(sequence) => self.rows.get(*sequence).is_none(),
            RowKey::Progress(key) => self.rows.progress(key).is_none(),
            RowKey::Claim(key) => !self.claims.knows(*key),
            RowKey::Jobs(_) | RowKey::JobIndex(_) | RowKey::JobScan(_) => true,
        }
    }
}
