//! A simulation of an app and its alerts: producers, hosts, an operator and an alert receiver, under every fault.
//!
//! After each commit, every message must be in a state that the unanswered requests and the clock explain
//! (`messages.rs`), batches and usage must follow the consumers' limits (`batches.rs`, `usage.rs`), and so must the
//! outbox (`alerts.rs`). Responses must agree with what was stored (`responses.rs`). From time to time the clock
//! stops and the server must finish all work that is due (`liveness.rs`).

mod alerts;
mod batches;
mod calls;
mod hosts;
mod liveness;
mod messages;
mod model;
mod responses;
mod stored;
mod usage;
mod workload;

use std::collections::BTreeMap;

use millpond_rules::app::{AppCommand, AppOutcome};
use millpond_rules::job::Span;
use millpond_rules::{Command, Outcome};
use millpond_runtime::environment::{Action, Ticket};

use crate::auditor::{Breach, Verdict};
use crate::driver::{Backup, Driver, Simulation, pause_server};
use crate::invariants;
use crate::random::Random;
use alerts::Receiver;
use calls::{Call, app};
use hosts::{HOSTS, Hosts, lease};
use model::{Commit, Model};
use stored::Stored;
use workload::{QUEUES, Workload};

/// The number of steps with faults.
const STEPS: u64 = 1_500;
/// The number of steps between checks of the server's memory.
const CHECK_EVERY: u64 = 50;
/// The most calls in flight. Without a bound, a server with a tiny cache falls ever further behind.
const CALLS_MAX: usize = 20;

pub(crate) struct World {
    driver: Driver,
    backup: Option<(Backup, Model)>,
    calls: BTreeMap<Ticket, Call>,
    workload: Workload,
    hosts: Hosts,
    receiver: Receiver,
    stored: Stored,
    model: Model,
}

impl Simulation for World {
    fn new(mut driver: Driver) -> Self {
        let seed = driver.streams.workload.bits();
        Self {
            driver,
            backup: None,
            calls: BTreeMap::new(),
            workload: Workload::new(Random::new(seed, "clients")),
            hosts: Hosts::new(Random::new(seed, "hosts")),
            receiver: Receiver::default(),
            stored: Stored::default(),
            model: Model::default(),
        }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.workload.set_up().into_iter().try_for_each(|request| self.call(request))?;
        for step in 1..=STEPS {
            if self.calls.len() < CALLS_MAX {
                self.act();
            }
            self.step_with_faults()?;
            match self.driver.streams.faults.below(1_000) {
                0..20 => self.rest()?,
                20..22 => self.skip_to_midnight(),
                _ => {}
            }
            if step.is_multiple_of(CHECK_EVERY) {
                invariants::check(&self.driver.open.environment, &self.stored.dump, &self.driver.settings)?;
            }
        }
        self.stop_faults()?;
        self.run_until_idle()?;
        let poll = |queue: &'static str| {
            let consuming = self.stored.current().find(|row| row.declaration.consumer(queue).is_some())?;
            Some(app(AppCommand::Lease(lease(queue, consuming.number, Span::seconds(1)))))
        };
        let polls: Vec<_> = QUEUES.into_iter().filter_map(poll).collect();
        pause_server(self, &polls)?;
        self.drain()
    }

    fn check_commit(&mut self) -> Verdict {
        let after = Stored::read(self.driver.dump()?);
        let commit = Commit { before: &self.stored, after: &after, calls: &self.calls };
        self.model.committed(&commit, &mut self.driver)?;
        self.receiver.check(&commit, &mut self.driver)?;
        self.calls.values_mut().for_each(|call| call.witness(&self.stored, &after));
        self.stored = after;
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        match action {
            Action::Alert(dispatch) => self.receiver.dispatched(dispatch, &self.stored),
            Action::Answer(ticket, answer) => {
                let call = self.driver.end_call(&mut self.calls, ticket, &answer.outcome)?;
                if !call.request.is_task() {
                    return self.check_queue_response(&call, &answer.outcome);
                }
                self.check_app_response(&call, &answer.outcome)?;
                self.pass_to_host(&call, &answer.outcome);
                Ok(())
            }
            _ => Err(Breach(format!("unexpected {action:?}"))),
        }
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.calls.retain(|ticket, _| !is_lost(*ticket));
        self.stored = Stored::read(self.driver.dump()?);
        // Those that carry over start again, at a time that can be earlier than the old opening's.
        for call in self.calls.values_mut() {
            let again = Call::new(call.request.clone(), call.host, &self.stored, self.driver.now());
            *call = Call { abandoned: call.abandoned, ..again };
        }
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
        let mut leases = self.calls.iter_mut().filter(|(_, call)| call.lease().is_some());
        let Some((ticket, call)) = leases.nth(nth) else { return };
        call.abandoned = true;
        self.driver.open.environment.abandon(*ticket);
        self.driver.note("abandoned leases");
    }
}

impl World {
    fn act(&mut self) {
        let request = match self.driver.streams.ids.below(100) {
            0..12 => Some(self.workload.send()),
            12..47 => return self.poll(),
            47..72 => return self.settle(),
            // With one change in flight, a commit has at most two versions, caps or settings to consider.
            72..76 if !self.calls.values().any(Call::is_change) => Some(self.workload.change(&self.stored)),
            76..78 => Some(self.workload.read(&self.stored)),
            78..84 => self.receiver.report(&mut self.driver),
            _ => None,
        };
        if let Some(request) = request {
            self.submit(request, None);
        }
    }

    /// Starts a long poll, unless its host already has one on that queue.
    fn poll(&mut self) {
        let random = &mut self.driver.streams.ids;
        let (host, queue) = (random.size(0, HOSTS - 1), random.one_of(&QUEUES));
        // Sometimes a host of the queue's app takes this one's place.
        let consuming = self.stored.current().find(|row| row.declaration.consumer(queue).is_some());
        if let Some(row) = consuming.filter(|_| random.chance(400)) {
            self.hosts.versions[host] = row.number;
        }
        let mut own = self.calls.values().filter(|call| call.host == Some(host) && !call.abandoned);
        if !own.any(|call| call.lease().is_some_and(|lease| *lease.queue == *queue)) {
            let lease = self.hosts.lease(host, queue);
            self.submit(app(AppCommand::Lease(lease)), Some(host));
        }
    }

    /// Sends a host's next settle, sometimes with a retry that races it.
    fn settle(&mut self) {
        let Some(settle) = self.hosts.settle() else { return };
        let request = app(AppCommand::Settle(Box::new(settle)));
        if self.driver.streams.faults.chance(50) {
            self.submit(request.clone(), None);
        }
        self.submit(request, None);
    }

    fn submit(&mut self, request: Command, host: Option<usize>) {
        let ticket = self.driver.submit(request.clone());
        self.calls.insert(ticket, Call::new(request, host, &self.stored, self.driver.now()));
    }

    /// Gives a lease's response to its host, or loses it on the way.
    fn pass_to_host(&mut self, call: &Call, outcome: &Outcome) {
        let Outcome::App(AppOutcome::Leased(current, batch)) = outcome else { return };
        if let Some(host) = call.host {
            self.hosts.versions[host] = *current;
        }
        let Some(batch) = batch else { return };
        if call.abandoned || call.host.is_some() && self.driver.streams.faults.chance(60) {
            self.driver.open.environment.notify(Command::Undo(outcome.leases()));
        } else {
            self.model.received.insert((batch.view.row.queue, batch.view.row.number));
            self.hosts.running.push((**batch).clone());
        }
    }

    /// Skips to the last seconds of the day, so that work goes on across midnight.
    fn skip_to_midnight(&mut self) {
        let (now, margin) = (self.driver.now(), self.driver.streams.faults.millis(0, 20_000));
        self.driver.clock.pass(now.next_midnight().since(now).saturating_sub(margin));
    }
}
