//! A simulation of queues that share named limits, and whose jobs call an API that has outages.
//!
//! Workers fetch concurrently. One client makes all other requests in turn, so a commit holds at most one of those.
//! Each commit is checked against the models in `windows.rs`, `concurrency.rs`, `holds.rs` and `breakers.rs`. Periods
//! with faults alternate with calm ones, in which `progress.rs` checks that jobs start.

mod breakers;
mod concurrency;
mod handlers;
mod holds;
mod operators;
mod progress;
mod windows;
mod workers;

use millpond_rules::job::{JobAction, LimitSettings};
use millpond_rules::record::Record;
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome, Rejection};
use millpond_runtime::environment::{Action, Ticket};

use super::client::{Request, SerialClient};
use super::entries;
use super::stored::{Job, Stored};
use crate::auditor::{Breach, Verdict};
use crate::driver::{Driver, Simulation};
use crate::random::Random;

const FAIR: &str = "fair";
const FIFO: &str = "fifo";
const QUEUES: [&str; 3] = [FAIR, FIFO, "plain"];
/// The queues mostly use the first.
const LIMITS: [&str; 2] = ["shared", "spare"];
const GROUPS: [Option<&str>; 3] = [None, Some("g"), Some("h")];
/// The highest cost and maximum, in a run's unit.
const UNITS_MAX: u64 = 10;
const PERIODS: usize = 3;
const ROUNDS_PER_PERIOD: usize = 70;

impl Job {
    fn cost(&self) -> u64 {
        self.row.settings.cost.unwrap_or(1)
    }
}

impl Stored {
    fn limit(&self, name: &str) -> Option<LimitSettings> {
        self.dump.records.iter().find_map(|record| match record {
            Record::Limit(row) if *row.name == *name => Some(row.settings),
            _ => None,
        })
    }

    fn limit_of(&self, queue: &str) -> Option<(&str, LimitSettings)> {
        let name = self.queues.get(queue)?.limit.as_deref()?;
        Some((name, self.limit(name)?))
    }
}

struct Commit<'a> {
    before: &'a Stored,
    after: &'a Stored,
    request: Option<&'a JobCommand>,
}

impl<'a> Commit<'a> {
    /// Iterates over the jobs that it has leased, even if they have also ended.
    fn started(&self) -> impl Iterator<Item = &'a Job> {
        self.after.jobs.values().filter(|job| match self.before.jobs.get(&job.order()) {
            Some(was) => was.delivery.lease_generation != job.delivery.lease_generation,
            None => job.lease().is_some(),
        })
    }

    /// Returns the limit that a job's queue has used throughout.
    fn limit_of(&self, job: &Job) -> Option<&'a str> {
        let [old, new] = [self.before, self.after].map(|stored| Some(stored.limit_of(&job.queue)?.0));
        new.filter(|_| old == new)
    }

    fn action_on(&self, job: &Job) -> Option<JobAction> {
        let JobCommand::Settle(_, settle) = self.request? else { return None };
        settle.jobs.iter().any(|target| target.id == job.row.id).then_some(settle.action)
    }
}

pub(crate) struct World {
    driver: Driver,
    random: Random,
    stored: Stored,
    request: Request,
    command: Option<JobCommand>,
    /// Whether requests meet no faults and take no time.
    is_calm: bool,
    /// The factor of all costs and maximums.
    unit: u64,
    /// Whether the limits of this run can have a concurrency.
    has_concurrency: bool,
    /// The groups for which the API is down.
    outage: &'static [Option<&'static str>],
    workers: Vec<workers::Process>,
    windows: windows::Windows,
    holds: holds::Holds,
    breakers: breakers::Breakers,
}

impl Simulation for World {
    fn new(mut driver: Driver) -> Self {
        let seed = driver.streams.workload.bits();
        let mut random = Random::new(seed, "limits");
        Self {
            has_concurrency: Random::new(seed, "concurrency").chance(500),
            unit: random.one_of(&[1, 1, 100_000_000_000]),
            workers: workers::draw(&mut random),
            driver,
            random,
            stored: Stored::default(),
            request: Request::default(),
            command: None,
            is_calm: true,
            outage: &[],
            windows: windows::Windows::default(),
            holds: holds::Holds::default(),
            breakers: breakers::Breakers::default(),
        }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.driver.settings.core.messages = u64::MAX;
        self.driver.settings.core.waiters = self.workers.len() * 2;
        self.driver.reopen()?;
        self.create()?;
        for _ in 0..PERIODS {
            self.is_calm = false;
            self.outage = self.random.one_of(&[&[], &GROUPS[..], &GROUPS[..], &GROUPS[1..2]]);
            for _ in 0..ROUNDS_PER_PERIOD {
                self.poll(600);
                match self.random.below(20) {
                    0..14 => self.work(),
                    14 if self.random.chance(300) => self.crash(),
                    _ => self.operate(),
                }?;
            }
            self.stop_faults()?;
            self.is_calm = true;
            self.rest()?;
        }
        self.drain()?;
        self.contend()?;
        if self.random.chance(500) {
            self.contend_while_busy()?;
        }
        self.delete()
    }

    fn check_commit(&mut self) -> Verdict {
        let after = Stored::read(self.driver.dump()?)?;
        let commit = Commit { before: &self.stored, after: &after, request: self.command.as_ref() };
        self.windows.check_commit(&commit, &mut self.driver)?;
        concurrency::check_commit(&commit, &mut self.driver)?;
        self.holds.check_commit(&commit)?;
        self.breakers.check_commit(&commit, &mut self.driver)?;
        entries::check(&after)?;
        self.stored = after;
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        match action {
            Action::Answer(ticket, answer) if !matches!(self.request, Request::Sent(own) if own == ticket) => {
                self.workers.iter_mut().try_for_each(|worker| worker.receive(ticket, &answer.outcome))
            }
            _ => self.request.receive(action),
        }
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.workers.iter_mut().for_each(|worker| worker.forget_if_lost(&is_lost));
        self.repeat_if_lost(is_lost);
        Ok(())
    }

    fn abandon(&mut self, nth: usize) {
        self.workers[nth].disconnect(&mut self.driver);
    }

    /// A restore would undo starts that the models have seen.
    fn back_up(&mut self) {}
}

impl SerialClient for World {
    fn in_flight(&mut self) -> &mut Request {
        &mut self.request
    }
}

impl World {
    fn send(&mut self, command: &Command) -> Result<Outcome, Breach> {
        if self.is_calm {
            self.request = Request::Sent(self.driver.submit(command.clone()));
            self.run_until_idle()?;
        }
        self.request(command)
    }

    /// Returns `None` if the request is refused for a cost above the maximum.
    fn call(&mut self, command: JobCommand) -> Result<Option<JobOutcome>, Breach> {
        self.command = Some(command.clone());
        let outcome = self.send(&Command::Job(command))?;
        match (self.command.take(), outcome) {
            (_, Outcome::Job(outcome)) => Ok(Some(outcome)),
            (_, Outcome::Rejected(Rejection::OutOfRange { field: "cost", .. })) => {
                self.driver.note("refused costs");
                Ok(None)
            }
            (command, other) => Err(Breach(format!("{command:?} returns {other:?}"))),
        }
    }

    fn perform(&mut self, command: JobCommand) -> Verdict {
        self.call(command).map(drop)
    }
}
