//! Fires schedules. Sending a job and advancing its schedule are one commit, so each occurrence sends at most one job.

use std::sync::Arc;

use millpond_recurrence::Recurrence;

use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::limits::{MISSED_COUNTED_MAX, OCCURRENCES_KEPT, SCHEDULE_LATE_MAX, SCHEDULES_MAX};
use crate::job::transaction::Transaction;
use crate::job::{
    JobRow, JobState, Occurrence, OccurrenceOutcome, RefusalReason, ScheduleRow, SkipReason, Skipped,
};
use crate::planted;
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// The most schedules fired in one batch. Evaluating one can take a few milliseconds.
const FIRED_PER_BATCH: usize = 16;

/// A schedule that is due.
struct Due {
    /// The schedule, with its next occurrence after `latest`.
    row: ScheduleRow,
    /// The latest occurrence that is handled now, which is the only one that can send a job.
    latest: Option<Timestamp>,
    /// The earlier ones.
    missed: Option<Skipped>,
}

impl ScheduleRow {
    /// Returns up to `count` of its next occurrences. Each can take a few milliseconds to compute.
    #[must_use]
    pub fn upcoming(&self, count: usize) -> Vec<Timestamp> {
        let Ok(recurrence) = self.spec.recurrence() else { return Vec::new() };
        let next = |at: &Timestamp| self.next_after(&recurrence, Some(*at), at.as_millis());
        std::iter::successors(self.next_at, next).take(count).collect()
    }

    /// Returns the first occurrence after `after` that is outside the window of the occurrence `last`.
    pub(super) fn next_after(
        &self,
        recurrence: &Recurrence,
        last: Option<Timestamp>,
        after: i64,
    ) -> Option<Timestamp> {
        let window = self.spec.min_interval.duration();
        let window_end =
            |last: Timestamp| last.as_millis().max(last.floor(window).plus(window).as_millis() - 1);
        recurrence.next_after(last.map_or(after, window_end).max(after)).map(Timestamp::from_millis)
    }

    /// Counts the occurrences from `first` that would each have sent a job before the one at `latest`.
    fn missed_before(&self, recurrence: &Recurrence, first: Timestamp, latest: Timestamp) -> Option<Skipped> {
        let end = latest.floor(self.spec.min_interval.duration());
        let next = |at: &Timestamp| self.next_after(recurrence, Some(*at), at.as_millis());
        let earlier = std::iter::successors(Some(first).filter(|first| *first < end), next);
        // A look-back finds occurrences from before the schedule existed.
        let missed = earlier.take_while(|at| *at < end).filter(|at| *at >= self.created_at);
        let count = missed.take(MISSED_COUNTED_MAX).count() as u64;
        let last = (count > 0).then(|| recurrence.latest_in(first.as_millis(), end.as_millis() - 1))?;
        let last_at = last.map_or(first, Timestamp::from_millis);
        Some(Skipped { count, last_at, reason: Some(SkipReason::Missed) })
    }

    fn remember(&mut self, at: Timestamp, outcome: OccurrenceOutcome) {
        self.recent.truncate(OCCURRENCES_KEPT - 1);
        self.recent.insert(0, Occurrence { at, outcome });
    }

    /// Copies the final states that `current` has recorded since this row was cloned from it.
    fn keep_ends(&mut self, current: &Self) {
        for ended in &current.recent {
            let OccurrenceOutcome::Sent(job, Some(_)) = ended.outcome else { continue };
            if let Some(own) = self
                .recent
                .iter_mut()
                .find(|occurrence| occurrence.outcome == OccurrenceOutcome::Sent(job, None))
            {
                own.outcome = ended.outcome;
            }
        }
    }

    fn due(&self, now: Timestamp) -> Due {
        let mut row = Self { next_at: None, ..self.clone() };
        let (Some(first), Ok(recurrence)) = (self.next_at, self.spec.recurrence()) else {
            return Due { row, latest: None, missed: None };
        };
        if self.spec.every_occurrence && now.since(first) <= SCHEDULE_LATE_MAX.duration() {
            // If the next one is due too, a later batch fires it.
            row.next_at = self.next_after(&recurrence, Some(first), first.as_millis());
            return Due { row, latest: Some(first), missed: None };
        }
        let latest =
            recurrence.latest_in(first.as_millis(), now.as_millis()).map_or(first, Timestamp::from_millis);
        row.next_at = self.next_after(&recurrence, Some(latest), now.as_millis());
        // One job stands for all the missed occurrences of a schedule that catches up.
        let missed = if self.spec.catch_up { None } else { self.missed_before(&recurrence, first, latest) };
        Due { row, latest: Some(latest), missed }
    }
}

impl Core {
    pub(crate) fn fire_schedules(&mut self, stamp: &Stamp) -> RuleResult<()> {
        let ids = self.jobs.schedules_due.iter().take_while(|(at, _)| *at <= stamp.now).take(FIRED_PER_BATCH);
        let mut due = Vec::new();
        let mut counted = 0;
        for row in ids.filter_map(|(_, id)| self.jobs.schedules.get(id)) {
            let own = row.due(stamp.now);
            counted += own.missed.map_or(0, |missed| missed.count);
            due.push(own);
            if counted >= MISSED_COUNTED_MAX as u64 {
                break;
            }
        }
        let fired = self.maintain(stamp, |transaction| transaction.each(due, Transaction::fire))?;
        for (mut row, skipped) in fired {
            // The new job can have ended the previous one, to take its key.
            if let Some(current) = self.jobs.schedules.get(&row.id()) {
                row.keep_ends(current);
            }
            if self.jobs.skips.len() < SCHEDULES_MAX {
                self.jobs
                    .skips
                    .extend(skipped.map(|occurrence| (row.queue.clone(), row.spec.key.clone(), occurrence)));
            }
            if planted!(ScheduleProgressLost) {
                self.jobs.set_schedule(row.id(), Some(Arc::new(row)));
            } else {
                self.write_schedule(row.id(), Some(Arc::new(row)));
            }
        }
        Ok(())
    }

    /// Sets or clears the final state of a job among its schedule's recent occurrences.
    pub(crate) fn note_scheduled_end(&mut self, queue: QueueNumber, job: &JobRow, state: Option<JobState>) {
        let id = ScheduleRow::id_of(&self.name_of(queue), job.schedule.as_deref().unwrap_or_default());
        let Some(mut row) = self.jobs.schedules.get(&id).cloned() else { return };
        let is_it = |occurrence: &&mut Occurrence| matches!(occurrence.outcome, OccurrenceOutcome::Sent(sent, _) if sent == job.id);
        if let Some(occurrence) = Arc::make_mut(&mut row).recent.iter_mut().find(is_it) {
            occurrence.outcome = OccurrenceOutcome::Sent(job.id, state);
            self.write_schedule(id, Some(row));
        }
    }

    /// Returns the occurrences that were skipped since the last call, with the queue and key of their schedule.
    pub fn take_skipped_occurrences(&mut self) -> Vec<(Box<str>, Box<str>, Skipped)> {
        std::mem::take(&mut self.jobs.skips)
    }
}

impl Transaction<'_> {
    /// Sends the job of the latest occurrence. Returns the advanced schedule and the occurrences that it skipped.
    fn fire(&mut self, Due { mut row, latest, missed }: Due) -> RuleResult<(ScheduleRow, Option<Skipped>)> {
        let (Some(latest), Ok(queue)) = (latest, self.core.job_queue(&row.queue)) else {
            return Ok((row, None));
        };
        let reason = if row.spec.catch_up || self.now.since(latest) <= SCHEDULE_LATE_MAX.duration() {
            let (mut job, payload) = self.draft(queue, &row.spec.job);
            job.edit().schedule = Some(row.spec.key.clone());
            match self.admit_or_debounce(&job, &payload, &row.spec.job)?.map(|refusal| refusal.reason) {
                Some(RefusalReason::DuplicateKey) => Some(SkipReason::DuplicateKey),
                Some(RefusalReason::Throttled) => Some(SkipReason::Throttled),
                Some(_) => Some(SkipReason::Policy),
                None => {
                    row.last_at = Some(latest);
                    row.last_job = Some(job.row.id);
                    None
                }
            }
        } else {
            Some(SkipReason::Missed)
        };
        if let Some(missed) = missed.filter(|_| reason != Some(SkipReason::Missed)) {
            row.remember(missed.last_at, OccurrenceOutcome::Skipped(SkipReason::Missed));
        }
        let sent = OccurrenceOutcome::Sent(row.last_job.unwrap_or_default(), None);
        row.remember(latest, reason.map_or(sent, OccurrenceOutcome::Skipped));
        let skipped = Skipped::sum(missed, reason.map(|_| Skipped { count: 1, last_at: latest, reason }));
        row.skipped = Skipped::sum(row.skipped, skipped);
        Ok((row, skipped))
    }
}
