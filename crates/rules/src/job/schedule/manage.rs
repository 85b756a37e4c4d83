//! Sets, pauses, deletes and lists schedules.
//!
//! Invariant: replacing a schedule, or deleting it and setting it again, does not repeat an occurrence, or send one
//! for which it was paused.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use millpond_recurrence::Recurrence;

use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::limits::{
    NAME_BYTES_MAX, SCHEDULE_DATA_BYTES_MAX, SCHEDULE_LATE_MAX, SCHEDULES_MAX, SPAN_MAX,
};
use crate::job::request::check::{check_annotations, check_bytes, check_span, check_text};
use crate::job::transaction::Transaction;
use crate::job::{JobKey, JobOutcome, JobValue, NewSchedule, ScheduleRow, Span};
use crate::outcome::Rejection;
use crate::queue::create::check_range;
use crate::stamp::Stamp;
use crate::state::{Core, Totals};
use crate::time::Timestamp;

/// The most outdated `unscheduled` entries that are deleted along with writing one.
const PRUNED_MAX: usize = 16;

// The entries of two minutes cover the longest look-back.
const _: () = assert!(SCHEDULE_LATE_MAX.0 <= 60_000);

impl NewSchedule {
    pub(super) fn recurrence(&self) -> Result<Recurrence, Rejection> {
        Recurrence::parse(&self.expression, &self.time_zone).map_err(|invalid| {
            let value = if invalid.field == "time_zone" { &self.time_zone } else { &self.expression };
            Rejection::out_of_range(invalid.field, value, invalid.expected)
        })
    }
}

impl Core {
    pub(crate) fn put_schedule(
        &mut self,
        name: &str,
        spec: &NewSchedule,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        if self.space_exhausted {
            return Err(Rejection::StorageFull.into());
        }
        self.check_schedule(name, spec)?;
        let recurrence = spec.recurrence()?;
        let id = ScheduleRow::id_of(name, &spec.key);
        let now = stamp.now;
        let queue = self.job_queue(name)?.queue;
        let old = self.jobs.schedules.get(&id).cloned();
        let old = old.as_deref();
        check_range("schedules", self.jobs.schedules.len() + usize::from(old.is_none()), 0, SCHEDULES_MAX)?;
        let mut row = ScheduleRow {
            queue: name.into(),
            spec: spec.clone(),
            created_at: old.map_or(now, |old| old.created_at),
            updated_at: now,
            last_at: old.and_then(|old| old.last_at),
            next_at: None,
            last_job: old.and_then(|old| old.last_job),
            skipped: old.and_then(|old| old.skipped),
            paused_at: old.and_then(|old| old.paused_at),
            resumed_at: old.and_then(|old| old.resumed_at),
            recent: old.map(|old| old.recent.clone()).unwrap_or_default(),
        };
        let bytes = row.size_bytes().saturating_sub(old.map_or(0, ScheduleRow::size_bytes));
        self.check_room(self.totals, Totals { messages: 0, bytes })?;
        let handled = match row.handled_at() {
            None => self.transact(stamp, |transaction| transaction.recall_occurrence(queue, &spec.key))?,
            handled => handled,
        };
        // An application that sets its schedules at startup must not lose an occurrence that is due.
        let same = old
            .filter(|old| (&old.spec.expression, &old.spec.time_zone) == (&spec.expression, &spec.time_zone));
        let pending = same.and_then(|old| old.next_at).map_or(i64::MAX, |next| next.as_millis() - 1);
        let resumed = row.resumed_at.unwrap_or_default().as_millis();
        let after = pending.min(resumed.max(now.as_millis() - spec.look_back.0.cast_signed()));
        row.next_at = row.next_after(&recurrence, handled, after);
        if row.next_at.is_none() && same.is_none() {
            return Err(Rejection::out_of_range(
                "expression",
                &spec.expression,
                "one with a future occurrence",
            )
            .into());
        }
        Ok(self.store_schedule(row))
    }

    pub(crate) fn pause_schedule(
        &mut self,
        name: &str,
        key: &str,
        paused: bool,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        self.job_queue(name)?;
        let missing =
            || Rejection::out_of_range("key", format!("{key:?}"), format!("the key of a schedule of {name}"));
        let mut row =
            ScheduleRow::clone(self.jobs.schedules.get(&ScheduleRow::id_of(name, key)).ok_or_else(missing)?);
        if paused {
            row.paused_at.get_or_insert(stamp.now);
        } else if row.paused_at.take().is_some() {
            row.resumed_at = Some(stamp.now);
            row.next_at = row.next_after(&row.spec.recurrence()?, row.handled_at(), stamp.now.as_millis());
        }
        Ok(self.store_schedule(row))
    }

    fn store_schedule(&mut self, row: ScheduleRow) -> JobOutcome {
        let row = Arc::new(ScheduleRow { next_at: row.next_at.filter(|_| row.paused_at.is_none()), ..row });
        self.write_schedule(row.id(), Some(Arc::clone(&row)));
        JobOutcome::Schedules(vec![row])
    }

    /// Resumes the schedules from an earlier time. They would otherwise be silent until the old time came round again.
    pub(crate) fn rewind_schedules(&mut self, now: Timestamp) {
        let rows: Vec<_> = self.jobs.schedules.values().cloned().collect();
        for old in
            rows.iter().filter(|old| old.paused_at.is_some() || old.next_at.is_some_and(|next| next > now))
        {
            let Ok(recurrence) = old.spec.recurrence() else { continue };
            let mut row =
                ScheduleRow { last_at: old.last_at.filter(|last| *last <= now), ..ScheduleRow::clone(old) };
            row.next_at = row.next_after(&recurrence, row.last_at, now.as_millis());
            row.resumed_at = row.resumed_at.min(Some(now));
            if let Some(skipped) = &mut row.skipped {
                skipped.last_at = skipped.last_at.min(now);
            }
            self.store_schedule(row);
        }
    }

    fn check_schedule(&self, name: &str, spec: &NewSchedule) -> Result<(), Rejection> {
        spec.job.refuse_debounce_in("a schedule")?;
        self.check_new_job(self.job_queue(name)?, &spec.job)?;
        check_text("key", Some(&*spec.key).filter(|key| !key.is_empty()), NAME_BYTES_MAX)?;
        check_bytes("job.data", spec.job.data.as_deref(), SCHEDULE_DATA_BYTES_MAX)?;
        check_span("min_interval", Some(spec.min_interval), Span::ZERO, SPAN_MAX)?;
        check_span("look_back", Some(spec.look_back), Span::ZERO, SCHEDULE_LATE_MAX)?;
        if let Some(id) = spec.job.id {
            return Err(Rejection::out_of_range("job.id", id, "none: each occurrence gets a new ID"));
        }
        if !spec.job.trace_context.is_empty() {
            return Err(Rejection::out_of_range(
                "job.trace_context",
                "set",
                "none: each occurrence starts a trace",
            ));
        }
        check_annotations(&spec.annotations)
    }

    pub(crate) fn delete_schedule(&mut self, name: &str, key: &str, stamp: &Stamp) -> RuleResult<JobOutcome> {
        self.job_queue(name)?;
        self.transact(stamp, |transaction| transaction.unschedule(name, key))?;
        Ok(JobOutcome::Done)
    }

    pub(crate) fn list_schedules(
        &self,
        queue: Option<&str>,
        after: Option<&str>,
        limit: usize,
    ) -> JobOutcome {
        let first = ScheduleRow::id_of(queue.unwrap_or_default(), "");
        let from = after.filter(|after| *after >= &*first).map_or(Included(&*first), Excluded);
        let rows = self.jobs.schedules.range::<str, _>((from, Unbounded)).map(|(_, row)| row);
        let rows = rows.take_while(|row| queue.is_none_or(|queue| *row.queue == *queue));
        JobOutcome::Schedules(
            rows.filter(|row| self.reach.contains(&row.queue)).take(limit).cloned().collect(),
        )
    }
}

/// Returns the earliest occurrence that a new schedule can send.
fn look_back_limit(now: Timestamp) -> Timestamp {
    Timestamp::from_millis(now.as_millis() - SCHEDULE_LATE_MAX.0.cast_signed())
}

impl Transaction<'_> {
    /// Deletes a schedule, if it exists.
    pub(crate) fn unschedule(&mut self, name: &str, key: &str) -> RuleResult<()> {
        let id = ScheduleRow::id_of(name, key);
        let Ok(queue) = self.core.job_queue(name) else { return Ok(()) };
        let Some(row) = self.core.jobs.schedules.get(&id) else { return Ok(()) };
        let paused_until = if row.paused_at.is_some() { Some(self.now) } else { row.resumed_at };
        if let Some(at) = row.handled_at().max(paused_until).filter(|at| *at >= look_back_limit(self.now)) {
            self.remember_occurrence(queue.queue, key, at)?;
        }
        self.writes.unscheduled.push(id);
        Ok(())
    }

    /// Stores the last occurrence of a schedule that is being deleted.
    fn remember_occurrence(&mut self, queue: QueueNumber, key: &str, at: Timestamp) -> RuleResult<()> {
        let first = JobKey::new(queue, "unscheduled", "");
        let recent = JobKey::unscheduled_from(queue, look_back_limit(self.now));
        for (outdated, _) in self.scan(Included(&first), &recent, PRUNED_MAX)? {
            self.put(outdated, None);
        }
        self.put(JobKey::unscheduled(queue, at, key), Some(JobValue::Count(at.as_millis().unsigned_abs())));
        Ok(())
    }

    /// Returns the last occurrence of a deleted schedule, if a look-back can reach it.
    fn recall_occurrence(&mut self, queue: QueueNumber, key: &str) -> RuleResult<Option<Timestamp>> {
        let limit = look_back_limit(self.now);
        let found = self.each([limit, self.now], |transaction, at| {
            transaction.count(&JobKey::unscheduled(queue, at, key))
        })?;
        let stored = found.into_iter().filter(|millis| *millis > 0);
        Ok(stored.map(|millis| Timestamp::from_millis(millis.cast_signed())).filter(|at| *at >= limit).max())
    }
}
