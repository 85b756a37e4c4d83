//! Converts the periods of a search into a range of positions.
//!
//! No index has the creation time, but sequences ascend with it. Reading a few deliveries by sequence therefore finds the
//! neighbourhood of a time. Where they have been deleted, the range stays wider and the filter does the rest.

use std::collections::BTreeSet;
use std::ops::Range;

use super::Search;
use crate::apply::RuleResult;
use crate::id::Sequence;
use crate::job::transaction::Transaction;
use crate::job::{JobBatchRow, JobOrder};
use crate::queue::{DeliveryRow, DueKey};
use crate::time::Timestamp;

/// The evenly spaced deliveries that one round reads.
const PROBES: u64 = 32;
/// The most rounds, each of which is one store read.
const ROUNDS_MAX: usize = 10;

/// Returns when a job took its place in creation order. One that was a plain message may have been sent long before.
fn entered_at(row: &DeliveryRow) -> Option<Timestamp> {
    (row.sequence == row.entered).then_some(row.sent_at)
}

impl Search {
    /// Returns whether this job and all after it were created outside the period.
    pub(super) fn ends_at(&self, row: &DeliveryRow) -> bool {
        self.created.as_ref().zip(entered_at(row)).is_some_and(|(period, at)| match self.order {
            JobOrder::LastFinished => false,
            JobOrder::Newest => at < period.start,
            JobOrder::Oldest => at >= period.end,
        })
    }
}

impl JobBatchRow {
    /// Returns the first part of a range that can have members, and the last position of that part if others follow.
    pub(super) fn next_span(&self, order: JobOrder, range: Range<DueKey>) -> (Range<DueKey>, Option<DueKey>) {
        if order == JobOrder::LastFinished {
            return (range, None);
        }
        let at = |sequence| DueKey { sequence, ..DueKey::default() };
        let parts =
            self.spans.iter().map(|span| at(span.start).max(range.start)..at(span.end).min(range.end));
        let mut parts = parts.filter(|part| !part.is_empty());
        let is_forwards = order == JobOrder::Oldest;
        let Some(part) = (if is_forwards { parts.next() } else { parts.next_back() }) else {
            return (range.start..range.start, None);
        };
        let last = if is_forwards { at(Sequence(part.end.sequence.0 - 1)) } else { part.start };
        (part, parts.next().map(|_| last))
    }
}

impl Transaction<'_> {
    /// Returns the positions that a search has yet to examine, among the jobs that entered before `end`.
    pub(super) fn range_of(&mut self, search: &Search, end: Sequence) -> RuleResult<Range<DueKey>> {
        let at = |due_at| DueKey { due_at, ..DueKey::default() };
        let entered = |order| DueKey { sequence: Sequence(order), ..DueKey::default() };
        let [created, finished] = [&search.created, &search.finished]
            .map(|range| range.clone().unwrap_or(Timestamp::ZERO..Timestamp::NEVER));
        // A job finishes after it is created.
        let latest = created.end.min(finished.end);
        let range = match (search.order, search.after) {
            (JobOrder::LastFinished, _) => at(finished.start.max(created.start))..at(finished.end),
            (JobOrder::Newest, None) if latest <= self.now => {
                entered(0)..entered(self.bracket(latest, end)?.end)
            }
            (JobOrder::Oldest, None) if created.start > Timestamp::ZERO => {
                entered(self.bracket(created.start, end)?.start)..entered(end.0)
            }
            _ => entered(0)..entered(end.0),
        };
        Ok(search.after.map_or(range.clone(), |after| search.order.after(range, after)))
    }

    /// Returns a range of sequences before which jobs are older than `at`, and after which they are not.
    fn bracket(&mut self, at: Timestamp, end: Sequence) -> RuleResult<Range<u64>> {
        let mut range = 1..end.0.max(1);
        for _ in 0..ROUNDS_MAX {
            let Range { start, end } = range;
            // An odd step does not fall in with a workload that alternates jobs and plain messages.
            let step = ((end - start) / PROBES) | 1;
            // Retention leaves only the newest sequences, which even spacing can miss altogether.
            let recent = (0..u64::BITS).filter_map(|power| end.checked_sub(1 << power));
            let probes = (0..2 * PROBES).map(|index| start + index * step).chain(recent);
            let probes: BTreeSet<_> = probes.filter(|probe| range.contains(probe)).collect();
            let rows = self.each(probes, |transaction, probe| transaction.delivery(Sequence(probe)))?;
            let jobs = rows.iter().flatten().filter(|row| row.job.is_some());
            for (order, time) in jobs.filter_map(|row| Some((row.entered.0, entered_at(row)?))) {
                if time >= at {
                    range.end = order;
                    break;
                }
                range.start = order + 1;
            }
            if range == (start..end) {
                break;
            }
        }
        Ok(range)
    }
}
