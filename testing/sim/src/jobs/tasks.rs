//! A simulation of declarations and batch uploads, under crashes and failed commits.
//!
//! One client repeats each request until it gets a response, so the models are exact, while the server's passes through
//! its backlog overlap with the next requests. `declarations.rs` checks the options with which each job starts, and
//! `uploads.rs` that a batch accounts for every job that is offered to it.

mod declarations;
mod names;
mod uploads;

use millpond_rules::job::{Fetch, JobAction, JobState};
use millpond_rules::{Command, JobCommand, Outcome};
use millpond_runtime::environment::{Action, Ticket};

use super::client::{Request, SerialClient};
use super::stored::Stored;
use super::{batches, entries};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::{Driver, Simulation};
use crate::invariants;
use crate::random::Random;

const QUEUE: &str = "tasks";
/// The queue of final jobs.
const FINAL: &str = "final";
const REQUESTS: usize = 120;

pub(crate) struct World {
    driver: Driver,
    random: Random,
    stored: Stored,
    request: Request,
    model: declarations::Model,
    upload: uploads::Upload,
}

impl Simulation for World {
    fn new(mut driver: Driver) -> Self {
        Self {
            random: Random::new(driver.streams.workload.bits(), "tasks"),
            driver,
            stored: Stored::default(),
            request: Request::Unsent,
            model: declarations::Model::default(),
            upload: uploads::Upload::default(),
        }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        // Until its first transaction, the memory store reports that applications cannot write to it.
        drop(self.driver.disk.begin_transaction());
        self.ensure_queues()?;
        for _ in 0..REQUESTS {
            match self.random.below(20) {
                0..3 => self.declare(),
                3 => self.operate(),
                4..7 => self.send_job(),
                7 => self.send_message(),
                8..12 => self.upload(),
                12..15 => self.fetch(),
                15..19 => self.settle(),
                _ => self.rest().and_then(|()| self.check_names()),
            }?;
        }
        self.rest()
    }

    fn check_commit(&mut self) -> Verdict {
        let after = Stored::read(self.driver.dump()?)?;
        entries::check(&after)?;
        batches::check_entries(&after)?;
        self.check_starts(&after)?;
        self.stored = after;
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        self.request.receive(action)
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.repeat_if_lost(is_lost);
        self.stored = Stored::read(self.driver.dump()?)?;
        if self.stored.queues.values().any(|queue| queue.is_converting()) {
            self.driver.note("interrupted conversions");
        }
        Ok(())
    }

    /// A restore would undo requests that the models have seen acknowledged.
    fn back_up(&mut self) {}
}

impl SerialClient for World {
    fn in_flight(&mut self) -> &mut Request {
        &mut self.request
    }
}

impl World {
    fn job_request(&mut self, command: JobCommand) -> Result<Outcome, Breach> {
        self.request(&Command::Job(command))
    }

    fn fetch(&mut self) -> Verdict {
        let mut fetch = Fetch::default();
        fetch.max_jobs = self.random.size(1, 3);
        self.job_request(JobCommand::Fetch(QUEUE.into(), fetch)).map(drop)
    }

    /// Ends every attempt, and changes a few other jobs.
    fn settle(&mut self) -> Verdict {
        use JobAction::{Cancel, Complete, Fail, FailTerminal, Release, Resume, Retry};
        let mut jobs = Vec::new();
        for job in self.stored.jobs.values().filter(|job| *job.queue == *QUEUE) {
            let action = match job.state() {
                JobState::Active => self.random.one_of(&[Complete, Fail, FailTerminal, Release]),
                _ if self.random.chance(100) => self.random.one_of(&[Cancel, Resume, Retry]),
                _ => continue,
            };
            jobs.push((QUEUE.into(), job.row.id, action));
        }
        self.job_request(JobCommand::SettleEach(jobs)).map(drop)
    }

    fn rest(&mut self) -> Verdict {
        self.run_until_idle()?;
        let queue = &self.stored.queues[QUEUE];
        demand!(!queue.is_converting() && queue.deleted_batches.is_empty(), "work is left in {queue:?}");
        self.check_backlog()?;
        invariants::check(&self.driver.open.environment, &self.stored.dump, &self.driver.settings)
    }
}
