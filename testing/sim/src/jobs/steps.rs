//! A simulation of workers that store steps, often under leases that have ended, while clients signal, retry and redrive
//! their jobs.
//!
//! A stored result never changes, a stale worker stores none, and no signal is lost. Where memory is scarce, a commit
//! adds to the journal of at most one job, and every call still gets its response.

mod journals;

use std::collections::BTreeMap;

use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::{
    Fetch, JobAction, JobId, JobQueueChange, JobState, JobTarget, NewJob, NewSignal, NewStep, Policy,
    Redrive, SettleJobs, Signalled, Span, StepKind, StepState, StepStored, StepView,
};
use millpond_rules::{Command, JobCommand, JobOutcome, MemoryLimits, Outcome, Rejection};
use millpond_runtime::environment::{Action, Ticket};

use super::stored::Stored;
use crate::auditor::{Verdict, demand};
use crate::driver::{Driver, Simulation};
use crate::invariants;
use crate::opening::scarce_memory;

const QUEUE: &str = "q";
const DEAD: &str = "dead";
const NAMES: [&str; 2] = ["a", "b"];
/// The number of rounds with faults.
const ROUNDS: u64 = 1_500;

/// A lease that a worker believes it holds.
struct Held {
    id: JobId,
    generation: LeaseGeneration,
    /// The steps that it has seen pending.
    pending: Vec<u32>,
    /// The last wait whose outcome it has seen.
    ended_wait: Option<u32>,
}

pub(crate) struct World {
    driver: Driver,
    calls: BTreeMap<Ticket, JobCommand>,
    held: Vec<Held>,
    stored: Stored,
}

impl Simulation for World {
    fn new(driver: Driver) -> Self {
        let (calls, held, stored) = Default::default();
        Self { driver, calls, held, stored }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.limit_memory();
        for (name, dead_letter) in [(DEAD, None), (QUEUE, Some(DEAD.into()))] {
            let mut change = JobQueueChange::default();
            (change.options.dead_letter, change.options.retry_limit) = (Some(dead_letter), Some(1));
            change.options.expire_in = Some(Span::seconds(60));
            self.submit(JobCommand::CreateQueue(name.into(), Policy::Standard, change.into()));
            self.run_until_idle()?;
        }
        for _ in 0..ROUNDS {
            if self.calls.len() < 4 {
                let command =
                    if self.driver.streams.workload.chance(600) { self.work() } else { self.manage() };
                self.submit(command);
            }
            self.step_with_faults()?;
        }
        self.stop_faults()?;
        self.run_until_idle()?;
        demand!(self.calls.is_empty(), "{:?} get no response", self.calls);
        invariants::check(&self.driver.open.environment, &self.driver.dump()?, &self.driver.settings)
    }

    fn check_commit(&mut self) -> Verdict {
        let before = std::mem::replace(&mut self.stored, Stored::read(self.driver.dump()?)?);
        if self.is_memory_scarce() {
            journals::check_one_grew(&before, &self.stored)?;
        }
        journals::check(&before, &self.stored, &mut self.driver)
    }

    fn receive(&mut self, action: Action) -> Verdict {
        let Action::Answer(ticket, answer) = action else { return Ok(()) };
        let command = self.driver.end_call(&mut self.calls, ticket, &answer.outcome)?;
        if let Outcome::Rejected(Rejection::MustSplit(count)) = answer.outcome {
            self.submit_parts(command, count);
            return Ok(());
        }
        let Outcome::Job(outcome) = answer.outcome else { return Ok(()) };
        match (command, outcome) {
            (_, JobOutcome::Fetched(jobs)) => {
                let leases = jobs.iter().map(|job| (job.row.id, job.delivery.lease_generation));
                self.held.extend(leases.map(|(id, generation)| Held {
                    id,
                    generation,
                    pending: Vec::new(),
                    ended_wait: None,
                }));
                self.held.drain(..self.held.len().saturating_sub(3));
            }
            (JobCommand::Signal(_, signal), JobOutcome::Signalled(Signalled::Sent { id, created, .. })) => {
                self.driver.note(if created { "signals" } else { "repeated signals" });
                let copies = self.journal(id).map(|steps| journals::copies(&steps, signal.data.as_deref()));
                demand!(copies.is_none_or(|count| count == 1), "{signal:?} is stored {copies:?} times");
            }
            (JobCommand::Steps(_, id, _), JobOutcome::Steps(Some(page))) => {
                page.steps.iter().try_for_each(|step| self.check_returned(id, step))?;
            }
            (JobCommand::StoreSteps(_, steps), JobOutcome::StepsStored(outcomes)) => {
                steps.iter().zip(outcomes).try_for_each(|(new, outcome)| self.step_stored(new, outcome))?;
            }
            _ => {}
        }
        Ok(())
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.limit_memory();
        self.calls.retain(|ticket, _| !is_lost(*ticket));
        self.stored = Stored::read(self.driver.dump()?)?;
        Ok(())
    }
}

fn settle(action: JobAction, id: JobId, complete: impl FnOnce(&mut JobTarget)) -> JobCommand {
    let (mut settle, mut target) = (SettleJobs::default(), JobTarget::default());
    target.id = id;
    complete(&mut target);
    (settle.action, settle.jobs) = (action, vec![target]);
    JobCommand::Settle(QUEUE.into(), settle)
}

impl World {
    fn submit(&mut self, command: JobCommand) {
        self.calls.insert(self.driver.submit(Command::Job(command.clone())), command);
    }

    fn is_memory_scarce(&self) -> bool {
        self.driver.settings.core.cached_rows % 2 == 1
    }

    fn limit_memory(&mut self) {
        if self.is_memory_scarce() {
            self.driver.open.environment.limit_memory(MemoryLimits { part_bytes: 0, ..scarce_memory() });
        }
    }

    fn submit_parts(&mut self, command: JobCommand, count: usize) {
        self.driver.note("splits");
        let mut first = Command::Job(command);
        let rest = first.split_off(count);
        for part in std::iter::once(first).chain(rest) {
            let Command::Job(part) = part else { unreachable!("a part is of its command's kind") };
            self.submit(part);
        }
    }

    /// Draws a worker's request.
    fn work(&mut self) -> JobCommand {
        let random = &mut self.driver.streams.workload;
        let Some(held) = random.pick(&self.held).filter(|_| random.chance(750)) else {
            return JobCommand::Fetch(QUEUE.into(), Fetch::default());
        };
        let Held { id, generation, .. } = *held;
        match random.below(20) {
            0 => {
                return settle(JobAction::Fail, id, |target| {
                    (target.generation, target.failed_step) = (Some(generation), held.ended_wait);
                });
            }
            1..6 => {
                return settle(JobAction::Release, id, |target| {
                    (target.generation, target.wait_for) = (Some(generation), held.pending.clone());
                });
            }
            _ => {}
        }
        let steps = (0..random.size(1, 2)).map(|_| {
            let kind = random.one_of(&[
                StepKind::Run,
                StepKind::Run,
                StepKind::Sleep,
                StepKind::Wait,
                StepKind::Wait,
            ]);
            // A result names its lease, and all have one length, so that only the text shows a replaced one.
            let result = (kind == StepKind::Run)
                .then(|| format!("[{},{}]", generation.0, random.between(1_000, 9_999)).into());
            let duration = (kind == StepKind::Sleep || random.chance(500))
                .then(|| Span(random.one_of(&[0, 500, 20_000])));
            NewStep {
                id,
                generation,
                kind,
                name: random.one_of(&NAMES).into(),
                occurrence: random.count(1, 4),
                result,
                duration,
            }
        });
        JobCommand::StoreSteps(QUEUE.into(), steps.collect())
    }

    /// Draws the request of a sender or an operator.
    fn manage(&mut self) -> JobCommand {
        let random = &mut self.driver.streams.workload;
        let jobs: Vec<_> = self.stored.jobs.values().collect();
        let Some(job) = random.pick(&jobs).filter(|_| jobs.len() > 2) else {
            return JobCommand::Send(QUEUE.into(), vec![NewJob::default()]);
        };
        let (id, name, discards) = (job.row.id, random.one_of(&NAMES), random.chance(500));
        match (random.below(30), job.state()) {
            _ if *job.queue == *DEAD => {
                let mut redrive = Redrive::default();
                redrive.ids = jobs.iter().filter(|own| *own.queue == *DEAD).map(|own| own.row.id).collect();
                JobCommand::Redrive(DEAD.into(), redrive)
            }
            (0, _) | (3..10, JobState::Failed) => settle(JobAction::Delete, id, |_| {}),
            (10..20, JobState::Failed) => {
                settle(JobAction::Retry, id, |target| target.discard_steps = discards)
            }
            (10.., JobState::Cancelled) => {
                settle(JobAction::Resume, id, |target| target.discard_steps = discards)
            }
            (1, _) => settle(JobAction::Cancel, id, |_| {}),
            (2, _) if discards => {
                let fail = |id| (QUEUE.into(), id, JobAction::FailTerminal);
                JobCommand::SettleEach(jobs.iter().take(2).map(|own| fail(own.row.id)).collect())
            }
            (2, _) => settle(JobAction::FailTerminal, id, |_| {}),
            (3..7, _) => JobCommand::Wake(QUEUE.into(), id, random.chance(500).then(|| name.into())),
            (7..18, _) => JobCommand::Steps(QUEUE.into(), id, 0),
            _ => {
                let data = format!("\"{name}{}\"", random.below(8));
                let (data, idempotency_key) = (Some(data.as_str().into()), Some(data.into()));
                JobCommand::Signal(
                    QUEUE.into(),
                    Box::new(NewSignal { id, name: name.into(), data, idempotency_key }),
                )
            }
        }
    }

    /// Returns a job's stored steps, unless those that a response describes may have been discarded since.
    fn journal(&self, id: JobId) -> Option<Vec<StepView>> {
        let job = self.stored.find(QUEUE, id).filter(|job| journals::resets(job) == 0)?;
        Some(journals::steps(&self.stored, job))
    }

    /// Checks that the outcome of a step is durable when it is returned.
    fn check_returned(&self, id: JobId, step: &StepView) -> Verdict {
        let stored = self.journal(id).filter(|_| step.row.state != StepState::Pending);
        let has_it = |steps: &Vec<_>| steps.contains(step) || steps.contains(&journals::superseded(step));
        demand!(stored.as_ref().is_none_or(has_it), "{step:?} is not among {stored:?}");
        Ok(())
    }

    fn step_stored(&mut self, new: &NewStep, outcome: StepStored) -> Verdict {
        let (event, step) = match outcome {
            StepStored::Found(step) => ("repeated steps", Some(step)),
            StepStored::Refused(_) => ("refused steps", None),
            StepStored::Stale => ("stale steps", None),
            StepStored::Stored(step) => {
                ("steps", Some(StepView { result: new.result.clone().or(step.result), ..step }))
            }
        };
        self.driver.note(event);
        let Some(step) = step else { return Ok(()) };
        let held = self.held.iter_mut().find(|held| (held.id, held.generation) == (new.id, new.generation));
        match held {
            Some(held) if step.row.state == StepState::Pending => held.pending.push(step.number),
            Some(held) if step.row.kind == StepKind::Wait => held.ended_wait = Some(step.number),
            _ => {}
        }
        demand!(!step.row.superseded, "a worker was given {step:?}");
        self.check_returned(new.id, &step)
    }
}
