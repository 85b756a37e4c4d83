//! Schedules. Sending a job and advancing its schedule are one commit, so each occurrence sends at most one job.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use millpond_recurrence::Recurrence;

use super::Unfinished;
use super::check::{check_annotations, check_bytes, check_span, check_text};
use super::transaction::{Step, Transaction};
use crate::apply::create_queue::check_range;
use crate::job::limits::{
    NAME_BYTES_MAX, SCHEDULE_DATA_BYTES_MAX, SCHEDULE_LATE_MAX, SCHEDULES_MAX, SPAN_MAX,
};
use crate::job::{JobOutcome, NewSchedule, ScheduleRow, Span};
use crate::outcome::Rejection;
use crate::planted;
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// The most schedules fired in one batch. Evaluating one can take a few milliseconds.
const FIRED_PER_BATCH: usize = 16;

impl NewSchedule {
    fn recurrence(&self) -> Result<Recurrence, Rejection> {
        Recurrence::parse(&self.expression, &self.time_zone).map_err(|invalid| {
            let value = if invalid.field == "time_zone" { &self.time_zone } else { &self.expression };
            Rejection::out_of_range(invalid.field, value, invalid.expected)
        })
    }
}

impl ScheduleRow {
    /// Sets the next occurrence: after `after`, and outside the window of the last one.
    fn advance(&mut self, recurrence: &Recurrence, after: i64) {
        let window = self.spec.min_interval.duration();
        let window_end =
            |last: Timestamp| last.as_millis().max(last.floor(window).plus(window).as_millis() - 1);
        self.next_at = recurrence
            .next_after(self.last_at.map_or(after, window_end).max(after))
            .map(Timestamp::from_millis);
    }
}

impl Core {
    pub(super) fn put_schedule(&mut self, name: &str, spec: &NewSchedule, stamp: &Stamp) -> Step<JobOutcome> {
        self.check_schedule(name, spec)?;
        let (recurrence, id, now) = (spec.recurrence()?, ScheduleRow::id_of(name, &spec.key), stamp.now);
        let old = self.jobs.schedules.get(&id);
        check_range("schedules", self.jobs.schedules.len() + usize::from(old.is_none()), 0, SCHEDULES_MAX)?;
        let mut row = ScheduleRow {
            queue: name.into(),
            spec: spec.clone(),
            created_at: old.map_or(now, |old| old.created_at),
            updated_at: now,
            last_at: old.and_then(|old| old.last_at),
            next_at: None,
            last_job: old.and_then(|old| old.last_job),
        };
        // An application that sets its schedules at startup must not lose an occurrence that is due.
        let same = old
            .filter(|old| (&old.spec.expression, &old.spec.time_zone) == (&spec.expression, &spec.time_zone));
        let pending = same.and_then(|old| old.next_at).map_or(i64::MAX, |next| next.as_millis() - 1);
        row.advance(&recurrence, pending.min(now.as_millis() - spec.look_back.0.cast_signed()));
        if row.next_at.is_none() && same.is_none() {
            return Err(Rejection::out_of_range(
                "expression",
                &spec.expression,
                "one with a future occurrence",
            )
            .into());
        }
        let row = Arc::new(row);
        self.write_schedule(id, Some(Arc::clone(&row)));
        Ok(JobOutcome::Schedules(vec![row]))
    }

    /// Resumes the schedules from an earlier time. They would otherwise be silent until the old time came round again.
    pub(crate) fn rewind_schedules(&mut self, now: Timestamp) {
        let rows: Vec<_> = self.jobs.schedules.values().cloned().collect();
        for old in rows.iter().filter(|old| old.next_at.is_some_and(|next| next > now)) {
            let Ok(recurrence) = old.spec.recurrence() else { continue };
            let mut row =
                ScheduleRow { last_at: old.last_at.filter(|last| *last <= now), ..ScheduleRow::clone(old) };
            row.advance(&recurrence, now.as_millis());
            self.write_schedule(row.id(), Some(Arc::new(row)));
        }
    }

    fn check_schedule(&self, name: &str, spec: &NewSchedule) -> Result<(), Rejection> {
        self.check_new_job(self.job_queue(name)?, &spec.job)?;
        check_text("key", Some(&*spec.key).filter(|key| !key.is_empty()), NAME_BYTES_MAX)?;
        check_bytes("job.data", spec.job.data.as_deref(), SCHEDULE_DATA_BYTES_MAX)?;
        check_span("min_interval", Some(spec.min_interval), Span::ZERO, SPAN_MAX)?;
        check_span("look_back", Some(spec.look_back), Span::ZERO, SCHEDULE_LATE_MAX)?;
        if let Some(id) = spec.job.id {
            return Err(Rejection::out_of_range("job.id", id, "none: each occurrence gets a new ID"));
        }
        check_annotations(&spec.annotations)
    }

    pub(super) fn delete_schedule(&mut self, name: &str, key: &str) -> Step<JobOutcome> {
        self.job_queue(name)?;
        let id = ScheduleRow::id_of(name, key);
        if self.jobs.schedules.contains_key(&id) {
            self.write_schedule(id, None);
        }
        Ok(JobOutcome::Done)
    }

    pub(super) fn list_schedules(
        &self,
        queue: Option<&str>,
        after: Option<&str>,
        limit: usize,
    ) -> JobOutcome {
        let first = ScheduleRow::id_of(queue.unwrap_or_default(), "");
        let from = after.filter(|after| *after >= &*first).map_or(Included(&*first), Excluded);
        let rows = self.jobs.schedules.range::<str, _>((from, Unbounded)).map(|(_, row)| row);
        let rows = rows.take_while(|row| queue.is_none_or(|queue| *row.queue == *queue));
        JobOutcome::Schedules(rows.take(limit).cloned().collect())
    }

    pub(super) fn fire_schedules(&mut self, stamp: &Stamp) -> Result<(), Unfinished> {
        let due = self.jobs.schedules_due.iter().take_while(|(at, _)| *at <= stamp.now).take(FIRED_PER_BATCH);
        let due: Vec<_> = due.filter_map(|(_, id)| self.jobs.schedules.get(id).cloned()).collect();
        for row in self.maintain(stamp, |own| own.each(due, |own, row| own.fire(&row)))? {
            if planted!(ScheduleProgressLost) {
                self.jobs.set_schedule(row.id(), Some(Arc::new(row)));
            } else {
                self.write_schedule(row.id(), Some(Arc::new(row)));
            }
        }
        Ok(())
    }
}

impl Transaction<'_> {
    /// Sends one job for the latest due occurrence, and returns the advanced schedule. An occurrence whose job the
    /// queue's policy refuses is skipped.
    fn fire(&mut self, due: &ScheduleRow) -> Step<ScheduleRow> {
        let mut row = ScheduleRow { next_at: None, ..due.clone() };
        let (Some(first), Ok(recurrence), Ok(queue)) =
            (due.next_at, due.spec.recurrence(), self.core.job_queue(&due.queue))
        else {
            return Ok(row);
        };
        let latest = recurrence
            .latest_in(first.as_millis(), self.now.as_millis())
            .map_or(first, Timestamp::from_millis);
        if due.spec.catch_up || self.now.since(latest) <= SCHEDULE_LATE_MAX.duration() {
            let (job, payload) = self.draft(queue, &due.spec.job);
            if self.admit_or_debounce(&job, &payload, &due.spec.job)?.is_none() {
                row.last_job = Some(job.row.id);
            }
        }
        row.last_at = Some(latest);
        row.advance(&recurrence, self.now.as_millis());
        Ok(row)
    }
}
