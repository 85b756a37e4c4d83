//! Draws the requests of workers and operators.

use std::time::Duration;

use millpond_rules::JobCommand;
use millpond_rules::job::{
    AfterFailure, Fetch, JobAction, JobState, JobTarget, NewJob, NewSignal, NewStep, Redrive, Span,
    StepAction, StepKind, StepState, StepView, Workflow,
};

use super::{DEAD, LAST_VERSION, QUEUE, WORKFLOW, World};
use crate::auditor::Verdict;
use crate::jobs::steps::journals;
use crate::jobs::stored::Job;
use crate::jobs::workload::{settlement, target};

const STEPS: [&str; 4] = ["a", "b", "c", "d"];
const SIGNAL: &str = "go";
const JOBS: usize = 3;

fn workflow(version: u32) -> Workflow {
    Workflow { name: WORKFLOW.into(), version }
}

fn next_order(steps: &[StepView]) -> u32 {
    steps.iter().filter_map(|step| step.row.order).max().unwrap_or_default() + 1
}

fn address(step: &StepView, action: StepAction) -> NewStep {
    NewStep { name: step.row.name.clone(), action, ..NewStep::default() }
}

impl World {
    pub(super) fn fetch(&mut self, version: u32, max_jobs: usize) -> Verdict {
        let mut fetch = Fetch::default();
        fetch.max_jobs = max_jobs;
        fetch.replays_failures = true;
        fetch.workflows = (version > 0).then(|| workflow(version)).into_iter().collect();
        self.fetching_version = version;
        self.perform(JobCommand::Fetch(QUEUE.into(), fetch))
    }

    /// Makes the next request of an active job's handler, or fetches.
    pub(super) fn work(&mut self) -> Verdict {
        let active: Vec<_> = self.stored.jobs.values().filter(|job| job.lease().is_some()).cloned().collect();
        let Some(job) = self.random.pick(&active).filter(|_| self.random.chance(900)) else {
            if !self.stored.jobs.values().any(|job| *job.queue == *QUEUE && job.is_ready()) {
                self.driver.clock.pass(Duration::from_secs(self.random.one_of(&[5, 60, 400])));
            }
            let version = self.random.one_of(&[0, 1, LAST_VERSION, LAST_VERSION, LAST_VERSION]);
            return self.fetch(version, 1);
        };
        if self.random.chance(if job.row.departed_at().is_some() { 600 } else { 40 }) {
            return self.depart(job);
        }
        let steps = journals::steps(&self.stored, job);
        let step = match self.random.below(20) {
            0..6 => Some(self.draw_run(&steps)),
            6..9 => self.draw_receipt(&steps),
            9..16 => self.draw_wait(&steps),
            _ => return self.end_run(job, &steps),
        };
        step.map_or(Ok(()), |step| self.store(job, step))
    }

    fn store(&mut self, job: &Job, step: NewStep) -> Verdict {
        let step = NewStep {
            id: job.row.id,
            generation: job.delivery.lease_generation,
            workflow: Some(workflow(self.random.count(1, LAST_VERSION))),
            ..step
        };
        self.perform(JobCommand::StoreSteps(QUEUE.into(), vec![step]))
    }

    fn draw_run(&mut self, steps: &[StepView]) -> NewStep {
        let name = self.random.one_of(&STEPS);
        let stored = steps.iter().find(|step| *step.row.name == *name);
        let tries = stored.map_or(0, |step| step.row.tries) + 1;
        let delay = Some(Span::seconds(self.random.one_of(&[0, 5])));
        let (action, order) = match self.random.below(5) {
            0 => (StepAction::Store, Some(next_order(steps))),
            1 => (StepAction::Fail { tries, then: AfterFailure::Retry(delay) }, None),
            _ => (StepAction::Fail { tries, then: AfterFailure::Exhausted(None) }, Some(0)),
        };
        NewStep {
            name: name.into(),
            occurrence: 1,
            action,
            order,
            result: Some("0".into()),
            ..NewStep::default()
        }
    }

    fn draw_receipt(&mut self, steps: &[StepView]) -> Option<NewStep> {
        let is_unreceived =
            |step: &&StepView| step.row.order == Some(0) && step.row.state != StepState::Pending;
        let unreceived: Vec<_> = steps.iter().filter(is_unreceived).collect();
        let step = self.random.pick(&unreceived)?;
        Some(NewStep { order: Some(next_order(steps)), ..address(step, StepAction::Receive(step.number)) })
    }

    /// Starts a wait, or lets a schema judge a signal of the current one.
    fn draw_wait(&mut self, steps: &[StepView]) -> Option<NewStep> {
        let waits = || steps.iter().filter(|step| step.row.kind == StepKind::Wait);
        let Some(wait) = waits().find(|wait| wait.row.order == Some(0) && !wait.row.superseded) else {
            return Some(NewStep {
                kind: StepKind::Wait,
                name: SIGNAL.into(),
                occurrence: waits().count() as u32 + 1,
                duration: self.random.chance(500).then_some(Span::seconds(30)),
                order: Some(0),
                ..NewStep::default()
            });
        };
        let refused: Vec<_> = steps.iter().filter(|step| step.row.is_refused).collect();
        let action = match self.random.pick(&refused).filter(|_| self.random.chance(400)) {
            Some(signal) => StepAction::AcceptSignal { wait: wait.number, signal: signal.number },
            None => StepAction::RefuseSignal { wait: wait.number, signal: wait.row.signal?.0 },
        };
        Some(address(wait, action))
    }

    fn depart(&mut self, job: &Job) -> Verdict {
        let mut fenced = target(job.row.id);
        fenced.departed = true;
        fenced.output = Some(self.random.bits().to_string().into());
        self.settle_run(job, JobAction::Fail, fenced)
    }

    fn end_run(&mut self, job: &Job, steps: &[StepView]) -> Verdict {
        use JobAction::{Fail, FailTerminal, Release};
        let action = self.random.one_of(&[Fail, FailTerminal, FailTerminal, Release, Release]);
        let mut fenced = target(job.row.id);
        if action == Release {
            let awaited = steps
                .iter()
                .filter(|step| step.row.state == StepState::Pending && step.row.kind != StepKind::Signal);
            fenced.wait_for = awaited.map(|step| step.number).collect();
            fenced.resume_after = (!fenced.wait_for.is_empty()).then_some(Span::seconds(60));
        }
        self.settle_run(job, action, fenced)
    }

    fn settle_run(&mut self, job: &Job, action: JobAction, mut fenced: JobTarget) -> Verdict {
        fenced.generation = Some(job.delivery.lease_generation);
        self.settle(action, fenced)
    }

    fn settle(&mut self, action: JobAction, target: JobTarget) -> Verdict {
        self.perform(JobCommand::Settle(QUEUE.into(), settlement(action, vec![target])))
    }

    /// Makes the request of a sender or an operator.
    pub(super) fn operate(&mut self) -> Verdict {
        let jobs: Vec<_> = self.stored.jobs.values().filter(|job| *job.queue == *QUEUE).cloned().collect();
        let failed =
            jobs.iter().find(|job| job.state() == JobState::Failed).filter(|_| self.random.chance(700));
        let Some(job) = failed.or(self.random.pick(&jobs)).filter(|_| jobs.len() >= JOBS) else {
            let mut job = NewJob::default();
            job.key = Some(self.random.one_of(&["k", "l"]).into());
            return self.perform(JobCommand::Send(QUEUE.into(), vec![job]));
        };
        match job.state() {
            _ if job.row.redriven_as().is_some() => self.settle(JobAction::Delete, target(job.row.id)),
            JobState::Failed => self.revive(job),
            JobState::Cancelled => self.settle(JobAction::Resume, target(job.row.id)),
            _ if self.random.chance(50) => self.settle(JobAction::Cancel, target(job.row.id)),
            _ => self.signal(job),
        }
    }

    fn revive(&mut self, job: &Job) -> Verdict {
        let mut retried = target(job.row.id);
        match self.random.below(10) {
            0 => retried.discard_steps = true,
            1..3 => {
                let letters = self.stored.jobs.values().filter(|job| *job.queue == *DEAD);
                let mut redrive = Redrive::default();
                redrive.ids = letters.map(|letter| letter.row.id).collect();
                return self.perform(JobCommand::Redrive(DEAD.into(), redrive));
            }
            3..5 => {}
            _ => {
                let steps = journals::steps(&self.stored, job);
                let failures = steps.iter().filter(|step| step.row.is_final && self.random.chance(600));
                retried.steps = failures.map(|step| step.row.name.clone()).collect();
            }
        }
        self.settle(JobAction::Retry, retried)
    }

    fn signal(&mut self, job: &Job) -> Verdict {
        let data = format!("\"{}\"", self.random.bits());
        let signal = NewSignal {
            id: job.row.id,
            name: SIGNAL.into(),
            data: Some(data.as_str().into()),
            idempotency_key: Some(data.into()),
        };
        self.perform(JobCommand::Signal(QUEUE.into(), Box::new(signal)))
    }
}
