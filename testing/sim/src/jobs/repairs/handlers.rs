//! Draws the requests of handlers. Every name is used once, and has one kind.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::job::{
    AfterFailure, Fetch, JobAction, NewCall, NewJob, NewStep, Span, StepAction, StepKind, StepState,
    StepStored, StepView, Workflow,
};
use millpond_rules::{JobCommand, JobOutcome, Outcome};

use super::{CHILDREN, QUEUE, Seen, World};
use crate::auditor::{Verdict, demand};
use crate::jobs::steps::journals;
use crate::jobs::stored::Job;
use crate::jobs::workload::{settlement, target};

pub(super) const SIGNAL: &str = "go";
const STEPS: [(&str, StepKind); 9] = [
    ("a", StepKind::Run),
    ("b", StepKind::Run),
    ("c", StepKind::Run),
    ("d", StepKind::Run),
    ("e", StepKind::Run),
    ("nap", StepKind::Sleep),
    (SIGNAL, StepKind::Wait),
    ("one", StepKind::Call),
    ("two", StepKind::Call),
];

/// A handler's call of a step.
pub(super) struct Start {
    job: Job,
    name: &'static str,
    seen: Seen,
    last_order: u32,
}

fn received_order(step: &StepView) -> Option<u32> {
    step.row.order.filter(|order| *order > 0 && !step.row.superseded)
}

fn next_order(steps: &[StepView]) -> u32 {
    steps.iter().filter_map(|step| step.row.order).max().unwrap_or_default() + 1
}

impl World {
    /// Makes the next request of an active job's handler, or fetches.
    pub(super) fn work(&mut self) -> Verdict {
        let active: Vec<_> = self.stored.jobs.values().filter(|job| job.lease().is_some()).cloned().collect();
        self.running.retain(|start| active.iter().any(|job| job.lease() == start.job.lease()));
        let Some(job) = self.random.pick(&active).filter(|_| self.random.chance(900)) else {
            return self.fetch();
        };
        let steps = journals::steps(&self.stored, job);
        match self.random.below(20) {
            0..9 => self.start_step(job, &steps),
            9..14 => self.end_step(),
            14..18 => self.receive_outcome(job, &steps),
            _ => self.end_run(job, &steps),
        }
    }

    fn workflow(&self) -> Option<Workflow> {
        self.is_workflow.then(|| Workflow { name: "checkout".into(), version: 1 })
    }

    fn fetch(&mut self) -> Verdict {
        self.driver.clock.pass(Duration::from_secs(self.random.one_of(&[0, 5, 60])));
        let is_current = self.random.chance(800);
        let mut fetch = Fetch::default();
        fetch.replays_failures = true;
        fetch.replays_repairs = is_current;
        fetch.workflows = self.workflow().into_iter().collect();
        let outcome = self.perform(JobCommand::Fetch(QUEUE.into(), fetch))?;
        let misread = outcome.jobs().iter().find(|job| job.row.listed_step_count() < job.row.step_count());
        demand!(is_current || misread.is_none(), "an older worker has got {misread:?}");
        Ok(())
    }

    /// Calls a step, at the end of the replay or in its middle.
    fn start_step(&mut self, job: &Job, steps: &[StepView]) -> Verdict {
        let (name, kind) = self.random.one_of(&STEPS);
        let is_stored =
            |step: &StepView| step.row.kind == kind && *step.row.name == *name && !step.row.superseded;
        let is_running = |start: &Start| start.job.row.id == job.row.id && start.name == name;
        if steps.iter().any(is_stored) || self.running.iter().any(is_running) {
            return Ok(());
        }
        let most = if self.random.chance(800) { u32::MAX } else { self.random.count(0, next_order(steps)) };
        let received = || steps.iter().filter(|step| received_order(step).is_some_and(|order| order <= most));
        let start = Start {
            job: job.clone(),
            name,
            seen: received().map(|step| step.row.name.clone()).collect(),
            last_order: received().filter_map(received_order).max().unwrap_or_default(),
        };
        let wait = NewStep { kind, order: Some(0), duration: Some(Span::seconds(30)), ..NewStep::default() };
        match kind {
            StepKind::Call => return self.call(start),
            StepKind::Run => self.running.push(start),
            _ => return self.store(start, wait),
        }
        Ok(())
    }

    fn end_step(&mut self) -> Verdict {
        if self.running.is_empty() {
            return Ok(());
        }
        let index = self.random.count(0, self.running.len() as u32 - 1);
        let start = self.running.remove(index as usize);
        let steps = journals::steps(&self.stored, &start.job);
        let tries =
            steps.iter().find(|step| *step.row.name == *start.name).map_or(0, |step| step.row.tries) + 1;
        let (action, order) = match self.random.below(10) {
            0 => (StepAction::Fail { tries, then: AfterFailure::Retry(Some(Span::seconds(5))) }, None),
            1..3 => (StepAction::Fail { tries, then: AfterFailure::Final }, Some(0)),
            _ => (StepAction::Store, Some(next_order(&steps))),
        };
        let result = Some(self.random.bits().to_string().into());
        self.store(start, NewStep { action, order, result, ..NewStep::default() })
    }

    fn store(&mut self, start: Start, step: NewStep) -> Verdict {
        let is_implied = step.order == Some(start.last_order + 1);
        let step = NewStep {
            id: start.job.row.id,
            generation: start.job.delivery.lease_generation,
            name: start.name.into(),
            occurrence: 1,
            started_after: (!is_implied).then_some(start.last_order),
            workflow: self.workflow(),
            ..step
        };
        self.write(start, JobCommand::StoreSteps(QUEUE.into(), vec![step]))
    }

    fn call(&mut self, start: Start) -> Verdict {
        let total = if start.name == "one" { 1 } else { 2 };
        let call = NewCall {
            id: start.job.row.id,
            generation: start.job.delivery.lease_generation,
            name: start.name.into(),
            occurrence: 1,
            total,
            jobs: (0..total).map(|_| (CHILDREN.into(), NewJob::default())).collect(),
            detached: self.random.chance(150),
            started_after: Some(start.last_order),
            workflow: self.workflow(),
            ..NewCall::default()
        };
        self.write(start, JobCommand::Call(QUEUE.into(), Arc::new(call)))
    }

    /// Sends the write of a step, and notes its start if the journal has changed for it.
    fn write(&mut self, start: Start, command: JobCommand) -> Verdict {
        let current = |world: &Self| {
            let steps = journals::steps(&world.stored, &start.job).into_iter();
            let mut own =
                steps.filter(|step| *step.row.name == *start.name && step.row.kind != StepKind::Signal);
            own.next_back().map(|step| (step.number, step.row.tries, step.row.superseded))
        };
        let before = current(self);
        let outcome = self.perform(command)?;
        if let Outcome::Job(JobOutcome::StepsStored(stored)) = &outcome {
            demand!(!matches!(stored[0], StepStored::Refused(_)), "{} was refused: {stored:?}", start.name);
        }
        if current(self) != before {
            self.seen_at_start.insert((start.job.row.id, start.name.into()), start.seen);
        }
        Ok(())
    }

    fn receive_outcome(&mut self, job: &Job, steps: &[StepView]) -> Verdict {
        let has_ended = |step: &&StepView| step.row.order == Some(0) && step.row.state != StepState::Pending;
        let ended: Vec<_> = steps.iter().filter(has_ended).collect();
        let Some(step) = self.random.pick(&ended) else { return Ok(()) };
        let receipt = NewStep {
            id: job.row.id,
            generation: job.delivery.lease_generation,
            name: step.row.name.clone(),
            action: StepAction::Receive(step.number),
            order: Some(next_order(steps)),
            ..NewStep::default()
        };
        self.perform(JobCommand::StoreSteps(QUEUE.into(), vec![receipt])).map(drop)
    }

    fn end_run(&mut self, job: &Job, steps: &[StepView]) -> Verdict {
        let action = self.random.one_of(&[JobAction::FailTerminal, JobAction::Release]);
        let mut fenced = target(job.row.id);
        fenced.generation = Some(job.delivery.lease_generation);
        if action == JobAction::Release {
            let is_awaited =
                |step: &&StepView| step.row.state == StepState::Pending && step.row.kind != StepKind::Signal;
            fenced.wait_for = steps.iter().filter(is_awaited).map(|step| step.number).collect();
            fenced.resume_after = (!fenced.wait_for.is_empty()).then_some(Span::seconds(60));
        }
        self.perform(JobCommand::Settle(QUEUE.into(), settlement(action, vec![fenced]))).map(drop)
    }
}
