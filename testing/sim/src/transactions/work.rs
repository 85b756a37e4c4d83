//! The workload of transactions and clients, and the handling of its results.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::command::WaiterId;
use millpond_rules::external::ExternalSend;
use millpond_rules::id::{MessageId, Sequence};
use millpond_rules::queue::{
    DataKind, Lease, LeaseRef, MessageContent, NewMessage, Require, Settle, SettleAction, Settlement,
};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Reading;
use millpond_rules::{Command, Outcome, Rejection};
use millpond_runtime::environment::{EnvironmentAnswer, Ticket};
use millpond_store::AppTransactionError;

use super::ledger::{HeldLease, Written};
use super::{Open, QUEUE, World};
use crate::auditor::{Breach, Verdict, demand};

/// The maximum number of open transactions.
const OPEN_MAX: usize = 5;
/// The number of distinct idempotency keys.
const KEYS: u64 = 12;

impl World {
    /// Performs a random action, or none.
    pub(super) fn act(&mut self) -> Verdict {
        match self.driver.streams.workload.below(12) {
            0 => self.begin(),
            1 | 2 => self.send(),
            3 | 4 => self.lease(2),
            5..=7 => self.use_a_lease()?,
            8 => self.write_more(),
            9 | 10 => {
                let late = self.driver.streams.workload.chance(500);
                if !self.open.is_empty() && !late {
                    let index = self.driver.streams.workload.size(0, self.open.len() - 1);
                    let open = self.open.swap_remove(index);
                    self.end(open)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn begin(&mut self) {
        if self.open.len() < OPEN_MAX {
            let mut app = self.begin_transaction();
            app.set_now(self.now());
            let written = Written { began: self.ledger.moment(), ..Written::default() };
            self.open.push(Open { app, written });
        }
    }

    /// Picks a transaction to write in.
    fn some_open(&mut self) -> Option<&mut Open> {
        if self.open.is_empty() {
            self.begin();
        }
        let index = self.driver.streams.workload.size(0, self.open.len() - 1);
        let now = self.now();
        let open = self.open.get_mut(index)?;
        open.app.set_now(now);
        Some(open)
    }

    fn send(&mut self) {
        let random = &mut self.driver.streams.workload;
        let key = random.chance(150).then(|| format!("key {}", random.below(KEYS)).into());
        let bytes = random.size(0, 50);
        let content = MessageContent {
            attributes: "{}".into(),
            data_kind: DataKind::Binary,
            data: vec![7u8; bytes].into(),
        };
        let send = ExternalSend {
            queue: QUEUE.into(),
            partition: None,
            message: MessageId { sent_at: Timestamp::ZERO, sequence: Sequence(0), nonce: 0 },
            content: NewMessage { content: Arc::new(content), delay: None, priority: 0, time_to_live: None },
            visible_at: None,
            key,
        };
        let key = send.key.clone();
        let Some(open) = self.some_open() else { return };
        if let Ok(id) = open.app.send(send) {
            open.written.sends.push((id, key));
            self.driver.trace.note(|| format!("{id} is sent from SQL"));
        }
    }

    pub(super) fn allow_settle(&mut self) -> Verdict {
        let mut app = self.begin_transaction();
        let allowed = app.allow_settle(QUEUE).and_then(|()| app.commit());
        demand!(allowed == Ok(()), "it cannot be allowed: {allowed:?}");
        Ok(())
    }

    fn write_more(&mut self) {
        let ids = self.ledger.ids();
        let random = &mut self.driver.streams.workload;
        let by = random.millis(1_000, 60_000);
        let cancelled = random.pick(&ids).copied().filter(|_| random.chance(80));
        let hand = random.pick(&self.held_leases).copied();
        let Some(open) = self.some_open() else { return };
        if let Some(id) = cancelled {
            if open.app.cancel(QUEUE, id).is_ok() {
                open.written.cancels.push(id);
            }
        } else if let Some(hand) = hand {
            // The lease may have ended by then.
            let _ = open.app.extend(QUEUE, hand.lease, by);
        }
    }

    fn lease(&mut self, most: u32) {
        let lease = Lease {
            queue: QUEUE.into(),
            max_messages: most,
            min_messages: 1,
            visibility_timeout: Some(self.driver.streams.workload.millis(1_000, 20_000)),
            wait: Duration::ZERO,
            max_wait: None,
            waiter: WaiterId(0),
            reading: Reading::default(),
        };
        self.submit(Command::Lease(lease));
    }

    /// Lets a worker act on its lease, usually in a transaction.
    fn use_a_lease(&mut self) -> Verdict {
        if self.held_leases.is_empty() {
            return Ok(());
        }
        let index = self.driver.streams.workload.size(0, self.held_leases.len() - 1);
        let hand = self.held_leases.swap_remove(index);
        match self.driver.streams.workload.below(10) {
            0..=5 => self.settle_from_sql(hand, true),
            6 => self.settle_from_sql(hand, false),
            7 => self.settle(hand, SettleAction::Ack),
            8 if self.driver.streams.workload.chance(500) => self.nack_with_a_held_lease(hand),
            8 => self.settle(hand, SettleAction::Nack(None)),
            // The worker abandons the lease.
            _ => {}
        }
        Ok(())
    }

    fn settle_from_sql(&mut self, hand: HeldLease, complete: bool) {
        let Some(open) = self.some_open() else { return };
        let done =
            if complete { open.app.complete(hand.lease, None) } else { open.app.fail(hand.lease, None) };
        if done.is_ok() {
            let list = if complete { &mut open.written.completes } else { &mut open.written.fails };
            list.push(hand);
        }
        self.driver
            .trace
            .note(|| format!("{:?} is settled from SQL, complete: {complete}: {done:?}", hand.lease));
    }

    fn settle(&mut self, hand: HeldLease, action: SettleAction) {
        let settlement =
            Settlement { queue: QUEUE.into(), lease: hand.lease, action, holder: Default::default() };
        let settle = Settle { settlements: vec![settlement], sends: Vec::new(), require: Require::Fresh };
        self.submit(Command::Settle(settle));
    }

    /// Nacks a lease together with one that a transaction is settling, so that the request is usually rejected
    /// after the owner has claimed the first.
    fn nack_with_a_held_lease(&mut self, hand: HeldLease) {
        let nack = |lease| Settlement {
            queue: QUEUE.into(),
            lease,
            action: SettleAction::Nack(None),
            holder: Default::default(),
        };
        let settlements = std::iter::once(hand.lease).chain(self.held().pop()).map(nack).collect();
        self.submit(Command::Settle(Settle { settlements, sends: Vec::new(), require: Require::All }));
    }

    /// Commits or rolls back a transaction.
    pub(super) fn end(&mut self, open: Open) -> Verdict {
        let Open { app, written } = open;
        if self.driver.streams.workload.chance(300) {
            self.driver.trace.note(|| format!("rolled back: {written:?}"));
            self.met.rolled_back += 1;
            app.roll_back();
            return Ok(());
        }
        let late = written.completes.iter().filter(|hand| hand.until <= self.now()).count();
        self.met.late += u64::try_from(late).unwrap_or(0);
        match app.commit() {
            Ok(()) => {
                self.driver.trace.note(|| format!("committed: {written:?}"));
                self.met.sent += u64::try_from(written.sends.len()).unwrap_or(0);
                self.met.settled += u64::try_from(written.completes.len()).unwrap_or(0);
                self.ledger.committed(&written)
            }
            Err(AppTransactionError::Over) => Ok(()),
            Err(error) => Err(Breach(format!("a transaction did not commit: {error:?}"))),
        }
    }

    /// Returns the leases that open transactions are settling.
    fn held(&self) -> Vec<LeaseRef> {
        let settled = |open: &Open| {
            let held_leases = open.written.completes.iter().chain(&open.written.fails);
            held_leases.map(|hand| hand.lease).collect::<Vec<_>>()
        };
        self.open.iter().flat_map(settled).collect()
    }

    pub(super) fn answered(&mut self, ticket: Ticket, answer: &EnvironmentAnswer) -> Verdict {
        let Some(command) = self.tickets.remove(&ticket) else { return Ok(()) };
        self.driver.trace.note(|| format!("#{ticket} is answered {:?}", answer.outcome));
        match (&command, &answer.outcome) {
            (Command::Lease(_), Outcome::Leased(grants)) => {
                let held = self.held();
                for grant in grants {
                    self.ledger.granted(grant, &held)?;
                    self.held_leases.push(HeldLease { lease: grant.lease(), until: grant.lease_until });
                }
                Ok(())
            }
            (Command::Settle(settle), Outcome::Settled { stale, .. }) => {
                for settlement in &settle.settlements {
                    let acked = settlement.action == SettleAction::Ack && stale.is_empty();
                    if acked {
                        self.ledger.is_done_under(&settlement.lease)?;
                    }
                }
                Ok(())
            }
            (Command::Settle(settle), Outcome::Rejected(Rejection::LeaseStale { .. }))
                if settle.require == Require::All =>
            {
                // The worker carries on with its lease.
                let own = settle.settlements.first();
                self.held_leases
                    .extend(own.map(|own| HeldLease { lease: own.lease, until: Timestamp::NEVER }));
                Ok(())
            }
            (Command::CreateQueue(_), Outcome::Queue(_)) => Ok(()),
            (command, outcome) => Err(Breach(format!("{command:?} was answered {outcome:?}"))),
        }
    }

    /// Drains the queue: leases the remaining messages, and acks them or completes them from SQL.
    pub(super) fn finish_or_lease(&mut self) -> Verdict {
        let Some(hand) = self.held_leases.pop() else {
            self.lease(5);
            return Ok(());
        };
        if self.driver.streams.workload.chance(500) {
            self.settle(hand, SettleAction::Ack);
            return Ok(());
        }
        let mut app = self.begin_transaction();
        app.set_now(self.now());
        let mut written = Written { began: self.ledger.moment(), ..Written::default() };
        if app.complete(hand.lease, None).is_ok() {
            written.completes.push(hand);
        }
        let committed = app.commit();
        demand!(committed == Ok(()), "a transaction did not commit: {committed:?}");
        self.ledger.committed(&written)
    }
}
