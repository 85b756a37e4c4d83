//! A simulation of a queue and a group in which every other message is damaged, under every fault.
//!
//! No damaged message is ever delivered or dropped. In the end, the queue's are all dead letters, and the queue and the
//! group each deliver every intact message.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millpond_rules::limits::LEASE_MAX;
use millpond_rules::queue::spec::{AtLimit, QueueSpec};
use millpond_rules::queue::{CreateQueue, DeliveryRow, DeliveryState, NewMessage, Revive, Send, Tally};
use millpond_rules::topic::Start;
use millpond_rules::{Command, Outcome};
use millpond_runtime::environment::{Action, Ticket};
use millpond_store::checksum::{damaged_content, is_damaged};

use crate::auditor::{Token, Verdict, demand, token_of};
use crate::driver::{Driver, Simulation};
use crate::invariants;
use crate::redrive::{content_of, lease};

const QUEUE: &str = "q";
const TOPIC: &str = "topics/t";
const GROUP: &str = "topics/t/groups/g";
/// The number of intact messages, and of damaged ones, in each of the queue and the topic.
const MESSAGES: Token = 4;
/// The number of steps with faults.
const STEPS: u64 = 300;

pub(crate) struct World {
    driver: Driver,
    calls: BTreeMap<Ticket, Command>,
    /// The number of stored messages. Nothing is acked, so it never falls.
    stored: usize,
    delivered: BTreeSet<(Box<str>, Token)>,
}

impl Simulation for World {
    fn new(driver: Driver) -> Self {
        Self { driver, calls: BTreeMap::new(), stored: 0, delivered: BTreeSet::new() }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.set_up()?;
        for _ in 0..STEPS {
            if self.calls.len() < 4 {
                self.request()?;
            }
            self.step_with_faults()?;
        }
        self.drain()
    }

    fn check_commit(&mut self) -> Verdict {
        let stored = self.driver.dump()?.messages.len();
        demand!(stored >= self.stored, "only {stored} of {} messages are left", self.stored);
        self.stored = stored;
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        let Action::Answer(ticket, answer) = action else { return Ok(()) };
        match (self.driver.end_call(&mut self.calls, ticket, &answer.outcome)?, answer.outcome) {
            (Command::Lease(lease), Outcome::Leased(grants)) => {
                demand!(!answer.contents.iter().any(is_damaged), "one of {grants:?} is damaged");
                self.delivered
                    .extend(answer.contents.iter().map(|content| (lease.queue.clone(), token_of(content))));
            }
            (_, Outcome::Revived { revived, .. }) => {
                revived.iter().for_each(|_| self.driver.note("replayed"))
            }
            _ => {}
        }
        Ok(())
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.calls.retain(|ticket, _| !is_lost(*ticket));
        Ok(())
    }
}

impl World {
    /// Submits a command, and runs the server with the clock stopped until it is idle.
    fn call(&mut self, command: Command) -> Verdict {
        self.calls.insert(self.driver.submit(command.clone()), command);
        self.run_until_idle()?;
        invariants::check(&self.driver.open.environment, &self.driver.dump()?, &self.driver.settings)
    }

    fn set_up(&mut self) -> Verdict {
        let mut dropping = QueueSpec { at_limit: AtLimit::Drop, attempt_limit: None, ..QueueSpec::default() };
        dropping.lost_lease.in_a_row_max = None;
        for (name, spec) in [(QUEUE, dropping), (TOPIC, QueueSpec::topic()), (GROUP, QueueSpec::topic())] {
            let (name, start, annotations) = (name.into(), Start::Earliest, "{}".into());
            self.call(Command::CreateQueue(CreateQueue {
                name,
                start,
                spec,
                annotations,
                validate_only: false,
            }))?;
        }
        for (token, queue) in (1..=MESSAGES).flat_map(|token| [(token, QUEUE), (token, TOPIC)]) {
            // The memory store returns what it is given, so the placeholder stands for a failed checksum.
            let message = |content| NewMessage { content, delay: None, priority: 0, time_to_live: None };
            let messages = [damaged_content(), Arc::new(content_of(token))].map(message).into();
            self.call(Command::Send(Send { queue: queue.into(), messages, idempotency: None }))?;
        }
        Ok(())
    }

    fn request(&mut self) -> Verdict {
        let command = match self.driver.streams.workload.below(3) {
            0 => lease(QUEUE),
            1 => lease(GROUP),
            _ => {
                let messages = self.driver.dump()?.deliveries.iter().map(DeliveryRow::message_id).collect();
                Command::Revive(Revive { queue: QUEUE.into(), messages, before: Tally::default() })
            }
        };
        self.calls.insert(self.driver.submit(command.clone()), command);
        Ok(())
    }

    fn drain(&mut self) -> Verdict {
        self.driver.next_fault.set(None);
        // The first pass ends the leases, and the second their backoff.
        for _ in 0..2 {
            self.call(Command::Tick)?;
            self.driver.clock.pass(LEASE_MAX);
        }
        self.delivered.clear();
        for _ in 0..=2 * MESSAGES {
            self.call(lease(QUEUE))?;
            self.call(lease(GROUP))?;
        }
        demand!(self.delivered.len() as Token == 2 * MESSAGES, "only {:?} were delivered", self.delivered);
        let dead =
            self.driver.dump()?.deliveries.iter().filter(|row| row.state == DeliveryState::Dead).count();
        demand!(dead as Token == MESSAGES, "{dead} messages are quarantined");
        Ok(())
    }
}
