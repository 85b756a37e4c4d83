//! Writes each delivery's history of unsuccessful attempts, which is one job entry.
//!
//! A first failure is written without a read, and a later one usually finds its entry cached. Otherwise the change
//! waits for a read and joins a later commit, because a lease's expiry cannot wait. A crash can lose such a change.
//!
//! Invariant: a history is deleted with its delivery. [`Core::may_have_history`] decides from the row alone, so
//! a message that never failed costs nothing.

use std::collections::{BTreeMap, BTreeSet};

use crate::change::RowKey;
use crate::evidence::{Attempt, AttemptOutcome, ERROR_BYTES_MAX, extended, truncated, with_summary};
use crate::id::Sequence;
use crate::job::transaction::range_cache::RangeKey as _;
use crate::job::worker::Worker;
use crate::job::{JobKey, JobRange, JobValue};
use crate::queue::DeliveryRow;
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// A history that is the stored one of `source`, followed by `attempts`.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) source: Sequence,
    pub(crate) attempts: Vec<Attempt>,
}

#[derive(Debug, Default)]
pub(crate) struct Histories {
    /// The histories that wait for a read, by delivery.
    pub(crate) pending: BTreeMap<Sequence, Pending>,
    /// The deliveries whose stored history a pending one takes over, and deletes when it is done.
    handed_over: BTreeSet<Sequence>,
}

impl Core {
    /// Returns `false` if a delivery certainly has no history.
    pub(crate) fn may_have_history(&self, row: &DeliveryRow) -> bool {
        let was_restarted =
            || self.evidence.get(&row.queue).is_some_and(|own| row.entered <= own.restarted_through);
        self.jobs.statistics.enabled
            && (row.failure_count > 0
                || row.lost_lease_count > 0
                || row.dead_letter.is_some()
                || (row.entered != row.sequence || row.is_progress()) && was_restarted())
    }

    /// Notes that a delivery's counts were reset, so they no longer show that it has a history.
    pub(crate) fn note_restarted(&mut self, row: &DeliveryRow) {
        let is_log = self.queues.get(&row.queue).is_some_and(|queue| queue.row.role.is_log());
        if !is_log && let Some(evidence) = self.evidence_mut(row.queue) {
            evidence.restarted_through = evidence.restarted_through.max(row.entered);
        }
    }

    /// Describes the attempt that a delivery is in.
    pub(crate) fn attempt(
        &self,
        row: &DeliveryRow,
        outcome: AttemptOutcome,
        error: Option<&str>,
        ended_at: Timestamp,
    ) -> Attempt {
        let error = error.map(|text| truncated(text.trim(), ERROR_BYTES_MAX)).filter(|text| !text.is_empty());
        Attempt {
            number: row.delivery_count,
            queue: self.name_of(self.reader_of(row.queue)),
            outcome,
            started_at: if row.delivery_count > 0 { row.leased_at } else { ended_at },
            ended_at,
            // PostgreSQL cannot parse JSON that contains a NUL.
            error: error.map(|text| text.replace('\0', " ").into()),
            worker: self.jobs.holders.worker_of(row.sequence).map(Worker::name),
            step: None,
        }
    }

    /// Records the end of a plain message's attempt. `row` must be as it was during the attempt.
    pub(crate) fn record_attempt(
        &mut self,
        row: &DeliveryRow,
        outcome: AttemptOutcome,
        error: Option<&str>,
        at: Timestamp,
    ) {
        if !self.jobs.statistics.enabled {
            return;
        }
        let attempt = self.attempt(row, outcome, error.map(with_summary).as_deref(), at);
        self.note_failure(row.queue, row.message_id(), &attempt);
        // The remaining space is for settlements, which free more.
        if self.space_low {
            return;
        }
        if !self.may_have_history(row) {
            return self.put_history(row.sequence, vec![attempt]);
        }
        let pending = self.take_history(row.sequence);
        self.place_history(
            row.sequence,
            Pending { attempts: extended(&pending.attempts, &[attempt]), ..pending },
        );
    }

    /// Gives a delivery's history to a new delivery.
    pub(crate) fn move_history(&mut self, from: Sequence, to: Sequence) {
        if self.jobs.statistics.enabled {
            let pending = self.take_history(from);
            self.place_history(to, pending);
        }
    }

    /// Deletes a delivery's history.
    pub(crate) fn forget_history(&mut self, delivery: Sequence) {
        if self.jobs.statistics.enabled && !self.histories.handed_over.contains(&delivery) {
            let source = self.take_history(delivery).source;
            self.put_history(source, Vec::new());
        }
    }

    /// Writes the pending histories whose entries are cached by now. Returns the reads that the others need.
    pub(crate) fn write_pending_histories(&mut self) -> Vec<RowKey> {
        for delivery in self.histories.pending.keys().copied().collect::<Vec<_>>() {
            let pending = self.take_history(delivery);
            self.place_history(delivery, pending);
        }
        // New failures can keep the task alive, and its pin must not stop the cache from evicting meanwhile.
        self.tasks.unpin(Task::History);
        let keys = self.histories.pending.values().map(|pending| JobKey::history(pending.source));
        keys.map(|from| RowKey::Jobs(JobRange { until: from.successor(), from, limit: 1 })).collect()
    }

    fn take_history(&mut self, delivery: Sequence) -> Pending {
        let Some(pending) = self.histories.pending.remove(&delivery) else {
            return Pending { source: delivery, attempts: Vec::new() };
        };
        self.histories.handed_over.remove(&pending.source);
        pending
    }

    fn place_history(&mut self, delivery: Sequence, pending: Pending) {
        let is_moved = pending.source != delivery;
        let Some(stored) = self.jobs.entries.get(&JobKey::history(pending.source)) else {
            self.histories.handed_over.extend(is_moved.then_some(pending.source));
            self.histories.pending.insert(delivery, pending);
            return self.tasks.add(Task::History);
        };
        let attempts = extended(stored.map_or(&[], JobValue::attempts), &pending.attempts);
        if is_moved {
            self.put_history(pending.source, Vec::new());
        }
        self.put_history(delivery, attempts);
    }

    fn put_history(&mut self, delivery: Sequence, attempts: Vec<Attempt>) {
        let value = (!attempts.is_empty()).then(|| JobValue::History(attempts.into()));
        self.jobs.entries.put(JobKey::history(delivery), value, self.next_commit());
    }
}
