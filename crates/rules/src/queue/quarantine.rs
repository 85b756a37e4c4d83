//! Ends the leases of messages whose stored content is damaged. The engine withholds such a lease from its response.
//!
//! - A queue's message goes to that queue's own dead-letter set, whatever its policy: it is never dropped, and a
//!   dead-letter queue's consumer could not read it either.
//! - So does a group's, unless the group drops its dead letters: it then skips the message, which stays in its topic.
//! - A job fails without a retry.

use crate::alert::AlertKind;
use crate::apply::Stop;
use crate::evidence::AttemptOutcome;
use crate::id::MessageId;
use crate::queue::spec::AtLimit;
use crate::queue::{DeadLetter, DeadReason, DeliveryRow, DeliveryState, LeaseRef};
use crate::stamp::Stamp;
use crate::state::{Core, Task};

impl Core {
    /// Quarantines the messages of these leases in the next [`Core::run_tasks`]. A lease that has ended is ignored.
    pub fn quarantine(&mut self, leases: impl IntoIterator<Item = LeaseRef>) {
        self.jobs.damaged.extend(leases);
        if !self.jobs.damaged.is_empty() {
            self.tasks.add(Task::Quarantine);
        }
    }

    /// Returns the lease on a queue's message, if it is leased and cached.
    #[must_use]
    pub fn lease_on(&self, message: MessageId) -> Option<LeaseRef> {
        let row = self.rows.live(message.sequence)?;
        (row.state == DeliveryState::Leased && row.message_id() == message).then(|| row.lease())
    }

    pub(crate) fn run_quarantine(&mut self, stamp: &Stamp) -> Result<(), Stop> {
        if !self.jobs.damaged_journals.is_empty() {
            self.fail_damaged_journals(stamp)?;
            return Err(Stop::Yield);
        }
        let missing = self.missing_leases(self.jobs.damaged.iter());
        if !missing.is_empty() {
            return Err(Stop::Needs(missing));
        }
        let held = |lease: &LeaseRef| {
            let row = self.rows.live(lease.delivery)?;
            (row.state == DeliveryState::Leased && row.lease() == *lease).then(|| row.clone())
        };
        let mut rows: Vec<DeliveryRow> = self.jobs.damaged.iter().filter_map(held).collect();
        rows.sort_unstable_by_key(|row| row.sequence);
        rows.dedup();
        let done = self.fail_damaged_jobs(rows.iter().map(DeliveryRow::lease).collect(), stamp)?;
        self.jobs.damaged = rows.drain(done..).map(|row| row.lease()).collect();
        self.jobs.quarantined += rows.len() as u64;
        for row in rows {
            let name = self.name_of(self.reader_of(row.queue));
            let id = row.message_id();
            let message = || {
                format!("The stored payload of message {id} in {name} is damaged, so it was not delivered.")
            };
            self.raise(AlertKind::QueueFailed, &name, stamp, message);
            if !self.jobs.is_job_queue(row.queue) {
                self.quarantine_message(row, name, stamp);
            }
        }
        let is_done = self.jobs.damaged.is_empty() && self.jobs.damaged_journals.is_empty();
        if is_done { Ok(()) } else { Err(Stop::Yield) }
    }

    fn quarantine_message(&mut self, mut row: DeliveryRow, queue: Box<str>, stamp: &Stamp) {
        let is_deleted = self.queues.get(&row.queue).is_none_or(|queue| queue.row.deleted);
        if is_deleted || self.erase_if_purged_or_expired(&row, stamp.now) {
            return;
        }
        self.record_attempt(&row, AttemptOutcome::Damaged, None, stamp.now);
        let Some(part) = self.queues.get_mut(&row.queue) else { return };
        part.counters.total_dead += 1;
        if row.is_progress() && part.row.spec.at_limit == AtLimit::Drop {
            return self.drop_row(&row);
        }
        row.dead_letter = Some(Box::new(DeadLetter { at: stamp.now, reason: DeadReason::Damaged, queue }));
        self.keep_dead(row, stamp.now);
    }
}
