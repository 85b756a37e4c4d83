//! A simulation of viewers that follow jobs, while workers emit chunks and operators retry, redrive and delete the jobs.
//!
//! A viewer can reconnect from any event that it has received, and gets no chunk twice. Whenever the server is idle, each
//! viewer shows its job's text, progress and state, so it has missed neither a chunk nor a wake-up.

mod model;
mod operators;
mod polls;
mod viewer;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::job::{JobId, NewReport};
use millpond_rules::{Command, JobCommand, Outcome};
use millpond_runtime::environment::{Action, Ticket};

use self::model::Model;
use self::viewer::Viewer;
use self::workers::Run;
use super::client::{Request, SerialClient};
use super::entries;
use super::stored::Stored;
use crate::auditor::{Breach, Verdict};
use crate::driver::{Backup, Driver, Simulation};
use crate::invariants;
use crate::opening::scarce_memory;

const QUEUE: &str = "q";
const DEAD: &str = "dead";
const ROUNDS: u64 = 250;

pub(crate) struct World {
    driver: Driver,
    /// The polls whose viewers have left. They may still get a response.
    abandoned: BTreeSet<Ticket>,
    backup: Option<(Backup, Model)>,
    /// The last number that was used for a payload, a chunk or a report.
    drawn: u64,
    model: Model,
    /// The viewers that wait for a response.
    polls: BTreeMap<Ticket, Vec<Viewer>>,
    /// The last report that a worker sent.
    report: NewReport,
    request: Request,
    runs: Vec<Run>,
    stored: Stored,
    /// The viewers that have no poll in flight.
    viewers: Vec<Viewer>,
}

impl Simulation for World {
    fn new(driver: Driver) -> Self {
        let (abandoned, backup, drawn, model, polls, report, request, runs, stored, viewers) =
            Default::default();
        Self { driver, abandoned, backup, drawn, model, polls, report, request, runs, stored, viewers }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.limit_memory();
        self.viewers.extend((1..=polls::VIEWERS).map(|id| Viewer::new(JobId(id))));
        for _ in 0..ROUNDS {
            self.create_queues()?;
            self.vary_viewers();
            if self.driver.streams.workload.chance(600) {
                self.poll(|_| true);
            }
            if self.driver.streams.workload.chance(800) {
                self.work()?;
            } else {
                self.manage()?;
            }
            if self.driver.streams.workload.chance(300) {
                self.check_viewers()?;
            }
        }
        self.check_viewers()?;
        invariants::check(&self.driver.open.environment, &self.stored.dump, &self.driver.settings)
    }

    fn check_commit(&mut self) -> Verdict {
        let before = std::mem::take(&mut self.stored);
        let after = Stored::read(self.driver.dump()?)?;
        entries::check(&after)?;
        model::check_entries(&after)?;
        polls::check_replacements(&before, &after)?;
        self.update_model(&before, &after)?;
        self.stored = after;
        self.redirect_viewers(&before);
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        match action {
            Action::Answer(ticket, answer) if self.polls.contains_key(&ticket) => {
                self.polled(ticket, answer.outcome)
            }
            Action::Answer(ticket, _) if self.abandoned.remove(&ticket) => Ok(()),
            other => self.request.receive(other),
        }
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.limit_memory();
        self.polls.retain(|ticket, viewers| {
            if is_lost(*ticket) {
                self.viewers.append(viewers);
            }
            !viewers.is_empty()
        });
        self.repeat_if_lost(is_lost);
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
        if let Some(ticket) = self.polls.keys().nth(nth).copied() {
            self.viewers.extend(self.polls.remove(&ticket).into_iter().flatten());
            self.abandoned.insert(ticket);
            self.driver.open.environment.abandon(ticket);
            self.driver.note("abandoned polls");
        }
    }
}

impl SerialClient for World {
    fn in_flight(&mut self) -> &mut Request {
        &mut self.request
    }
}

impl World {
    fn call(&mut self, command: JobCommand) -> Result<Outcome, Breach> {
        self.request(&Command::Job(command))
    }

    fn limit_memory(&mut self) {
        if self.driver.settings.core.cached_rows % 2 == 1 {
            self.driver.open.environment.limit_memory(scarce_memory());
        }
    }

    fn next_number(&mut self) -> u64 {
        self.drawn += 1;
        self.drawn
    }
}
