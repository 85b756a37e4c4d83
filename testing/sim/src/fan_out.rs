//! A simulation of publishing and subscriptions, with failing commits and crashes.
//!
//! Clients retry each request until it gets a response. Subscriptions change between bursts of publishes,
//! usually while earlier fan-outs are unfinished. In the end every queue must hold each event exactly once
//! per subscription that matched it, with the bursts in order.

mod model;

use std::collections::BTreeMap;

use millpond_rules::record::Record;
use millpond_rules::{Command, EventCommand, Outcome, Rejection};
use millpond_runtime::environment::{Action, Ticket};
use millpond_store::StoreErrorKind;

use crate::auditor::{Breach, Verdict, demand};
use crate::disk::PlainDisk;
use crate::driver::Driver;
use crate::faults::draw_commit_fault;
use crate::invariants;
use crate::opening::Features;
use crate::random::Streams;
use crate::settings::draw_settings;
use crate::trace::Trace;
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
    pub(crate) driver: Driver,
    unanswered: BTreeMap<Ticket, Command>,
    model: Model,
    coverage: FanOutCoverage,
}

impl World {
    pub(crate) fn run(seed: u64) -> Result<FanOutCoverage, Breach> {
        let mut streams = Streams::new(seed);
        let mut settings = draw_settings(&mut streams.settings, Theme::Queues);
        (settings.core.messages, settings.core.bytes) = (u64::MAX, u64::MAX);
        let mut world = Self {
            driver: Driver::start(
                streams,
                settings,
                Features::Records,
                Trace::default(),
                Box::new(PlainDisk::default()),
            )?,
            unanswered: BTreeMap::new(),

            model: Model::default(),
            coverage: FanOutCoverage::default(),
        };
        world.call(Model::set_up())?;
        for _ in 0..ROUNDS {
            for request in world.model.change(&mut world.driver.streams.ids) {
                world.call(vec![request])?;
            }
            let burst = world.model.burst(&mut world.driver.streams.ids);
            world.call(burst)?;
        }
        world.run_until(|world| {
            world.driver.open.io.is_idle() && world.driver.open.environment.is_quiet() && !world.has_fan_out()
        })?;
        world.coverage.copies = world.model.check(&world.driver.dump()?)?;
        Ok(world.coverage)
    }

    fn has_fan_out(&self) -> bool {
        self.driver
            .dump()
            .is_ok_and(|dump| dump.records.iter().any(|record| matches!(record, Record::FanOut(_))))
    }

    /// Submits requests and waits for all their responses.
    fn call(&mut self, requests: Vec<Command>) -> Verdict {
        requests.into_iter().for_each(|request| self.submit(request));
        self.run_until(|world| world.unanswered.is_empty())?;
        invariants::check(&self.driver.open.environment, &self.driver.dump()?, &self.driver.settings)
    }

    fn submit(&mut self, request: Command) {
        self.unanswered.insert(self.driver.submit(request.clone()), request);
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
        self.driver.clock.tick(&mut self.driver.streams.latency);
        if self.driver.streams.faults.chance(15) {
            self.driver.next_fault.set(draw_commit_fault(&mut self.driver.streams.faults));
        }
        if self.driver.streams.faults.chance(20) {
            (0..self.driver.streams.faults.below(3)).for_each(|_| self.driver.open.io.write());
            return self.restart();
        }
        let mut actions = match self
            .driver
            .open
            .io
            .advance(&mut self.driver.streams.latency)
            .map(|event| self.driver.deliver(event))
        {
            Some(Err(failure)) => {
                demand!(failure.error.kind != StoreErrorKind::Corrupt, "an invalid commit: {failure:?}");
                return self.restart();
            }
            Some(Ok(actions)) => actions,
            None => Vec::new(),
        };
        actions.extend(self.driver.round());
        actions.into_iter().try_for_each(|action| self.carry_out(action))
    }

    fn carry_out(&mut self, action: Action) -> Verdict {
        let Some(Action::Answer(ticket, answer)) = self.driver.start_io(action) else { return Ok(()) };
        match (self.unanswered.remove(&ticket), answer.outcome) {
            (Some(Command::Event(EventCommand::Publish(publish))), outcome) => {
                self.model.published(&publish, &outcome)?
            }
            (Some(Command::Event(_)), Outcome::Rejected(rejection)) => {
                demand!(matches!(rejection, Rejection::SubscriptionAlreadyExists(_)), "{rejection:?}");
            }
            // A repeat may be rejected as already done. One that had no effect fails the final check.
            _ => {}
        }
        Ok(())
    }

    fn restart(&mut self) -> Verdict {
        self.driver.reopen()?;
        self.coverage.interrupted += usize::from(self.has_fan_out());
        std::mem::take(&mut self.unanswered).into_values().for_each(|request| self.submit(request));
        Ok(())
    }
}
