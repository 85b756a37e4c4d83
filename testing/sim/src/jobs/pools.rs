//! A simulation of work pools: atomic commits, stops, bulk cancellation and unreliable workers, under every fault.
//!
//! No job is ever deleted here, so `model.rs` can check exact rules after each commit.

mod model;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_rules::job::{Fetch, JobQueueChange, Policy, Span};
use millpond_rules::queue::UpdateQueue;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome, Rejection};
use millpond_runtime::environment::{Action, Ticket};

use super::entries;
use super::stored::Stored;
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::{Backup, Driver, Simulation};
use crate::invariants;
use model::Model;
use workload::Workload;

const POOLS: [&str; 2] = ["a", "b"];
/// The `on_complete` queue of both pools.
const DONE: &str = "done";
/// The number of steps with faults.
const STEPS: u64 = 700;

/// A request without a response.
#[derive(Debug)]
struct Call {
    request: Command,
    /// Whether its steps are durable.
    applied: bool,
    abandoned: bool,
}

impl Call {
    fn is_fetch(&self) -> bool {
        matches!(self.request, Command::Job(JobCommand::Fetch(..)))
    }
}

pub(crate) struct World {
    driver: Driver,
    backup: Option<(Backup, Model)>,
    calls: BTreeMap<Ticket, Call>,
    workload: Workload,
    stored: Stored,
    model: Model,
}

impl Simulation for World {
    fn new(driver: Driver) -> Self {
        Self {
            workload: Workload::new(driver.streams.workload.clone()),
            driver,
            backup: None,
            calls: BTreeMap::new(),
            stored: Stored::default(),
            model: Model::default(),
        }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.set_up()?;
        for _ in 0..STEPS {
            if self.calls.len() < 8 && self.driver.streams.ids.chance(500) {
                let command = self.workload.command(&self.stored);
                self.submit(Command::Job(command));
            }
            self.step_with_faults()?;
            // A cancellation spans only a few commits, so the driver's own crashes rarely interrupt one.
            let is_cancelling = self.stored.queues.values().any(|row| row.cancel_before.is_some());
            if is_cancelling && self.driver.streams.faults.chance(100) {
                self.driver.note("crashes while cancelling");
                self.crash()?;
                self.rest()?;
            } else if self.driver.streams.faults.chance(15) {
                self.rest()?;
            }
        }
        self.drain()
    }

    fn check_commit(&mut self) -> Verdict {
        let after = Stored::read(self.driver.dump()?)?;
        entries::check(&after)?;
        self.model.committed(&self.stored, &after, &mut self.calls, &mut self.driver.coverage)?;
        self.stored = after;
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        match action {
            Action::Answer(ticket, answer) => self.answered(ticket, &answer.outcome),
            _ => Err(Breach(format!("unexpected {action:?}"))),
        }
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.calls.retain(|ticket, _| !is_lost(*ticket));
        self.stored = Stored::read(self.driver.dump()?)?;
        Ok(())
    }

    fn back_up(&mut self) {
        self.backup = Some((self.driver.back_up(), self.model.clone()));
    }

    fn restore(&mut self) -> Verdict {
        let Some((backup, model)) = self.backup.take() else { return Ok(()) };
        self.model = model;
        self.restore_from(backup)
    }

    fn abandon(&mut self, nth: usize) {
        let mut fetches = self.calls.iter_mut().filter(|(_, call)| call.is_fetch());
        let Some((ticket, call)) = fetches.nth(nth) else { return };
        call.abandoned = true;
        self.driver.open.environment.abandon(*ticket);
    }
}

impl World {
    fn set_up(&mut self) -> Verdict {
        for name in POOLS.into_iter().chain([DONE]) {
            let mut change = JobQueueChange::default();
            change.options.delete_after = Some(Span::ZERO);
            self.submit(Command::Job(JobCommand::CreateQueue {
                queue: name.into(),
                policy: Policy::Standard,
                settings: change.into(),
            }));
        }
        self.rest()?;
        let limit = self.driver.streams.settings.count(1, 5);
        self.limit_pools(Some(limit))
    }

    fn limit_pools(&mut self, concurrency_max: Option<u32>) -> Verdict {
        for row in self.stored.dump.queues.clone().iter().filter(|row| *row.name != *DONE) {
            self.submit(Command::UpdateQueue(UpdateQueue {
                name: row.name.clone(),
                spec: QueueSpec { concurrency_max, ..row.spec.clone() },
                annotations: row.annotations.clone(),
                etag: None,
                allow_missing: false,
                validate_only: false,
            }));
        }
        self.rest()
    }

    fn submit(&mut self, request: Command) {
        let ticket = self.driver.submit(request.clone());
        self.calls.insert(ticket, Call { request, applied: false, abandoned: false });
    }

    fn answered(&mut self, ticket: Ticket, outcome: &Outcome) -> Verdict {
        let call = self.driver.end_call(&mut self.calls, ticket, outcome)?;
        if !call.request.is_task() {
            demand!(matches!(outcome, Outcome::Queue(_)), "{call:?} got {outcome:?}");
            return Ok(());
        }
        let is_committed = matches!(outcome, Outcome::Job(JobOutcome::Committed(_)));
        demand!(call.applied == is_committed, "{call:?} got {outcome:?}");
        if matches!(outcome, Outcome::Rejected(Rejection::JobStale(_))) {
            self.driver.note("stale commits");
        }
        if let Command::Job(JobCommand::Fetch(pool, _)) = &call.request
            && !call.abandoned
        {
            self.workload.hold(pool, outcome.jobs());
        }
        Ok(())
    }

    /// Runs the server with the clock stopped until it is idle.
    fn rest(&mut self) -> Verdict {
        self.run_until_idle()?;
        self.calls.retain(|_, call| !call.abandoned);
        demand!(self.calls.values().all(Call::is_fetch), "a request gets no response: {:?}", self.calls);
        self.model.check_idle(&self.stored)?;
        invariants::check(&self.driver.open.environment, &self.stored.dump, &self.driver.settings)
    }

    /// Stops the faults, and checks that every job that was spared can still be fetched.
    fn drain(&mut self) -> Verdict {
        self.driver.next_fault.set(None);
        self.rest()?;
        // These waits end the long polls, then their leases, and then the retry delays.
        for _ in 0..3 {
            self.driver.clock.pass(Duration::from_secs(600));
            self.rest()?;
        }
        self.limit_pools(None)?;
        for pool in POOLS {
            let mut fetch = Fetch::default();
            fetch.max_jobs = 1_000;
            self.submit(Command::Job(JobCommand::Fetch(pool.into(), fetch)));
        }
        self.rest()?;
        let left = self.stored.jobs.values().find(|job| *job.queue != *DONE && job.state().is_queued());
        demand!(left.is_none(), "a fetch did not lease {left:?}");
        Ok(())
    }
}
