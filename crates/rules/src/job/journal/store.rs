//! Stores the steps of active jobs. The first write of a step stands, and only the current lease can make it.

use std::sync::Arc;

use super::index::Wanted;
use super::{Place, StepKind, StepRow, StepView};
use crate::apply::Step;
use crate::id::LeaseGeneration;
use crate::job::limits::{NAME_BYTES_MAX, PAGE_BYTES, SPAN_MAX, STEPS_LOADED_BYTES_MAX};
use crate::job::request::check::{check_count, check_span, check_text};
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobOutcome, JobQueueRow, JobTarget, Policy, Span};
use crate::outcome::Rejection;
use crate::planted;
use crate::time::Timestamp;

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
    /// What a run returned, as JSON.
    pub result: Option<Arc<str>>,
    /// How long a run took, the length of a sleep, or the timeout of a wait.
    pub duration: Option<Span>,
}

/// The outcome for one [`NewStep`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StepStored {
    /// It was stored before.
    Found(StepView),
    /// It can never be stored, for this reason.
    Refused(String),
    /// The job is not active under that lease.
    Stale,
    /// It is new. The view of a run omits the result.
    Stored(StepView),
}

impl NewStep {
    fn check(&self) -> Result<(), Rejection> {
        match self.kind {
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
fn refusal(job: &Job, step: &StepRow) -> Option<String> {
    if let Err(Rejection::OutOfRange { limit, .. }) = check_text("name", Some(&step.name), NAME_BYTES_MAX) {
        return Some(format!("its name is limited to {limit}"));
    }
    let policy = job.queue.policy;
    if step.kind != StepKind::Run && matches!(policy, Policy::Short | Policy::Stately) {
        return Some(format!("under the policy {}, a newer job could replace one that waits", policy.word()));
    }
    job.row.journal.clone().unwrap_or_default().limit_passed_by(step)
}

impl Transaction<'_> {
    pub(in crate::job) fn store_steps(&mut self, name: &str, steps: &[NewStep]) -> Step<JobOutcome> {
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

    fn store_step(&mut self, queue: &Arc<JobQueueRow>, new: &NewStep) -> Step<StepStored> {
        let generation = (!planted!(StaleStepStored)).then_some(new.generation);
        let Some(job) = self.target(queue, &JobTarget { id: new.id, generation, ..JobTarget::default() })?
        else {
            return Ok(StepStored::Stale);
        };
        let early_signal = (new.kind == StepKind::Wait).then_some(Wanted::FirstPending(StepKind::Signal));
        let wanted = [Some(Wanted::Occurrence(new.kind, new.occurrence)), early_signal];
        let (place, steps) = (Place::own(&job), self.candidate_steps(&job, &new.name, &wanted)?);
        let is_same =
            |step: &&StepView| step.row.is(new.kind, &new.name) && step.row.occurrence == new.occurrence;
        if let Some(found) = steps.iter().find(is_same) {
            if planted!(StepOverwritten) {
                self.put_step(&place, &StepView { result: new.result.clone(), ..found.clone() });
            }
            return self.with_result(&place, found.clone()).map(StepStored::Found);
        }
        let row = self.step_row(new);
        if let Some(reason) = refusal(&job, &row) {
            return Ok(StepStored::Refused(format!("step {:?} cannot be stored: {reason}", new.name)));
        }
        let signal = steps.into_iter().find(|step| {
            new.kind == StepKind::Wait && step.row.is(StepKind::Signal, &new.name) && step.row.is_pending()
        });
        let signal = signal.filter(|_| !planted!(EarlySignalMissed));
        let signal = signal.map(|signal| self.with_result(&place, signal)).transpose()?;
        // The quota does not apply: the step has had its effect, and only jobs that finish can free room.
        if self.core.space_exhausted {
            return Err(Rejection::StorageFull.into());
        }
        let mut next = job.clone();
        self.extend_index(&mut next)?;
        let mut step = StepView { result: None, ..self.append(&mut next, row, new.result.clone()) };
        if let Some(signal) = signal {
            self.deliver(&place, signal, &mut step);
        } else if step.row.deadline.is_some_and(|deadline| deadline <= self.now) {
            Arc::make_mut(&mut step.row).time_out(self.now);
            self.put_step(&place, &step);
        }
        self.replace(&job, &next).map(|()| StepStored::Stored(step))
    }

    /// Lets a job's next run repeat a wait. With the same timeout or invalid signal, every retry would fail.
    pub(in crate::job) fn supersede_wait(&mut self, job: &Job, number: u32) -> Step<()> {
        let step = self.step_of(job, number)?;
        let Some(mut wait) = step.filter(|step| step.row.kind == StepKind::Wait && !step.row.is_pending())
        else {
            return Err(Rejection::out_of_range(
                "failed_step",
                number,
                "the number of a wait that has ended",
            )
            .into());
        };
        Arc::make_mut(&mut wait.row).superseded = true;
        self.put_step(&Place::own(job), &wait);
        Ok(())
    }

    fn step_row(&self, new: &NewStep) -> StepRow {
        let mut row = StepRow {
            kind: new.kind,
            name: new.name.clone(),
            occurrence: new.occurrence,
            started_at: self.now,
            result_bytes: new.result.as_deref().map_or(0, str::len) as u32,
            ..StepRow::default()
        };
        if new.kind == StepKind::Run {
            let started = self.now.as_millis().saturating_sub_unsigned(new.duration.unwrap_or_default().0);
            row.started_at = Timestamp::from_millis(started.max(0));
            row.complete(self.now);
        } else {
            row.deadline = new.duration.map(|span| self.core.jump.end(self.now, span.duration()));
        }
        row
    }
}
