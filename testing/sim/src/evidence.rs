//! A simulation of a queue and a group whose messages fail, die, expire, and are replayed and purged, under every fault.
//!
//! No history outlives its message. Whenever the server is idle, every message that was sent is acked, still there or
//! counted as a loss, browsing finds exactly what the counters say, and each dead letter has its last attempt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millpond_rules::command::WaiterId;
use millpond_rules::evidence::{EvidenceCommand, LOSS_REPORTED_FOR, LossKind, Resolution};
use millpond_rules::id::QueueNumber;
use millpond_rules::queue::spec::{AtLimit, AttemptLimit, Counted, QueueSpec};
use millpond_rules::queue::{
    Browse, CreateQueue, DeliveryRow, DeliveryState, Holder, Lease, LeaseRef, NewMessage, PurgeTarget,
    QueueView, Require, Revive, Send, Settle, SettleAction, Settlement, Tally,
};
use millpond_rules::record::Record;
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Start;
use millpond_rules::{Command, Outcome};
use millpond_runtime::environment::{Action, Ticket};

use crate::auditor::{Breach, Verdict, demand};
use crate::driver::{Driver, Simulation, pause_server};
use crate::invariants;
use crate::redrive::{content_of, lease};

const QUEUE: &str = "q";
const TOPIC: &str = "topics/t";
const PARTITION: &str = "topics/t/partitions/p";
const GROUP: &str = "topics/t/groups/g";
/// A group that drops what runs out of attempts.
const DROPPING: &str = "topics/t/groups/h";
const READERS: [&str; 3] = [QUEUE, GROUP, DROPPING];
const ROUNDS: u64 = 6;
const STEPS_PER_ROUND: u64 = 120;

pub(crate) struct World {
    driver: Driver,
    calls: BTreeMap<Ticket, Command>,
    last_outcome: Option<Outcome>,
    leases: Vec<(Box<str>, LeaseRef)>,
    /// When the server last started. A crash can lose an attempt that was waiting for a read.
    started_at: Timestamp,
}

impl Simulation for World {
    fn new(driver: Driver) -> Self {
        let (calls, last_outcome, leases, started_at) = Default::default();
        Self { driver, calls, last_outcome, leases, started_at }
    }

    fn driver(&mut self) -> &mut Driver {
        &mut self.driver
    }

    fn run(&mut self) -> Verdict {
        self.set_up()?;
        for _ in 0..ROUNDS {
            for _ in 0..STEPS_PER_ROUND {
                if self.calls.len() < 6 {
                    let request = self.draw_request(self.driver.dump()?.deliveries);
                    self.submit(request);
                }
                self.step_with_faults()?;
            }
            self.driver.next_fault.set(None);
            self.call(Command::Tick)?;
            READERS.into_iter().try_for_each(|reader| self.check_reader(reader))?;
            let pause = self.driver.streams.workload.one_of(&[0, 0, 35, 50]);
            self.driver.clock.pass(Duration::from_secs(pause));
        }
        self.call(Command::Tick)?;
        pause_server(self, &READERS.map(lease))?;
        self.call(Command::Tick)?;
        READERS.into_iter().try_for_each(|reader| self.check_reader(reader))
    }

    fn check_commit(&mut self) -> Verdict {
        invariants::check_histories(&self.driver.dump()?)
    }

    fn receive(&mut self, action: Action) -> Verdict {
        if let Action::Answer(ticket, answer) = action {
            match (self.driver.end_call(&mut self.calls, ticket, &answer.outcome)?, &answer.outcome) {
                (Command::Lease(Lease { queue, .. }), Outcome::Leased(grants)) => {
                    self.leases.extend(grants.iter().map(|grant| (queue.clone(), grant.lease())));
                }
                (_, Outcome::Purged(1..)) => self.driver.note("purges"),
                (_, Outcome::Revived { revived, .. }) if !revived.is_empty() => self.driver.note("replays"),
                _ => {}
            }
            if !matches!(answer.outcome, Outcome::Evidence(_)) {
                self.last_outcome = Some(answer.outcome);
            }
        }
        Ok(())
    }

    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict {
        self.calls.retain(|ticket, _| !is_lost(*ticket));
        self.started_at = self.driver.now();
        Ok(())
    }
}

impl World {
    fn submit(&mut self, request: Command) {
        self.calls.insert(self.driver.submit(request.clone()), request);
    }

    /// Submits a command, runs the server with the clock stopped until it is idle, and returns the last outcome.
    fn call(&mut self, command: Command) -> Result<Option<Outcome>, Breach> {
        self.submit(command);
        self.run_until_idle()?;
        demand!(self.calls.is_empty(), "a request gets no response: {:?}", self.calls);
        invariants::check(&self.driver.open.environment, &self.driver.dump()?, &self.driver.settings)?;
        Ok(self.last_outcome.take())
    }

    fn set_up(&mut self) -> Verdict {
        let topic = QueueSpec { retention: Some(Duration::from_secs(60)), ..QueueSpec::topic() };
        let attempt_limit = Some(AttemptLimit { max: 2, counts: Counted::Deliveries });
        let reader = QueueSpec { at_limit: AtLimit::DeadLetterSet, attempt_limit, ..topic.clone() };
        let specs = [
            (QUEUE, reader.clone()),
            (TOPIC, topic.clone()),
            (PARTITION, topic.clone()),
            (GROUP, reader.clone()),
            (DROPPING, QueueSpec { at_limit: AtLimit::Drop, ..reader }),
        ];
        for (name, spec) in specs {
            let (name, start, annotations) = (name.into(), Start::Earliest, "{}".into());
            self.call(Command::CreateQueue(CreateQueue {
                name,
                start,
                spec,
                annotations,
                validate_only: false,
            }))?;
        }
        Ok(())
    }

    fn draw_request(&mut self, deliveries: Vec<DeliveryRow>) -> Command {
        let mut dead = deliveries;
        let random = &mut self.driver.streams.workload;
        dead.retain(|row| row.state == DeliveryState::Dead && random.chance(600));
        let reader = random.one_of(&[QUEUE, GROUP, GROUP, DROPPING]);
        match random.below(100) {
            0..12 => {
                let content = Arc::new(content_of(1));
                let messages = vec![NewMessage { content, delay: None, priority: 0, time_to_live: None }];
                let queue = random.one_of(&[QUEUE, TOPIC, PARTITION]).into();
                Command::Send(Send { queue, messages, idempotency: None })
            }
            12..14 => {
                let target =
                    random.one_of(&[PurgeTarget::All, PurgeTarget::DeadLetters, PurgeTarget::Waiting]);
                Command::PurgeQueue {
                    queue: random.one_of(&[reader, reader, TOPIC, PARTITION]).into(),
                    target,
                }
            }
            14..22 => {
                let messages = dead.iter().map(DeliveryRow::message_id).collect();
                Command::Revive(Revive { queue: reader.into(), messages, before: Tally::default() })
            }
            22..26 => Command::Evidence(EvidenceCommand::Resolve(dead, Resolution::Retry)),
            26..62 => {
                let settlement = |(queue, lease)| {
                    let action =
                        if random.chance(100) { SettleAction::Ack } else { SettleAction::Nack(None) };
                    Settlement { queue, lease, action, holder: Holder::default() }
                };
                let settlements = self.leases.drain(..).map(settlement).collect();
                Command::Settle(Settle { settlements, sends: Vec::new(), require: Require::Fresh })
            }
            _ => lease(reader),
        }
    }

    fn view(&mut self, name: &str) -> Result<QueueView, Breach> {
        match self.call(Command::GetQueue { queue: name.into() })? {
            Some(Outcome::Queue(view)) => Ok(*view),
            other => Err(Breach(format!("{name} cannot be read: {other:?}"))),
        }
    }

    fn browse(&mut self, name: &str, state: DeliveryState) -> Result<Vec<DeliveryRow>, Breach> {
        // A lease outlives a purge of its topic's message, and has no content then.
        let (mut rows, mut after, contents) = (Vec::new(), None, state != DeliveryState::Leased);
        loop {
            let (queue, limit, waiter) = (name.into(), self.driver.streams.workload.size(2, 6), WaiterId(0));
            let browse = Browse { queue, state, after, from: None, until: None, limit, contents, waiter };
            let Some(Outcome::Browsed(page)) = self.call(Command::Browse(browse))? else {
                return Err(Breach(format!("{name} cannot be browsed")));
            };
            rows.extend(page.deliveries);
            after = page.next;
            if after.is_none() {
                return Ok(rows);
            }
        }
    }

    /// Returns the number of messages that a queue has lost, unless a jump of the clock may have reset it.
    fn lost_by(&mut self, queue: QueueNumber, created_at: Timestamp) -> Result<Option<u64>, Breach> {
        let mut count = 0;
        for record in self.driver.dump()?.records {
            let Record::Evidence(row) = record else { continue };
            for loss in row.losses.iter().filter(|_| row.queue == queue) {
                count += loss.count;
                if loss.kind == LossKind::Expired {
                    self.driver.note("expiries");
                }
            }
        }
        Ok((self.driver.now().since(created_at) < LOSS_REPORTED_FOR).then_some(count))
    }

    fn check_reader(&mut self, name: &str) -> Verdict {
        let sent = self.view(if name == QUEUE { QUEUE } else { TOPIC })?.counters.total_sent;
        let QueueView { queue, counters, .. } = self.view(name)?;
        if let Some(lost) = self.lost_by(queue.number, queue.created_at)? {
            let accounted = counters.total_acked + counters.messages() + lost;
            demand!(accounted == sent, "{name} got {sent} messages, lost {lost} and counts {counters:?}");
        }
        // Counters include what has expired until the sweep reaches it, and browsing does not.
        let now = self.driver.now();
        let is_swept = self.driver.dump()?.deliveries.iter().all(|row| row.expires_at > now);
        let states = [DeliveryState::Ready, DeliveryState::Leased, DeliveryState::Dead];
        for (state, count) in states.into_iter().zip([counters.ready, counters.leased, counters.dead]) {
            let rows = self.browse(name, state)?;
            demand!(
                !is_swept || rows.len() as u64 == count,
                "{name} counts {count} {state:?}, but shows {rows:?}"
            );
            rows.iter().filter(|_| state == DeliveryState::Dead).try_for_each(|row| self.check_dead(row))?;
        }
        Ok(())
    }

    fn check_dead(&mut self, row: &DeliveryRow) -> Verdict {
        if row.is_progress() {
            self.driver.note("group dead letters");
        }
        if row.sent_at <= self.started_at {
            return Ok(());
        }
        let dump = self.driver.dump()?;
        let history = invariants::histories(&dump).find(|(delivery, _)| *delivery == row.sequence);
        let numbers: Vec<_> =
            history.iter().flat_map(|(_, attempts)| *attempts).map(|own| own.number).collect();
        let is_whole = !numbers.is_empty() && numbers.chunks(2).all(|pair| pair == [1, 2]);
        demand!(is_whole, "{row:?} has the attempts {numbers:?}");
        self.driver.note("full histories");
        Ok(())
    }
}
