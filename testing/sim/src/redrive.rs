//! A simulation of a trigger's dead letters, which fail and are redriven over and over, under every fault.
//!
//! Two groups read one topic. Nothing is acked until the end, so after each commit every message that the failing group
//! has received is either in that group or in the dead-letter queue, exactly once. The other group never receives a
//! redriven message. In the end, each group receives every message once, unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millpond_rules::command::WaiterId;
use millpond_rules::id::MessageId;
use millpond_rules::limits::LEASE_MAX;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{
    CreateQueue, DataKind, DeliveryRow, Holder, Lease, LeaseRef, MessageContent, MoveMessages, NewMessage,
    Require, Role, Send, Settle, SettleAction, Settlement, Tally,
};
use millpond_rules::topic::{LeaseMessage, NewTrigger, PutTriggers, Reading, Start, TriggerSpec};
use millpond_rules::{Command, Outcome};
use millpond_runtime::environment::{Action, Ticket};
use millpond_store::MemoryDump;

use crate::auditor::{Breach, Token, Verdict, demand, token_of};
use crate::driver::{Driver, Simulation};
use crate::invariants;

const TOPIC: &str = "topics/t";
const PARTITION: &str = "topics/t/partitions/d";
/// The trigger's group, which dead-letters a message at its first failure.
const FAILING: &str = "topics/t/groups/g";
const OTHER: &str = "topics/t/groups/h";
const DEAD: &str = "dead";
const MESSAGES: Token = 8;
/// The number of steps with faults.
const STEPS: u64 = 400;

pub(crate) struct World {
    driver: Driver,
    calls: BTreeMap<Ticket, Command>,
    /// The IDs that the sends returned.
    originals: BTreeSet<MessageId>,
    /// The messages in the failing group or the dead-letter queue at the last commit.
    received: BTreeSet<Token>,
    /// Whether the final acks have begun, which remove messages for good.
    is_acking: bool,
    /// Leases that have not been settled, with their group and message.
    leases: Vec<(Box<str>, LeaseRef, Token)>,
}

impl Simulation for World {
    fn new(driver: Driver) -> Self {
        let (calls, originals, received) = Default::default();
        Self { driver, calls, originals, received, is_acking: false, leases: Vec::new() }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.set_up()?;
        for _ in 0..STEPS {
            if self.calls.len() < 6 {
                self.request()?;
            }
            self.step_with_faults()?;
        }
        self.drain()
    }

    fn check_commit(&mut self) -> Verdict {
        let received = received(&self.driver.dump()?)?;
        let is_whole = self.is_acking || received.is_superset(&self.received);
        demand!(is_whole, "only {received:?} of {:?} are left", self.received);
        self.received = received;
        Ok(())
    }

    fn receive(&mut self, action: Action) -> Verdict {
        let Action::Answer(ticket, answer) = action else { return Ok(()) };
        match (self.driver.end_call(&mut self.calls, ticket, &answer.outcome)?, answer.outcome) {
            (_, Outcome::Sent(sent)) => self.originals.extend(sent.ids),
            (_, Outcome::Moved { moved, .. }) => moved.iter().for_each(|_| self.driver.note("redriven")),
            (
                Command::Lease(Lease { queue, .. }) | Command::LeaseMessage(LeaseMessage { queue, .. }),
                Outcome::Leased(grants),
            ) => {
                for (grant, content) in grants.iter().zip(&answer.contents) {
                    let (id, token) = (grant.message, token_of(content));
                    demand!(*queue == *FAILING || self.originals.contains(&id), "{queue} received {id}");
                    demand!(**content == content_of(token), "{id} has changed: {content:?}");
                    self.leases.push((queue.clone(), grant.lease(), token));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.calls.retain(|ticket, _| !is_lost(*ticket));
        self.received = received(&self.driver.dump()?)?;
        Ok(())
    }
}

impl World {
    fn submit(&mut self, command: Command) {
        let ticket = self.driver.submit(command.clone());
        self.calls.insert(ticket, command);
    }

    /// Submits a command, and runs the server with the clock stopped until it is idle.
    fn call(&mut self, command: Command) -> Verdict {
        self.submit(command);
        self.run_until_idle()?;
        demand!(self.calls.is_empty(), "a request gets no response: {:?}", self.calls);
        invariants::check(&self.driver.open.environment, &self.driver.dump()?, &self.driver.settings)
    }

    fn set_up(&mut self) -> Verdict {
        for name in [DEAD, TOPIC, PARTITION, FAILING, OTHER] {
            let spec = if name == DEAD { QueueSpec::default() } else { QueueSpec::topic() };
            let (name, start, annotations) = (name.into(), Start::Earliest, "{}".into());
            self.call(Command::CreateQueue(CreateQueue {
                name,
                start,
                spec,
                annotations,
                validate_only: false,
            }))?;
        }
        let spec = TriggerSpec {
            max_deliveries: Some(1),
            dead_letter_queue: Some(DEAD.into()),
            ..Default::default()
        };
        let target = "http://localhost/".into();
        let triggers =
            vec![NewTrigger { id: "x".into(), topic: "t".into(), group: "g".into(), target, spec }];
        self.call(Command::PutTriggers(PutTriggers { deployment: None, triggers, validate_only: false }))?;
        for token in 1..=MESSAGES {
            let content = Arc::new(content_of(token));
            let messages = vec![NewMessage { content, delay: None, priority: 0, time_to_live: None }];
            let queue = self.driver.streams.ids.one_of(&[TOPIC, PARTITION]).into();
            self.call(Command::Send(Send { queue, messages, idempotency: None }))?;
        }
        Ok(())
    }

    fn request(&mut self) -> Verdict {
        let ids: Vec<_> = self.driver.dump()?.deliveries.iter().map(DeliveryRow::message_id).collect();
        let random = &mut self.driver.streams.workload;
        let group = random.one_of(&[FAILING, FAILING, OTHER]);
        let command = match (random.below(4), random.pick(&ids)) {
            (0, _) => {
                let messages = ids.iter().copied().filter(|_| random.chance(600)).collect();
                Command::MoveMessages(MoveMessages {
                    queue: DEAD.into(),
                    messages,
                    to: None,
                    before: Tally::default(),
                })
            }
            (1, Some(&message)) => {
                self.driver.note("leases by ID");
                let reading = Reading::default();
                Command::LeaseMessage(LeaseMessage {
                    queue: group.into(),
                    message,
                    visibility_timeout: None,
                    reading,
                })
            }
            (2, _) if !self.leases.is_empty() => self.settle(SettleAction::Nack(Some(Duration::ZERO))),
            _ => lease(group),
        };
        self.submit(command);
        Ok(())
    }

    fn settle(&mut self, action: SettleAction) -> Command {
        let settlement = |(queue, lease, _)| Settlement { queue, lease, action, holder: Holder::default() };
        let settlements = self.leases.drain(..).map(settlement).collect();
        Command::Settle(Settle { settlements, sends: Vec::new(), require: Require::Fresh })
    }

    /// Stops the faults, redrives what is left, and checks that each group receives every message once.
    fn drain(&mut self) -> Verdict {
        self.driver.next_fault.set(None);
        self.call(Command::Tick)?;
        self.driver.clock.pass(LEASE_MAX);
        self.call(Command::Tick)?;
        self.leases.clear();
        let messages = self.driver.dump()?.deliveries.iter().map(DeliveryRow::message_id).collect();
        let before = Tally::default();
        self.call(Command::MoveMessages(MoveMessages { queue: DEAD.into(), messages, to: None, before }))?;
        self.is_acking = true;
        for group in [FAILING, OTHER] {
            let mut tokens = Vec::new();
            for _ in 0..=MESSAGES {
                self.call(lease(group))?;
                tokens.extend(self.leases.iter().map(|(.., token)| *token));
                let acks = self.settle(SettleAction::Ack);
                self.call(acks)?;
            }
            tokens.sort_unstable();
            demand!(tokens.iter().copied().eq(1..=MESSAGES), "{group} received {tokens:?}");
        }
        Ok(())
    }
}

pub(crate) fn content_of(token: Token) -> MessageContent {
    let data = b"1\n".repeat(usize::try_from(token - 1).unwrap_or_default());
    MessageContent { attributes: token.to_string().into(), data_kind: DataKind::Binary, data: data.into() }
}

pub(crate) fn lease(group: &str) -> Command {
    Command::Lease(Lease {
        queue: group.into(),
        max_messages: 2,
        min_messages: 1,
        visibility_timeout: None,
        wait: Duration::ZERO,
        max_wait: None,
        waiter: WaiterId(0),
        reading: Reading::default(),
    })
}

/// Returns the messages in the failing group and the dead-letter queue, and checks that none is there twice.
fn received(dump: &MemoryDump) -> Result<BTreeSet<Token>, Breach> {
    let name_of = |number| dump.queues.iter().find(|queue| queue.number == number).map(|queue| &*queue.name);
    let holders = dump.queues.iter().filter(|queue| match queue.role {
        Role::Cursor { group, .. } => name_of(group) == Some(FAILING),
        _ => *queue.name == *DEAD,
    });
    let holders: BTreeSet<_> = holders.map(|queue| queue.number).collect();
    let mut tokens = BTreeSet::new();
    for row in dump.deliveries.iter().filter(|row| holders.contains(&row.queue)) {
        let message = dump.messages.iter().find(|message| message.sequence == row.message);
        let Some(message) = message else { return Err(Breach(format!("{row:?} has no content"))) };
        demand!(tokens.insert(token_of(&message.content)), "the message of {row:?} is there twice");
    }
    Ok(tokens)
}
