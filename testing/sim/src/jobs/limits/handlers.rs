//! The requests of running jobs, which follow the SDKs' protocol.

use millpond_rules::job::{
    AfterFailure, JobAction, JobTarget, NewCall, NewStep, Span, StepAction, StepKind, StepRow, StepState,
    StepStored,
};
use millpond_rules::queue::LeaseRef;
use millpond_rules::{Command, JobCommand, JobOutcome};

use super::{FAIR, World};
use crate::auditor::Verdict;
use crate::jobs::steps::journals;
use crate::jobs::stored::Job;
use crate::jobs::workload::{settlement, target};

const STEP_RETRIES: u32 = 1;

/// What a job does, which its payload names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Handler {
    /// Always fails, with an error of its own.
    Broken,
    /// Waits for a child, and then uses the API.
    Caller,
    /// Uses the API.
    Plain,
    /// Sleeps, and then uses the API.
    Sleeper,
    /// Uses the API in a step with its own retries.
    Stepper,
}

impl Handler {
    pub(super) const MIX: [Self; 8] = [
        Self::Broken,
        Self::Caller,
        Self::Plain,
        Self::Plain,
        Self::Plain,
        Self::Sleeper,
        Self::Stepper,
        Self::Stepper,
    ];

    pub(super) fn payload(self) -> String {
        format!(r#""{self:?}""#)
    }

    pub(super) fn of(job: &Job) -> Self {
        Self::MIX
            .into_iter()
            .find(|own| own.payload().as_bytes() == job.data())
            .expect("a payload names a handler")
    }
}

fn new_step(job: &Job, kind: StepKind) -> NewStep {
    let generation = job.delivery.lease_generation;
    NewStep { id: job.row.id, generation, kind, name: "a".into(), occurrence: 1, ..NewStep::default() }
}

impl World {
    pub(super) fn active_jobs(&self) -> Vec<Job> {
        self.stored.jobs.values().filter(|job| job.lease().is_some()).cloned().collect()
    }

    /// Advances, snoozes, cancels or deletes an active job, revokes its lease, or sends more.
    pub(super) fn work(&mut self) -> Verdict {
        match self.random.pick(&self.active_jobs()) {
            None => self.send_jobs(),
            Some(job) if self.random.chance(50) => {
                self.settle(job, JobAction::Release, |target| target.delay = Some(Span(500)))
            }
            Some(job) if self.random.chance(50) => self.revoke(job),
            Some(job) if self.has_concurrency && self.random.chance(80) => {
                let action = self.random.one_of(&[JobAction::Cancel, JobAction::Delete]);
                self.settle(job, action, |_| {})
            }
            Some(job) => self.advance(job),
        }
    }

    fn revoke(&mut self, job: &Job) -> Verdict {
        let row = &job.delivery;
        let lease =
            LeaseRef { delivery: row.sequence, message: row.message_id(), generation: row.lease_generation };
        self.send(&Command::Undo(vec![lease])).map(drop)
    }

    /// Makes the next request of an active job's handler.
    pub(super) fn advance(&mut self, job: &Job) -> Verdict {
        let is_down = self.outage.contains(&job.group());
        let error =
            is_down.then(|| format!(r#"{{"message":"GET http://api/users/{} failed"}}"#, self.random.bits()));
        let step = journals::steps(&self.stored, job).pop().map(|step| step.row);
        let now = self.driver.now();
        let is_waiting =
            |step: &StepRow| step.state == StepState::Pending && step.deadline.is_none_or(|at| at > now);
        match (Handler::of(job), step) {
            (_, Some(step)) if is_waiting(&step) => {
                self.settle(job, JobAction::Release, |target| target.wait_for = vec![0])
            }
            (_, Some(step)) if step.is_final => self.settle(job, JobAction::FailTerminal, |_| {}),
            (Handler::Broken, _) => self.finish(job, Some(r#"{"message":"invalid input"}"#.to_owned())),
            (Handler::Caller, None) => self.call_child(job),
            (Handler::Sleeper, None) => self
                .store(job, NewStep { duration: Some(Span::seconds(3)), ..new_step(job, StepKind::Sleep) }),
            (Handler::Stepper, Some(step)) if step.state == StepState::Completed => self.finish(job, None),
            (Handler::Stepper, step) => self.try_step(job, &step.unwrap_or_default(), error),
            _ => self.finish(job, error),
        }
    }

    fn try_step(&mut self, job: &Job, stored: &StepRow, error: Option<String>) -> Verdict {
        let tries = stored.tries + 1;
        let delay = self.random.one_of(&[None, Some(Span::ZERO), Some(Span::seconds(2))]);
        let is_last = tries - stored.tries_refunded > STEP_RETRIES;
        let then = if is_last { AfterFailure::Exhausted(delay) } else { AfterFailure::Retry(delay) };
        let action = if error.is_some() { StepAction::Fail { tries, then } } else { StepAction::Store };
        self.store(job, NewStep { action, result: error.map(Into::into), ..new_step(job, StepKind::Run) })
    }

    fn store(&mut self, job: &Job, step: NewStep) -> Verdict {
        self.perform(JobCommand::StoreSteps((*job.queue).into(), vec![step]))
    }

    fn call_child(&mut self, job: &Job) -> Verdict {
        let call = NewCall {
            id: job.row.id,
            generation: job.delivery.lease_generation,
            name: "a".into(),
            occurrence: 1,
            total: 1,
            offset: 0,
            jobs: vec![(FAIR.into(), self.draw_job(FAIR))],
            ..NewCall::default()
        };
        let outcome = self.call(JobCommand::Call((*job.queue).into(), call.into()))?;
        if matches!(outcome, None | Some(JobOutcome::Called(StepStored::Refused(_)))) {
            return self.settle(job, JobAction::FailTerminal, |_| {});
        }
        self.driver.note("calls");
        Ok(())
    }

    fn finish(&mut self, job: &Job, error: Option<String>) -> Verdict {
        let action = if error.is_some() { JobAction::Fail } else { JobAction::Complete };
        self.settle(job, action, |target| target.output = error.map(Into::into))
    }

    /// Settles a job, under its lease if it has one.
    pub(super) fn settle(
        &mut self,
        job: &Job,
        action: JobAction,
        edit: impl FnOnce(&mut JobTarget),
    ) -> Verdict {
        let mut target = target(job.row.id);
        target.generation = job.lease().map(|lease| lease.generation);
        edit(&mut target);
        self.perform(JobCommand::Settle((*job.queue).into(), settlement(action, vec![target])))
    }
}
