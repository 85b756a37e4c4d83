//! Workers whose handler is a series of steps and sleeps, of which the Nth has the occurrence N. They repeat
//! reports, and go on after their leases have ended.

use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::{
    AfterFailure, ChunkOrigin, Fetch, JobAction, JobId, JobTarget, NewChunk, NewReport, NewStep, Span,
    StepAction, StepKind, StepState, StepView,
};
use millpond_rules::{JobCommand, JobOutcome, Outcome};

use super::operators::settle;
use super::{QUEUE, World};
use crate::auditor::{Verdict, demand};
use crate::jobs::steps::journals;

const STEP: &str = "step";
const SLEEP: u32 = 2;

/// A lease that a worker believes it holds.
pub(super) struct Run {
    id: JobId,
    generation: LeaseGeneration,
    reports: Vec<NewReport>,
    /// The journal, as of the last time that the lease was the job's latest.
    steps: Vec<StepView>,
}

impl Run {
    /// Returns the position of the first step whose outcome the handler has not received.
    fn position(&self) -> u32 {
        self.steps.iter().take_while(|step| !step.row.superseded && step.row.order > Some(0)).count() as u32
            + 1
    }

    fn current(&self) -> Option<&StepView> {
        self.steps.get(self.position() as usize - 1)
    }

    fn is_asleep(&self) -> bool {
        self.current().is_some_and(|step| step.row.state == StepState::Pending)
    }

    /// Returns the greatest order of the outcomes that the handler has received, unless a greater one awaits its replay.
    fn emitting_order(&self) -> Option<u32> {
        let received = last_order(&self.steps[..self.position() as usize - 1]);
        self.steps
            .iter()
            .all(|step| step.row.superseded || step.row.order <= Some(received))
            .then_some(received)
    }

    /// Returns the number of the first failure, once the handler has passed all stored steps.
    fn thrown_failure(&self) -> Option<u32> {
        let failure = self.steps.iter().find(|step| step.row.is_failure())?;
        self.current().is_none().then_some(failure.number)
    }

    fn next_try(&self) -> u32 {
        self.current().map_or(0, |step| step.row.tries) + 1
    }
}

fn last_order(steps: &[StepView]) -> u32 {
    steps.iter().filter_map(|step| step.row.order).max().unwrap_or(0)
}

impl World {
    pub(super) fn work(&mut self) -> Verdict {
        let random = &mut self.driver.streams.workload;
        if self.runs.is_empty() || self.runs.len() < 2 && random.chance(100) {
            return self.fetch();
        }
        let mut run = self.runs.swap_remove(random.size(0, self.runs.len() - 1));
        let job =
            self.stored.find(QUEUE, run.id).filter(|job| job.delivery.lease_generation == run.generation);
        if job.is_none_or(|job| job.lease().is_none()) && random.chance(600) {
            return Ok(());
        }
        if let Some(job) = job {
            run.steps = journals::steps(&self.stored, job);
        }
        match random.below(20) {
            0..15 if run.is_asleep() => self.end_run(&mut run)?,
            0..10 => self.emit(&mut run)?,
            10..16 => self.store_step(&run)?,
            _ => self.end_run(&mut run)?,
        }
        self.runs.push(run);
        Ok(())
    }

    fn fetch(&mut self) -> Verdict {
        let mut fetch = Fetch::default();
        fetch.max_jobs = 2;
        fetch.replays_failures = true;
        match self.call(JobCommand::Fetch(QUEUE.into(), fetch))? {
            Outcome::Job(JobOutcome::Fetched(jobs)) if !jobs.is_empty() => {
                self.runs.extend(jobs.iter().map(|job| Run {
                    id: job.row.id,
                    generation: job.delivery.lease_generation,
                    reports: Vec::new(),
                    steps: Vec::new(),
                }));
                Ok(())
            }
            _ => self.manage(),
        }
    }

    /// Draws the next report, or repeats an earlier one. Long chunks make a stream span several pages.
    fn draw_report(&mut self, run: &mut Run) -> Box<NewReport> {
        let number = self.next_number();
        let random = &mut self.driver.streams.workload;
        if let Some(earlier) = random.pick(&run.reports).filter(|_| random.chance(250)) {
            self.report = earlier.clone();
            self.driver.note("repeated reports");
            return Box::new(earlier.clone());
        }
        let draw = |index| {
            let width = random.one_of(&[1, 1, 1, 700]);
            let origin = if let Some(order) = run.emitting_order()
                && (run.position() == SLEEP || random.chance(300))
            {
                ChunkOrigin::After(order)
            } else {
                ChunkOrigin::Step { name: STEP.into(), occurrence: run.position(), tries: run.next_try() }
            };
            let data = (index == 0 || random.chance(900)).then(|| format!("{number}.{index:<width$}").into());
            NewChunk { data, origin, discards: false }
        };
        self.report = NewReport {
            id: run.id,
            generation: run.generation,
            number: Some(number),
            chunks: (0..=number % 3).map(draw).collect(),
            progress: random.chance(300).then(|| number.to_string().into()),
            ..NewReport::default()
        };
        run.reports.push(self.report.clone());
        Box::new(self.report.clone())
    }

    fn emit(&mut self, run: &mut Run) -> Verdict {
        let report = self.draw_report(run);
        self.send_report(JobCommand::Report(QUEUE.into(), report))
    }

    fn send_report(&mut self, command: JobCommand) -> Verdict {
        let outcome = self.call(command)?;
        if !self.model.applied.contains(&self.report.number) {
            let is_acknowledged =
                matches!(&outcome, Outcome::Job(JobOutcome::Affected(ids, _)) if !ids.is_empty());
            demand!(!is_acknowledged, "an acknowledged report is lost: {:?}", self.report);
            self.driver.note("stale reports");
        }
        Ok(())
    }

    fn store_step(&mut self, run: &Run) -> Verdict {
        let step = NewStep {
            id: run.id,
            generation: run.generation,
            name: STEP.into(),
            occurrence: run.position(),
            order: Some(last_order(&run.steps) + 1),
            ..NewStep::default()
        };
        let random = &mut self.driver.streams.workload;
        let step = match (run.position(), run.current()) {
            (SLEEP, None) => {
                NewStep { kind: StepKind::Sleep, duration: Some(Span::seconds(5)), order: Some(0), ..step }
            }
            (SLEEP, Some(sleep)) => NewStep { action: StepAction::Receive(sleep.number), ..step },
            _ if random.chance(500) => step,
            _ => {
                let then = random.one_of(&[AfterFailure::Replay, AfterFailure::Retry(Some(Span::ZERO))]);
                NewStep {
                    action: StepAction::Fail { tries: run.next_try(), then },
                    result: Some("0".into()),
                    ..step
                }
            }
        };
        self.call(JobCommand::StoreSteps(QUEUE.into(), vec![step])).map(drop)
    }

    fn end_run(&mut self, run: &mut Run) -> Verdict {
        use JobAction::{Complete, Fail, FailTerminal, Release};
        let random = &mut self.driver.streams.workload;
        let action = if run.is_asleep() {
            Release
        } else {
            random.one_of(&[Complete, Fail, Fail, FailTerminal, Release])
        };
        let mut target = JobTarget::default();
        target.id = run.id;
        target.generation = Some(run.generation);
        match (action, run.steps.last()) {
            (Release, Some(last)) if run.is_asleep() => target.wait_for = vec![last.number],
            (Fail, _) if run.thrown_failure().is_some() => target.failed_steps.extend(run.thrown_failure()),
            (Fail | Release, _) => target.abort = random.chance(300),
            _ => {}
        }
        if target.abort || random.chance(500) {
            return self.call(settle(QUEUE, action, target)).map(drop);
        }
        target.report = Some(self.draw_report(run));
        self.send_report(settle(QUEUE, action, target))
    }
}
