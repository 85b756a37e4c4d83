//! A simulation of publishing and subscriptions, with failing commits and crashes.
//!
//! Clients retry each request until it gets a response. Subscriptions change between bursts of publishes,
//! usually while earlier fan-outs are unfinished. In the end every queue must hold each event exactly once
//! per subscription that matched it, with the bursts in order.

mod model;

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_rules::{Command, EventCommand, Outcome, Rejection, Stamp};
use millpond_runtime::environment::{Action, EnvironmentSettings, Ticket};
use millpond_store::{MemoryDisk, StoreErrorKind};

use crate::auditor::{Breach, Verdict, demand};
use crate::clock::SimClock;
use crate::faults::{NextFault, draw_commit_fault};
use crate::invariants;
use crate::io::{Event, ReadRequest};
use crate::opening::{ENVIRONMENT, Opening, open};
use crate::random::Streams;
use crate::settings::draw_settings;
use crate::workload::Theme;
use model::Model;

const ROUNDS: u64 = 25;
/// The number of steps within which any request or fan-out must finish.
const STEPS_MAX: u64 = 50_000;

/// The coverage of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct FanOutCoverage {
    /// Messages copied into queues.
    pub copies: usize,
    /// Restarts that found an unfinished fan-out.
    pub interrupted: usize,
}

pub(crate) struct World {
    streams: Streams,
    clock: SimClock,
    settings: EnvironmentSettings,
    disk: MemoryDisk,
    next_fault: NextFault,
    open: Opening,
    unanswered: BTreeMap<Ticket, Command>,
    next_ticket: Ticket,
    model: Model,
    coverage: FanOutCoverage,
}

impl World {
    pub(crate) fn run(seed: u64) -> Result<FanOutCoverage, Breach> {
        let mut streams = Streams::new(seed);
        let mut settings = draw_settings(&mut streams.settings, Theme::Queues);
        (settings.core.messages, settings.core.bytes) = (u64::MAX, u64::MAX);
        let (disk, clock, next_fault) = (MemoryDisk::new(), SimClock::default(), NextFault::default());
        let open = open(&disk, &next_fault, &clock, settings)?;
        let mut world = Self {
            streams,
            clock,
            settings,
            disk,
            next_fault,
            open,
            unanswered: BTreeMap::new(),
            next_ticket: 1,
            model: Model::default(),
            coverage: FanOutCoverage::default(),
        };
        world.call(Model::set_up())?;
        for _ in 0..ROUNDS {
            for request in world.model.change(&mut world.streams.ids) {
                world.call(vec![request])?;
            }
            let burst = world.model.burst(&mut world.streams.ids);
            world.call(burst)?;
        }
        world.run_until(|world| {
            world.open.io.is_idle() && world.open.environment.is_quiet() && !world.has_fan_out()
        })?;
        world.coverage.copies = world.model.check(&world.disk.dump(ENVIRONMENT))?;
        Ok(world.coverage)
    }

    fn has_fan_out(&self) -> bool {
        self.disk
            .dump(ENVIRONMENT)
            .records
            .iter()
            .any(|record| matches!(record, millpond_rules::record::Record::FanOut(_)))
    }

    /// Submits requests and waits for all their responses.
    fn call(&mut self, requests: Vec<Command>) -> Verdict {
        requests.into_iter().for_each(|request| self.submit(request));
        self.run_until(|world| world.unanswered.is_empty())?;
        invariants::check(&self.open.environment, &self.disk.dump(ENVIRONMENT), &self.settings)
    }

    fn submit(&mut self, request: Command) {
        self.next_ticket += 1;
        self.open.environment.submit(self.next_ticket, request.clone());
        self.unanswered.insert(self.next_ticket, request);
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Verdict {
        for _ in 0..STEPS_MAX {
            if is_done(self) {
                return Ok(());
            }
            self.step()?;
        }
        Err(Breach(format!("no progress; unanswered: {:?}", self.unanswered)))
    }

    fn step(&mut self) -> Verdict {
        self.clock.tick(&mut self.streams.latency);
        if self.streams.faults.chance(15) {
            self.next_fault.set(draw_commit_fault(&mut self.streams.faults));
        }
        if self.streams.faults.chance(20) {
            (0..self.streams.faults.below(3)).for_each(|_| self.open.io.write());
            return self.restart();
        }
        let mut actions = Vec::new();
        let environment = &mut self.open.environment;
        match self.open.io.advance(&mut self.streams.latency) {
            Some(Event::Committed(commit)) => environment.committed(commit, &mut actions),
            Some(Event::Failed(failure)) => {
                demand!(failure.error.kind != StoreErrorKind::Corrupt, "an invalid commit: {failure:?}");
                return self.restart();
            }
            Some(Event::Rows(id, rows)) => environment.rows_read(id, rows),
            Some(Event::Contents(id, contents)) => environment.contents_read(id, contents, &mut actions),
            Some(Event::Page(id, page)) => environment.page_read(id, page),
            Some(Event::External(id, page)) => environment.external_read(id, page),
            None => {}
        }
        let now = self.open.stamps.advance(self.clock.read());
        if self.streams.latency.chance(700) && environment.has_work(now) {
            environment.step(&Stamp { now, entropy: self.streams.ids.bits() }, &mut actions);
        }
        actions.into_iter().try_for_each(|action| self.carry_out(action))
    }

    fn carry_out(&mut self, action: Action) -> Verdict {
        let io = &mut self.open.io;
        match action {
            Action::Commit(changes) => io.commit(*changes),
            Action::Rows(id, keys) => io.ask(id, ReadRequest::Rows(keys)),
            Action::Contents(id, messages) => io.ask(id, ReadRequest::Contents(messages)),
            Action::Scan(id, scan) => io.ask(id, ReadRequest::Scan(scan)),
            Action::External(id, limit) => io.ask(id, ReadRequest::External(limit)),
            Action::Alert(_) | Action::Push(_) => {}
            Action::Answer(ticket, answer) => match (self.unanswered.remove(&ticket), answer.outcome) {
                (Some(Command::Event(EventCommand::Publish(publish))), outcome) => {
                    self.model.published(&publish, &outcome)?
                }
                (Some(Command::Event(_)), Outcome::Rejected(rejection)) => {
                    demand!(matches!(rejection, Rejection::SubscriptionAlreadyExists(_)), "{rejection:?}");
                }
                // A repeat may be rejected as already done. One that had no effect fails the final check.
                _ => {}
            },
        }
        Ok(())
    }

    fn restart(&mut self) -> Verdict {
        self.next_fault.set(None);
        self.open.io.release();
        self.clock.pass(Duration::from_secs(1));
        self.open = open(&self.disk, &self.next_fault, &self.clock, self.settings)?;
        self.coverage.interrupted += usize::from(self.has_fan_out());
        std::mem::take(&mut self.unanswered).into_values().for_each(|request| self.submit(request));
        Ok(())
    }
}
