//! Failed steps. A stored failure is replayed until it is superseded, and the step's next try then takes its place.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{NewStep, Place, StepAction, StepKind, StepRow, StepState, StepStored, StepView};
use crate::apply::RuleResult;
use crate::evidence::error_summary;
use crate::job::limits::RETRY_LIMIT_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobAction, JobRow, JobTarget, Span};
use crate::outcome::Rejection;
use crate::planted;

/// What follows a failed try of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AfterFailure {
    /// The step has no retries left. As [`Self::Final`], or as [`Self::Retry`] if a circuit breaker refunds the try.
    Exhausted(Option<Span>),
    /// It is replayed until a manual retry renews it or discards the job's steps.
    Final,
    /// It is replayed until the handler passes it on.
    Replay,
    /// It is superseded after this delay. Default: the job's retry delay and backoff.
    Retry(Option<Span>),
}

impl JobRow {
    /// Raises its retry limit, and remembers the original one.
    pub(in crate::job) fn add_retries(&mut self, count: u32) {
        let added = count.min(RETRY_LIMIT_MAX.saturating_sub(self.settings.retry_limit));
        self.settings.retry_limit += added;
        self.retries_added += added;
    }
}

impl StepRow {
    fn renews_retries(&self) -> bool {
        self.failed_attempt && !self.is_failure()
    }
}

impl Job {
    /// Returns its retry limit if the step has renewed it. A repeated write needs it too, as the first response was lost.
    pub(super) fn limit_renewed_by(&self, step: &StepRow) -> Option<u32> {
        (step.renews_retries() || self.row.workflow().is_some()).then_some(self.row.settings.retry_limit)
    }

    /// Restores its original number of retries, and restarts their backoff.
    pub(super) fn renew_retries(&mut self) {
        let used = self.retry_count();
        let row = self.edit();
        row.add_retries(used.saturating_sub(row.retries_added));
        row.backoff_from = used;
    }
}

impl Transaction<'_> {
    pub(super) fn mark_failed(&self, job: &Job, run: &mut StepRow, tries: u32, then: AfterFailure) {
        run.state = StepState::Failed;
        run.tries = tries;
        run.is_final = matches!(then, AfterFailure::Exhausted(_) | AfterFailure::Final);
        let AfterFailure::Retry(delay) = then else { return };
        let delay = self.delay_of_try(job, run, delay);
        if delay.is_zero() {
            run.superseded = true;
        } else {
            run.state = StepState::Pending;
            run.deadline = Some(self.core.jump.end(self.now, delay));
        }
    }

    fn delay_of_try(&self, job: &Job, run: &StepRow, given: Option<Span>) -> Duration {
        let retries = run.tries.saturating_sub(run.tries_refunded).saturating_sub(1);
        given.map_or_else(|| self.retry_delay(job, retries), Span::duration)
    }

    /// Reports a failure of a step with its own retries to the breakers, which may refund it. The caller saves the job.
    pub(super) fn count_try(&mut self, job: &mut Job, run: &mut StepRow, new: &NewStep) {
        let StepAction::Fail { then: AfterFailure::Exhausted(delay) | AfterFailure::Retry(delay), .. } =
            new.action
        else {
            return;
        };
        // A worker shows the error of a step without retries as an undelayed retry with `replay`, which a real retry
        // omits. That error counts only if it then fails the job.
        let is_only_shown = run.superseded && delay.is_some() && new.replay.is_some();
        if is_only_shown || !job.can_suspend() {
            return;
        }
        job.outage = new.outage;
        self.note_failed_step(job, run);
        let Some(least) = self.count_failed_try(job, new.result.as_deref()) else { return };
        let delay = self.delay_of_try(job, run, delay).max(least.duration());
        run.tries_refunded = run.tries_refunded.saturating_add(1);
        run.state = StepState::Pending;
        run.deadline = Some(self.core.jump.end(self.now, delay));
        run.superseded = false;
        if std::mem::take(&mut run.is_final) {
            // The handler will not receive this error after all.
            run.order = None;
            run.set_replay(None);
        }
    }

    pub(super) fn store_next_try(
        &mut self,
        job: &Job,
        failure: &StepRow,
        mut step: StepView,
    ) -> RuleResult<StepStored> {
        let row = step.edit();
        row.tries = row.tries.max(failure.tries.saturating_add(1));
        row.failed_attempt = failure.failed_attempt;
        let mut next = job.clone();
        next.note_new_step();
        if !row.is_failure() {
            self.count_success(job);
            next.edit().failed_round = None;
            next.edit().outage_since = None;
        }
        if row.renews_retries() && !planted!(RetriesNotRenewed) {
            next.renew_retries();
        }
        self.rewrite(&mut next, failure, &step);
        self.discard_earlier_tries(&mut next, &step.row)?;
        self.replace(job, &next)?;
        let retry_limit = next.limit_renewed_by(&step.row);
        Ok(StepStored::Stored(StepView { result: None, long_replay: None, ..step }, retry_limit))
    }

    /// Lets a job's next run repeat the steps whose outcomes ended this one. With the same error, timeout or invalid
    /// signal, every retry would fail. Returns the job as it is saved.
    pub(in crate::job) fn supersede_steps(
        &mut self,
        job: &Job,
        action: JobAction,
        target: &JobTarget,
    ) -> RuleResult<Job> {
        let single = target.failed_step.map(|number| ("failed_step", number));
        let listed = target.failed_steps.iter().map(|number| ("failed_steps", *number));
        let mut next = job.clone();
        let names = self.each(single.into_iter().chain(listed), |transaction, (field, number)| {
            let can_fail = |row: &StepRow| {
                row.is_failure() || matches!(row.kind, StepKind::Call | StepKind::Wait) && !row.is_pending()
            };
            let stored = transaction.step_of(job, number)?;
            if transaction.has_met_damage(job) {
                return Ok(None);
            }
            let Some(old) = stored.filter(|step| can_fail(&step.row)) else {
                let limit = "the number of a wait or a call that has ended, or a run that has failed";
                return Err(Rejection::out_of_range(field, number, limit).into());
            };
            if action == JobAction::Fail && old.row.is_failure() {
                transaction.note_failed_step(job, &old.row);
            }
            let mut step = old.clone();
            let row = step.edit();
            row.superseded = !row.is_pending() && (!row.is_final || planted!(FinalFailureSuperseded));
            row.failed_attempt |= row.is_failure() && action != JobAction::Release;
            transaction.rewrite(&mut next, &old.row, &step);
            Ok(Some(old.row.name.clone()))
        })?;
        next.failed_step = names.into_iter().flatten().next();
        self.replace(job, &next).map(|()| next)
    }

    /// Returns the summary of the error of the step for whose next try a job is suspended.
    pub(crate) fn error_of_awaited_step(&mut self, job: &Job) -> RuleResult<Option<Box<str>>> {
        let Some(awaited) = job.row.suspension(&job.delivery).filter(|awaited| awaited.kind == StepKind::Run)
        else {
            return Ok(None);
        };
        let place = Place::own(job);
        let is_awaited = |step: &StepView| {
            step.row.is(StepKind::Run, &awaited.name) && step.row.deadline == awaited.deadline
        };
        let Some(step) = self.steps_at(&place, 0..job.journal_length())?.into_iter().find(is_awaited) else {
            return Ok(None);
        };
        let error = self.text(&place.result(step.number), step.row.result_bytes.into())?;
        Ok(error.map(|error| error_summary(&error).into()))
    }

    /// Returns the distinct names of a job's steps whose failures are replayed until the handler passes them on.
    pub(crate) fn caught_failures(&mut self, job: &Job) -> RuleResult<BTreeSet<Box<str>>> {
        if !job.row.has_binding_failure() {
            return Ok(BTreeSet::new());
        }
        let is_caught = |row: &StepRow| {
            row.kind == StepKind::Run && row.state == StepState::Failed && !row.superseded && !row.is_final
        };
        let steps = self.steps_at(&Place::own(job), 0..job.journal_length())?;
        Ok(steps.iter().filter(|step| is_caught(&step.row)).map(|step| step.row.name.clone()).collect())
    }
}
