//! Stores the steps of active jobs. The first write of a step stands unless it is superseded, and only
//! the current lease can make it.

use std::sync::Arc;

use super::index::Wanted;
use super::{AfterFailure, Place, StepKind, StepRow, StepState, StepView, Workflow};
use crate::apply::{RuleResult, Stop};
use crate::id::LeaseGeneration;
use crate::job::limits::{NAME_BYTES_MAX, PAGE_BYTES, SPAN_MAX, STEPS_LOADED_BYTES_MAX};
use crate::job::request::check::{check_count, check_span, check_text};
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobOutcome, JobQueueRow, JobTarget, Span};
use crate::outcome::Rejection;
use crate::planted;
use crate::time::Timestamp;

/// What a [`NewStep`] does. Those with a number address a stored step, and never create one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StepAction {
    /// Gives a refused signal to a wait whose outcome the handler has not received.
    AcceptSignal {
        /// The wait's number.
        wait: u32,
        /// The signal's number.
        signal: u32,
    },
    /// Ends a sleep or a wait whose outcome the handler has not received.
    Cancel(u32),
    /// Stores a failed try of a run.
    Fail {
        /// The number of this try, from 1.
        tries: u32,
        /// What follows.
        then: AfterFailure,
    },
    /// Stores `replay` as the job's parsed input.
    Input,
    /// Reads a step.
    Read(u32),
    /// Records the `order` in which the handler received an ended sleep, wait or call, or a final failure.
    Receive(u32),
    /// Takes a signal back from a wait whose outcome the handler has not received, and marks it as refused.
    RefuseSignal {
        /// The wait's number.
        wait: u32,
        /// The signal's number.
        signal: u32,
    },
    /// Stores a run that succeeded, or starts a sleep or a wait.
    #[default]
    Store,
}

/// A step of [`crate::JobCommand::StoreSteps`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewStep {
    /// The job.
    pub id: JobId,
    /// Its lease.
    pub generation: LeaseGeneration,
    /// Any kind but a signal.
    pub kind: StepKind,
    /// The step's name.
    pub name: Box<str>,
    /// Which use of that kind and name it is, from 1.
    pub occurrence: u32,
    /// What a run returned or threw, as JSON.
    pub result: Option<Arc<str>>,
    /// How long a run took, the length of a sleep, or the timeout of a wait.
    pub duration: Option<Span>,
    /// What to do.
    pub action: StepAction,
    /// The position at which the handler received the outcome, or 0 if it has not.
    pub order: Option<u32>,
    /// See [`StepRow::started_after`]. Default: the outcome before its own.
    pub started_after: Option<u32>,
    /// JSON that only workers interpret.
    pub replay: Option<Arc<str>>,
    /// See [`JobTarget::outage`].
    pub outage: Option<bool>,
    /// The workflow that writes it, which the job keeps if this is its first step. Default: a task.
    pub workflow: Option<Workflow>,
}

/// The outcome for one [`NewStep`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StepStored {
    /// Nothing was written. A step that has renewed the job's retries comes with the job's retry limit.
    Found(StepView, Option<u32>),
    /// The job already has an input.
    InputFound,
    /// The input is new.
    InputStored,
    /// It can never be stored, for this reason.
    Refused(String),
    /// The job is not active under that lease.
    Stale,
    /// As [`Self::Found`], but it was written. The view of a run omits its texts.
    Stored(StepView, Option<u32>),
}

impl NewStep {
    pub(super) fn refused(&self, reason: &str) -> StepStored {
        StepStored::Refused(format!("step {:?} cannot be stored: {reason}", self.name))
    }

    /// Returns whether it is a later try of a stored run, or repeats a cancelled sleep or wait.
    fn replaces(&self, stored: &StepRow) -> bool {
        let is_repeat = matches!(self.action, StepAction::Fail { tries, .. } if tries <= stored.tries);
        stored.state == StepState::Cancelled
            || stored.is_failure() && (stored.superseded || planted!(CaughtFailureReplaced)) && !is_repeat
    }

    fn check(&self) -> Result<(), Rejection> {
        self.workflow.iter().try_for_each(Workflow::check)?;
        match self.action {
            StepAction::Fail { .. } if self.kind != StepKind::Run => {
                return Err(Rejection::out_of_range("error", "set", "none, unless the kind is run"));
            }
            StepAction::Fail {
                then: AfterFailure::Exhausted(delay) | AfterFailure::Retry(delay), ..
            } => {
                check_span("retry_delay", delay, Span::ZERO, SPAN_MAX)?;
            }
            StepAction::Fail { .. } | StepAction::Store => {}
            StepAction::Input if self.replay.is_none() => {
                return Err(Rejection::out_of_range("replay", "missing", "the parsed input"));
            }
            _ => return Ok(()),
        }
        match self.kind {
            StepKind::Call => {
                Err(Rejection::out_of_range("kind", "call", "run, sleep or wait, unless number is set"))
            }
            StepKind::Signal => Err(Rejection::out_of_range("kind", "signal", "run, sleep or wait")),
            StepKind::Sleep | StepKind::Wait if self.result.is_some() => {
                Err(Rejection::out_of_range("result", "set", "none, unless the kind is run"))
            }
            StepKind::Sleep if self.duration.is_none() => {
                Err(Rejection::out_of_range("duration", "missing", "the length of the sleep"))
            }
            _ => check_span("duration", self.duration, Span::ZERO, SPAN_MAX),
        }
    }
}

/// Returns why a job cannot have a step. This fails that job alone, and not the others in the request.
pub(super) fn refusal(job: &Job, step: &StepRow, replaced: Option<&StepRow>) -> Option<String> {
    if let Err(Rejection::OutOfRange { limit, .. }) = check_text("name", Some(&step.name), NAME_BYTES_MAX) {
        return Some(format!("its name is limited to {limit}"));
    }
    let policy = job.queue.policy;
    if step.is_pending() && !job.can_suspend() {
        return Some(format!("under the policy {}, a newer job could replace one that waits", policy.word()));
    }
    job.row.journal.clone().unwrap_or_default().limit_passed_by(step, replaced)
}

impl Transaction<'_> {
    pub(in crate::job) fn store_steps(&mut self, name: &str, steps: &[NewStep]) -> RuleResult<JobOutcome> {
        let queue = self.core.job_queue(name)?;
        check_count("steps", steps.len())?;
        steps.iter().try_for_each(NewStep::check)?;
        let stored = self.each(steps.iter().enumerate(), |transaction, (index, new)| {
            let stored = transaction.store_step(queue, new);
            if transaction.charge.returned > PAGE_BYTES || transaction.charge.loaded > STEPS_LOADED_BYTES_MAX
            {
                let limit = format!(
                    "{index} of these, because one call can return {PAGE_BYTES} bytes of results and read \
                     {STEPS_LOADED_BYTES_MAX} bytes of steps"
                );
                return Err(transaction.reject_unread(Rejection::out_of_range("steps", steps.len(), limit)));
            }
            stored
        })?;
        Ok(JobOutcome::StepsStored(stored))
    }

    fn store_step(&mut self, queue: &Arc<JobQueueRow>, new: &NewStep) -> RuleResult<StepStored> {
        let generation = (!planted!(StaleStepStored)).then_some(new.generation);
        let Some(job) = self.target(queue, &JobTarget { id: new.id, generation, ..JobTarget::default() })?
        else {
            return Ok(StepStored::Stale);
        };
        if let Some(reason) = job.workflow_refusal(new.workflow.as_ref()) {
            return Ok(new.refused(&reason));
        }
        let stored = match new.action {
            StepAction::AcceptSignal { wait: number, .. }
            | StepAction::Cancel(number)
            | StepAction::Read(number)
            | StepAction::Receive(number)
            | StepAction::RefuseSignal { wait: number, .. } => self.address_step(&job, number, new),
            StepAction::Fail { .. } | StepAction::Store => self.store_by_name(&job, new),
            StepAction::Input => self.store_input(&job, new),
        };
        // The job is about to fail, which must not keep the steps of other jobs from being stored.
        if let Err(Stop::Rejected(Rejection::JobDamaged(_))) = stored {
            return Ok(StepStored::Stale);
        }
        let stored = stored?;
        // The quota does not apply: the step has had its effect, and only jobs that finish can free room.
        if self.core.space_exhausted && matches!(stored, StepStored::InputStored | StepStored::Stored(..)) {
            return Err(Rejection::StorageFull.into());
        }
        Ok(stored)
    }

    pub(super) fn found(&mut self, job: &Job, step: StepView) -> RuleResult<StepStored> {
        let retry_limit = job.limit_renewed_by(&step.row);
        Ok(StepStored::Found(self.with_result(job, step)?, retry_limit))
    }

    /// Returns whether a step of an active job had succeeded before its current run.
    pub(in crate::job) fn has_replayed(
        &mut self,
        job: &Job,
        name: &str,
        occurrence: u32,
    ) -> RuleResult<bool> {
        let steps =
            self.candidate_steps(job, name, &[Some(Wanted::Occurrence(StepKind::Run, occurrence))])?;
        Ok(steps.iter().map(|step| &step.row).any(|row| {
            row.is(StepKind::Run, name)
                && row.occurrence == occurrence
                && row.state == StepState::Completed
                && row.ended_at.is_some_and(|at| at <= job.delivery.leased_at)
        }))
    }

    fn store_by_name(&mut self, job: &Job, new: &NewStep) -> RuleResult<StepStored> {
        let early_signal = (new.kind == StepKind::Wait).then_some(Wanted::FirstPending(StepKind::Signal));
        let wanted = [Some(Wanted::Occurrence(new.kind, new.occurrence)), early_signal];
        let place = Place::own(job);
        let steps = self.candidate_steps(job, &new.name, &wanted)?;
        self.check_no_damage(job)?;
        let stored = steps
            .iter()
            .find(|step| step.row.is(new.kind, &new.name) && step.row.occurrence == new.occurrence);
        if let Some(found) = stored.filter(|step| !new.replaces(&step.row)) {
            if planted!(StepOverwritten) {
                self.put_step(&place, &StepView { result: new.result.clone(), ..found.clone() });
            }
            return self.found(job, found.clone());
        }
        let mut row = self.step_row(job, new, stored);
        let long_replay = row.set_replay(new.replay.as_ref());
        if let Some(reason) = refusal(job, &row, stored.map(|step| &*step.row)) {
            return Ok(new.refused(&reason));
        }
        let mut next = job.clone();
        next.join_workflow(new.workflow.as_ref());
        self.count_try(&mut next, &mut row, new);
        next.hold_retry_for_limits(&mut row, self.now);
        let long_replay = long_replay.filter(|_| row.long_replay_bytes > 0);
        let signal =
            steps.iter().find(|step| new.kind == StepKind::Wait && step.row.is_next_signal(&new.name));
        let signal = signal.filter(|_| !planted!(EarlySignalMissed)).cloned();
        if let Some(old) = stored.filter(|step| !step.row.is_discarded) {
            let step =
                StepView { number: old.number, row: row.into(), result: new.result.clone(), long_replay };
            return match new.kind {
                StepKind::Run => self.store_next_try(&next, &old.row, step),
                _ => self.reopen_wait(job, &old.row, step, signal),
            };
        }
        let signal = signal.map(|signal| self.with_result(job, signal)).transpose()?;
        if new.kind == StepKind::Run && new.action == StepAction::Store {
            self.count_step_success(job, &row);
        }
        self.extend_index(&mut next)?;
        next.note_new_step();
        let appended = self.add_step(&mut next, stored, row, new.result.clone(), long_replay);
        let mut step = StepView { result: None, long_replay: None, ..appended };
        if let Some(signal) = signal {
            self.deliver(&place, signal, &mut step);
        } else if step.row.deadline.is_some_and(|deadline| deadline <= self.now)
            && !job.keeps_pending(&step.row)
        {
            step.edit().time_out(self.now);
            self.put_step(&place, &step);
        }
        let retry_limit = next.limit_renewed_by(&step.row);
        self.replace(job, &next).map(|()| StepStored::Stored(step, retry_limit))
    }

    fn step_row(&self, job: &Job, new: &NewStep, stored: Option<&StepView>) -> StepRow {
        let mut row = StepRow {
            kind: new.kind,
            name: new.name.clone(),
            occurrence: new.occurrence,
            order: new.order,
            started_at: self.now,
            result_bytes: new.result.as_deref().map_or(0, str::len) as u32,
            tries_refunded: stored.map_or(0, |step| step.row.tries_refunded),
            key_generation: stored.map_or(0, |step| step.row.key_generation),
            // The number of a step that takes another's place says nothing about its start.
            started_after: new.started_after.or_else(|| stored.and(new.order?.checked_sub(1))),
            ..StepRow::default()
        };
        if new.kind == StepKind::Run {
            let started = self.now.as_millis().saturating_sub_unsigned(new.duration.unwrap_or_default().0);
            row.started_at = Timestamp::from_millis(started.max(0));
            row.complete(self.now);
        } else {
            row.deadline = new.duration.map(|span| self.core.jump.end(self.now, span.duration()));
        }
        if let StepAction::Fail { tries, then } = new.action {
            self.mark_failed(job, &mut row, tries, then);
        }
        row
    }
}
