//! A simulation of application transactions that send messages and settle leases together with their
//! handlers' writes. They stay open past lease expiry, commit late or roll back, while the owner fails,
//! crashes or is replaced.
//!
//! Its model (`transactions/ledger.rs`) is small and strict: a committed message is delivered, and never again once
//! its handler's writes have committed. The main model (`auditor.rs`) does not cover such transactions.
//!
//! This is a separate simulation with one queue. It does not cover restores, topics, uploads or dead letters.

mod failure;
mod ledger;
mod work;

use std::collections::BTreeMap;

use millpond_rules::Command;
use millpond_rules::queue::CreateQueue;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::time::Timestamp;
use millpond_runtime::environment::{Action, Ticket};
use millpond_store::MemoryAppTransaction;

use crate::auditor::{Breach, Verdict, demand};
use crate::disk::PlainDisk;
use crate::driver::Driver;
use crate::invariants;
use crate::io::Event;
use crate::opening::Features;
use crate::random::Streams;
use crate::settings::draw_settings;
use crate::trace::Trace;
use crate::workload::Theme;

use ledger::{HeldLease, Ledger, Written};

pub(crate) const QUEUE: &str = "jobs";
/// The number of steps with faults.
const STEPS: u64 = 1_500;
/// The number of steps within which everything must drain.
const DRAIN_STEPS: u64 = 60_000;
/// The number of steps between invariant checks.
const CHECK_EVERY: u64 = 24;

/// The coverage of a run, so that a run in which nothing happens cannot pass.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionCoverage {
    /// Messages that were sent by committed transactions.
    pub sent: u64,
    /// Leases that were settled by committed transactions.
    pub settled: u64,
    /// Transactions that ended after the lease that they settle had expired.
    pub late: u64,
    /// Transactions that were rolled back.
    pub rolled_back: u64,
    /// Messages rejected at intake.
    pub refused: u64,
    /// Failures of the owner.
    pub failures: u64,
}

/// An open transaction.
pub(crate) struct Open {
    app: MemoryAppTransaction,
    written: Written,
}

/// The state of one run.
pub(crate) struct World {
    pub(crate) driver: Driver,
    tickets: BTreeMap<Ticket, Command>,
    open: Vec<Open>,
    held_leases: Vec<HeldLease>,
    ledger: Ledger,
    steps: u64,
    pub(crate) met: TransactionCoverage,
}

impl World {
    pub(crate) fn new(seed: u64, trace: Trace) -> Result<Self, Breach> {
        let mut streams = Streams::new(seed);
        let mut settings = draw_settings(&mut streams.settings, Theme::Queues);
        // Quotas never reject SQL sends, and other sends are not under test here.
        settings.core.messages = u64::MAX;
        settings.core.bytes = u64::MAX;
        settings.core.chunk_bytes = settings.core.chunk_bytes.max(60);
        Ok(Self {
            driver: Driver::start(
                streams,
                settings,
                Features::Records,
                trace,
                Box::new(PlainDisk::default()),
            )?,
            tickets: BTreeMap::new(),
            open: Vec::new(),
            held_leases: Vec::new(),
            ledger: Ledger::default(),
            steps: 0,
            met: TransactionCoverage::default(),
        })
    }

    /// Runs with faults, then drains.
    pub(crate) fn live(&mut self) -> Verdict {
        let create = CreateQueue {
            name: QUEUE.into(),
            start: Default::default(),
            spec: QueueSpec { attempt_limit: None, retention: None, ..QueueSpec::default() },
            annotations: "{}".into(),
            validate_only: false,
        };
        self.submit(Command::CreateQueue(create));
        self.come_to_rest()?;
        self.allow_settle()?;
        self.come_to_rest()?;
        while self.steps < STEPS {
            self.act()?;
            self.break_something()?;
            self.step()?;
        }
        self.drain()
    }

    pub(crate) fn submit(&mut self, command: Command) {
        self.tickets.insert(self.driver.submit(command.clone()), command);
    }

    /// Advances the clock, delivers I/O results and runs the owner.
    pub(crate) fn step(&mut self) -> Verdict {
        self.steps += 1;
        self.driver.clock.tick(&mut self.driver.streams.latency);
        for _ in 0..self.driver.streams.latency.below(6) {
            if let Some(event) = self.driver.open.io.advance(&mut self.driver.streams.latency) {
                self.handle(event)?;
            }
        }
        let actions = self.driver.round();
        self.carry_out(actions)?;
        if self.steps.is_multiple_of(CHECK_EVERY) {
            invariants::check(&self.driver.open.environment, &self.driver.dump()?, &self.driver.settings)?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Verdict {
        match self.driver.deliver(event) {
            Ok(actions) => self.carry_out(actions),
            Err(failure) => self.commit_failed(&failure),
        }
    }

    fn carry_out(&mut self, actions: Vec<Action>) -> Verdict {
        for action in actions {
            if let Some(Action::Answer(ticket, answer)) = self.driver.start_io(action) {
                self.answered(ticket, &answer)?;
            }
        }
        Ok(())
    }

    /// Runs until nothing is in flight.
    fn come_to_rest(&mut self) -> Verdict {
        for _ in 0..DRAIN_STEPS {
            self.step()?;
            if self.driver.open.environment.is_quiet() && self.tickets.is_empty() && self.driver.is_idle() {
                return Ok(());
            }
        }
        Err(Breach(format!("it never comes to rest: {:?}", self.tickets)))
    }

    /// Stops the faults, ends the transactions, and checks that all work finishes.
    fn drain(&mut self) -> Verdict {
        self.heal()?;
        while let Some(open) = self.open.pop() {
            self.end(open)?;
        }
        self.come_to_rest()?;
        let dump = self.driver.dump()?;
        demand!(dump.external.is_empty(), "left in the intake: {:?}", dump.external);
        for _ in 0..DRAIN_STEPS {
            if self.ledger.is_done() {
                break;
            }
            if self.tickets.is_empty() {
                self.finish_or_lease()?;
            }
            self.step()?;
        }
        self.come_to_rest()?;
        let dump = self.driver.dump()?;
        self.met.refused = self.ledger.settle_with(&dump)?;
        let left: Vec<_> = dump.claims.iter().collect();
        demand!(left.is_empty() || !self.ledger.is_done(), "keys of leases are left: {left:?}");
        invariants::check(&self.driver.open.environment, &dump, &self.driver.settings)
    }

    fn begin_transaction(&self) -> MemoryAppTransaction {
        self.driver.disk.begin_transaction().expect("the memory store has transactions")
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.driver.open.environment.stamp()
    }
}
