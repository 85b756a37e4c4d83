//! Departures: runs that do not repeat the job's stored steps, as in a rolling deploy that changes one.
//!
//! Invariant: a departure uses no attempt and frees no key until [`DEPARTURE_GRACE`] after the first of consecutive ones. The
//! next one then fails the job for good.

use crate::apply::RuleResult;
use crate::evidence::error_summary;
use crate::job::limits::{DEPARTURE_DELAY_MAX, DEPARTURE_DELAY_MIN, DEPARTURE_GRACE};
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobAction, JobRow};
use crate::planted;
use crate::time::Timestamp;

impl JobRow {
    /// Returns the time of the first of its consecutive departures.
    #[must_use]
    pub fn departed_at(&self) -> Option<Timestamp> {
        self.journal.as_ref()?.departed_at
    }
}

impl Job {
    /// Gives its next departure a full grace period.
    pub(in crate::job) fn end_departure(&mut self) {
        if self.row.departed_at().is_some() && !planted!(DepartureOutlastsProgress) {
            self.journal_mut().departed_at = None;
        }
    }
}

impl Transaction<'_> {
    /// Releases or fails an active job whose run has departed. Returns whether it could.
    pub(in crate::job) fn depart(&mut self, job: &Job, error: Option<&str>) -> RuleResult<bool> {
        let first = job.row.departed_at().filter(|_| !planted!(DepartureNeverFails)).unwrap_or(self.now);
        let lasted = self.now.since(first);
        let mut departed = job.clone();
        departed.journal_mut().departed_at = Some(first);
        if lasted >= DEPARTURE_GRACE {
            return self.transition_by_holder(&departed, JobAction::FailTerminal, error);
        }
        if !self.transition_by_holder(&departed, JobAction::Release, None)? {
            return Ok(false);
        }
        // A release cancels a job that was stopped, or that a newer one replaces.
        let released = self.load(&job.queue, job.reference())?;
        let Some(released) = released.filter(|released| released.state().is_queued()) else {
            return Ok(true);
        };
        let delay = lasted.clamp(DEPARTURE_DELAY_MIN, DEPARTURE_DELAY_MAX).min(DEPARTURE_GRACE - lasted);
        let mut next = released.clone();
        self.set_output(&mut next, error);
        // The job has just held its key, so there is no conflict. Only a retry holds a FIFO key.
        next.await_resumption();
        next.edit().retrying |= job.is_fifo();
        if planted!(DepartureFreesKey) {
            next.end_resumption();
        }
        self.start(&mut next, self.core.jump.end(self.now, delay));
        self.writes.refunded.push(job.row.id);
        self.replace(&released, &next).map(|()| true)
    }

    /// Returns the summary of the error with which a job has departed.
    pub(crate) fn error_of_departure(&mut self, job: &Job) -> RuleResult<Option<Box<str>>> {
        let error = self.text(&job.entry("output"), job.row.output_bytes)?;
        Ok(error.map(|error| error_summary(&error).into()))
    }
}
