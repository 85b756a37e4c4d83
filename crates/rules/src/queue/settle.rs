//! Acks, nacks and extends leases and sends messages, all in one commit. A repeated lease is settled once.
//!
//! If there are sends, one stale lease rejects the whole command. Otherwise a handler that lost its lease and
//! the handler that replaced it would both send the follow-up messages.
//!
//! Validation order: counts, each settlement's queue and values, cached rows, sends, stale leases, quotas.
//! Acks free quota for sends in the same command. Its keyed sends can together exceed the idempotency key
//! limit by up to their number.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::app::state::Fate;
use crate::apply::Stop;
use crate::change::{Claim, LeaseKey, RowKey};
use crate::evidence::first_line;
use crate::id::{LeaseGeneration, QueueNumber, Sequence};
use crate::outcome::{Outcome, Rejection, show_duration};
use crate::queue::claim_cache::SqlSettlement;
use crate::queue::create::check_duration;
use crate::queue::retry::Ended;
use crate::queue::send::{Form, SendPlan};
use crate::queue::state::QueueState;
use crate::queue::{
    DeliveryRow, DeliveryState, Hold, LeaseRef, Require, Role, Send, Settle, SettleAction, Settlement, Stale,
    WhyStale,
};
use crate::stamp::Stamp;
use crate::state::{Core, Totals};
use crate::time::Timestamp;
use crate::topic::group::Named;
use crate::{limits, planted};

impl Core {
    /// Returns the uncached rows that a settle needs.
    pub(super) fn missing_for_settle(&self, settle: &Settle) -> Vec<RowKey> {
        let leases = settle.settlements.iter().map(|settlement| &settlement.lease);
        let mut missing = self.missing_leases(leases);
        missing.extend(settle.sends.iter().filter_map(|send| self.missing_for_send(send)));
        missing
    }

    pub(crate) fn settle(&mut self, settle: &Settle, stamp: &Stamp) -> Result<Outcome, Stop> {
        let count = settle.settlements.len();
        if count + settle.sends.len() == 0 || count > limits::SETTLEMENTS_MAX {
            let limit = format!("1 to {}", limits::SETTLEMENTS_MAX);
            return Err(Rejection::out_of_range("leases", count, limit).into());
        }
        let messages: usize = settle.sends.iter().map(|send| send.messages.len()).sum();
        if messages > limits::SEND_MESSAGES_MAX {
            let limit = format!("{} in total", limits::SEND_MESSAGES_MAX);
            return Err(Rejection::out_of_range("sends", messages, limit).into());
        }
        for settlement in &settle.settlements {
            self.check_settlement(settlement)?;
        }
        let missing = self.missing_for_settle(settle);
        if !missing.is_empty() {
            return Err(Stop::Needs(missing));
        }
        check_shared_keys(&settle.sends)?;
        let plan = |send| self.plan_send(send, Form::Whole, stamp);
        let plans: Vec<_> = settle.sends.iter().map(plan).collect::<Result<_, Stop>>()?;
        self.demand_expired_claims(settle.settlements.iter().map(|settlement| &settlement.lease), stamp.now)?;
        let stale = self.stale_leases(&settle.settlements, stamp.now)?;
        if !stale.is_empty()
            && (settle.require == Require::All || !plans.is_empty())
            && !planted!(SendsThoughStale)
        {
            let stale = stale.into_iter().map(|stale| stale.lease).collect();
            return Err(Rejection::LeaseStale { stale }.into());
        }
        self.check_quotas(&plans, self.freed(&settle.settlements, &stale))?;
        // Checked last, because SQL cannot settle a claimed lease until a later commit releases the claim.
        let held = self.held_by_transactions(settle, &stale)?;
        if !held.is_empty() && (settle.require == Require::All || !plans.is_empty()) {
            let stale = held.into_iter().map(|stale| stale.lease).collect();
            return Err(Rejection::LeaseStale { stale }.into());
        }
        let stale: Vec<_> = stale.into_iter().chain(held).collect();
        Ok(self.execute_settle(settle, &stale, plans, stamp))
    }

    /// Returns the leases that this request would end without an ack, but that a SQL transaction is settling.
    fn held_by_transactions(&self, settle: &Settle, stale: &[Stale]) -> Result<Vec<Stale>, Stop> {
        let mut wanted = Vec::new();
        let mut held = Vec::new();
        for Settlement { lease, action, .. } in &settle.settlements {
            let ends = |row: &DeliveryRow| match action {
                SettleAction::Nack(_) => true,
                SettleAction::EndCall => !self.outlives_call(row),
                SettleAction::Ack | SettleAction::Extend(_) | SettleAction::Reserve => false,
            };
            let row = self.rows.live(lease.delivery).filter(|row| ends(row));
            let Some(key) = row.and_then(|row| self.claim_needed(row)) else { continue };
            if stale.iter().any(|stale| stale.lease == *lease) {
                continue;
            }
            match self.claims.get(key) {
                None => wanted.push(RowKey::Claim(key)),
                Some(Claim::Free) => {}
                Some(Claim::Settled) if matches!(action, SettleAction::Nack(_)) => {}
                Some(Claim::Held | Claim::Settled) => {
                    held.push(Stale { lease: *lease, why: WhyStale::Settling });
                }
            }
        }
        if wanted.is_empty() { Ok(held) } else { Err(Stop::Needs(wanted)) }
    }

    fn execute_settle(
        &mut self,
        settle: &Settle,
        stale: &[Stale],
        plans: Vec<SendPlan<'_>>,
        stamp: &Stamp,
    ) -> Outcome {
        let mut done: BTreeSet<_> = stale.iter().map(|stale| stale.lease).collect();
        for settlement in &settle.settlements {
            let delivery = settlement.lease.delivery;
            let last = self.last_asked(delivery);
            if is_out_of_order(settlement, last) || !done.insert(settlement.lease) {
                continue;
            }
            if self.was_settled_from_sql(settlement) {
                if !matches!(settlement.action, SettleAction::Extend(_)) {
                    self.claims.forget_settled(LeaseKey::named(&settlement.lease));
                }
                continue;
            }
            match settlement.action {
                SettleAction::Ack => self.ack(delivery, stamp.now),
                SettleAction::Extend(timeout) => self.extend(delivery, timeout, stamp.now),
                SettleAction::Nack(delay) => self.end_attempt(
                    delivery,
                    Ended::Nacked(delay, settlement.holder.error.as_deref()),
                    stamp,
                ),
                SettleAction::EndCall => self.end_call(delivery, settlement.holder.error.as_deref(), stamp),
                SettleAction::Reserve => self.reserve(delivery),
            }
            self.note_asked(delivery, settlement.holder.asked_at.or(last));
        }
        let sent = plans.into_iter().map(|plan| self.execute_send(plan, stamp)).collect();
        let in_order = settle
            .settlements
            .iter()
            .filter_map(|settlement| stale.iter().find(|stale| stale.lease == settlement.lease).copied());
        Outcome::Settled { stale: in_order.collect(), sent }
    }

    /// Returns the client timestamp of the holder's latest request, if it sent one. This is kept only in memory.
    fn last_asked(&self, delivery: Sequence) -> Option<Timestamp> {
        let queue = self.rows.live(delivery).and_then(|row| self.queues.get(&row.queue));
        queue.and_then(QueueState::cursor).and_then(|cursor| cursor.asked.get(&delivery)).copied()
    }

    /// Records the client timestamp of a request, if the lease is still held. Any write to its row clears the
    /// record.
    fn note_asked(&mut self, delivery: Sequence, asked_at: Option<Timestamp>) {
        let Some(asked_at) = asked_at else { return };
        let has_holder = |row: &&DeliveryRow| row.state == DeliveryState::Leased || row.is_rescheduled();
        let Some(row) = self.rows.live(delivery).filter(has_holder) else { return };
        let number = row.queue;
        if let Some(cursor) = self.queues.get_mut(&number).and_then(QueueState::cursor_mut) {
            cursor.asked.insert(delivery, asked_at);
        }
    }

    fn check_settlement(&self, settlement: &Settlement) -> Result<(), Rejection> {
        let number = self.existing(&settlement.queue)?;
        self.refuse_job_queue(&settlement.queue)?;
        let role = self.queues.get(&number).map(|queue| queue.row.role).unwrap_or_default();
        if !matches!(role, Role::Queue | Role::Group { .. }) {
            let wanted = "a queue or a group";
            return Err(Rejection::Unsuited { name: settlement.queue.clone(), wanted });
        }
        match settlement.action {
            SettleAction::Reserve if role == Role::Queue => {
                Err(Rejection::Unsuited { name: settlement.queue.clone(), wanted: "a group" })
            }
            SettleAction::Ack
            | SettleAction::EndCall
            | SettleAction::Extend(None)
            | SettleAction::Nack(None)
            | SettleAction::Reserve => Ok(()),
            SettleAction::Extend(Some(timeout)) => {
                check_duration("visibility_timeout", timeout, limits::LEASE_MIN, limits::LEASE_MAX)
            }
            SettleAction::Nack(Some(delay)) => {
                check_duration("delay", delay, Duration::ZERO, limits::DELAY_MAX)
            }
        }
    }

    /// Returns the stale leases in request order. Also rejects an extension beyond the maximum lease duration.
    fn stale_leases(&self, settlements: &[Settlement], now: Timestamp) -> Result<Vec<Stale>, Rejection> {
        let mut stale = Vec::new();
        for settlement in settlements {
            let Some(number) = self.number_of(&settlement.queue) else { continue };
            let row = self.held(&settlement.lease, number, now).or_else(|| match settlement.action {
                SettleAction::Ack | SettleAction::Extend(_) | SettleAction::Nack(_) => {
                    self.rescheduled(&settlement.lease, number, now)
                }
                SettleAction::EndCall | SettleAction::Reserve => None,
            });
            let Some(row) = row.filter(|row| self.matches_partition(row, settlement)) else {
                if self.was_settled_from_sql(settlement) {
                    continue;
                }
                let why = self.why_stale(settlement, number, now);
                stale.push(Stale { lease: settlement.lease, why });
                continue;
            };
            if let SettleAction::Extend(timeout) = settlement.action {
                self.check_extension(row, timeout, now)?;
            }
        }
        Ok(stale)
    }

    /// Returns whether the holder already settled the lease from SQL, and this settlement does not contradict
    /// that. A worker does not know that its handler did so, and acks or nacks as usual. That succeeds once
    /// and changes nothing.
    fn was_settled_from_sql(&self, settlement: &Settlement) -> bool {
        let key = LeaseKey::named(&settlement.lease);
        match settlement.action {
            SettleAction::Ack => self.claims.settled(key) == Some(SqlSettlement::Completed),
            SettleAction::Extend(_) => self.claims.settled(key).is_some(),
            SettleAction::Nack(_) => {
                self.claims.settled(key).is_some() || self.claims.get(key) == Some(Claim::Settled)
            }
            SettleAction::EndCall | SettleAction::Reserve => false,
        }
    }

    fn check_extension(
        &self,
        row: &DeliveryRow,
        timeout: Option<Duration>,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        let timeout = self.lease_timeout(row.queue, timeout);
        let requested = now.plus(timeout);
        if requested <= max_lease_deadline(row) {
            return Ok(());
        }
        if row.is_progress() {
            return Err(Rejection::BeyondExpiry { expires_at: row.expires_at, requested });
        }
        let limit = format!("{} in total since the lease was granted", show_duration(limits::LEASE_MAX));
        Err(Rejection::out_of_range("visibility_timeout", show_duration(timeout), limit))
    }

    /// Returns whether a delivery belongs to the partition that the holder names.
    fn matches_partition(&self, row: &DeliveryRow, settlement: &Settlement) -> bool {
        let Some(partition) = &settlement.holder.partition else { return true };
        let Some(Role::Cursor { log, .. }) = self.queues.get(&row.queue).map(|queue| queue.row.role) else {
            return false;
        };
        let Some(log) = self.queues.get(&log) else { return false };
        match (log.row.role, Named::of(&log.row.name)) {
            (Role::Partition { .. }, Some(Named::Partition { id, .. })) => *id == **partition,
            // Unpartitioned messages are pushed to a deployment, whose handlers name it as their partition.
            _ => self.triggers.has_deployment(partition),
        }
    }

    fn why_stale(&self, settlement: &Settlement, number: QueueNumber, now: Timestamp) -> WhyStale {
        let LeaseRef { delivery, message, generation } = settlement.lease;
        let Some(group) = self.queues.get(&number).and_then(QueueState::group) else { return WhyStale::Over };
        if group.was_acked(delivery, generation, now) {
            return WhyStale::Acked;
        }
        // A purged delivery gets the same response before and after it is swept.
        let is_kept =
            |row: &DeliveryRow| self.queues.get(&row.queue).is_some_and(|queue| !queue.is_gone(row));
        let row = self.rows.live(delivery).filter(|row| row.message_id() == message && is_kept(row));
        let own =
            row.filter(|row| self.is_cursor_of(row.queue, number) && self.matches_partition(row, settlement));
        match own {
            // A peek holds no lease.
            None if generation == LeaseGeneration::default() => WhyStale::Returned,
            None => WhyStale::Unknown,
            Some(row) if row.state == DeliveryState::Leased && row.lease_generation != generation => {
                WhyStale::Taken
            }
            Some(row) if row.state == DeliveryState::Leased && row.due_at <= now => WhyStale::Over,
            // It expired or was nacked, and the message has not been leased since.
            Some(row) if row.lease_generation == generation => WhyStale::Over,
            Some(_) => WhyStale::Returned,
        }
    }

    /// Returns the quota that the acks among these settlements free.
    fn freed(&self, settlements: &[Settlement], stale: &[Stale]) -> Totals {
        let mut freed = Totals::default();
        let mut done: BTreeSet<_> = stale.iter().map(|stale| stale.lease).collect();
        for settlement in settlements {
            if !done.insert(settlement.lease) || settlement.action != SettleAction::Ack {
                continue;
            }
            let Some(row) = self.rows.live(settlement.lease.delivery) else { continue };
            let queue = self.queues.get(&row.queue);
            if queue.is_some_and(|queue| queue.row.spec.finished_retention.is_zero()) {
                freed.add(Totals::of_row(row));
            }
        }
        freed
    }

    /// Requests the claims of leases that have just expired or are due for a recheck, to learn whether an open
    /// transaction holds them. Claiming them is harmless, because they are about to end anyway. The last recheck's
    /// result is not enough: the next may be in flight, and win the claim on a lease that this request extends.
    pub(crate) fn demand_expired_claims<'a>(
        &self,
        leases: impl Iterator<Item = &'a LeaseRef>,
        now: Timestamp,
    ) -> Result<(), Stop> {
        let over = leases.filter_map(|lease| {
            let row = self.rows.live(lease.delivery)?;
            let own = row.message_id() == lease.message && row.lease_generation == lease.generation;
            self.claim_needed(row).filter(|_| own && row.due_at <= now)
        });
        let over: BTreeSet<_> = over.collect();
        if over.iter().all(|key| self.claims.of_due(*key).is_some()) {
            return Ok(());
        }
        // Claims that are not free last for one batch, so the known ones are requested again too.
        Err(Stop::Needs(over.into_iter().map(RowKey::Claim).collect()))
    }

    /// Returns the delivery of a lease that is still held. An expired lease is stale even if the message has
    /// not been leased again, unless an open transaction was found to hold it. That result stays valid until
    /// the next recheck.
    pub(crate) fn held(&self, lease: &LeaseRef, queue: QueueNumber, now: Timestamp) -> Option<&DeliveryRow> {
        self.rows.live(lease.delivery).filter(|row| {
            row.state == DeliveryState::Leased
                && (row.queue == queue || self.is_cursor_of(row.queue, queue))
                && row.message_id() == lease.message
                && (row.lease_generation == lease.generation || planted!(AckWithoutGeneration))
                && row.lease_generation >= self.environment.leases_void_below
                && (row.due_at > now || self.claims.is_claimed_by_transaction(LeaseKey::of(row)))
        })
    }

    /// Completes a delivery: deletes it, or keeps it for the queue's `finished_retention`.
    pub(crate) fn ack(&mut self, sequence: Sequence, now: Timestamp) {
        let Some(mut row) = self.rows.live(sequence).cloned() else { return };
        self.note_finished(&row, row.order_at, now);
        self.release_from_batch(sequence, Fate::Acked);
        let reader = self.reader_of(row.queue);
        if let Some(group) = self.queues.get_mut(&reader).and_then(QueueState::group_mut) {
            group.note_ack(&row, now, self.settings.remembered_acks);
        }
        let Some(queue) = self.queues.get_mut(&row.queue) else { return };
        queue.counters.total_acked += 1;
        let keep = queue.row.spec.finished_retention;
        if keep.is_zero() {
            self.erase_row(sequence, true);
            return;
        }
        row.state = DeliveryState::Completed;
        row.due_at = now;
        row.expires_at = self.jump.keep_until(now.plus(keep));
        self.write_row(row);
    }

    pub(crate) fn extend(&mut self, sequence: Sequence, timeout: Option<Duration>, now: Timestamp) {
        let Some(mut row) = self.rows.live(sequence).cloned() else { return };
        self.claims.note_extended(LeaseKey::of(&row));
        let timeout = self.lease_timeout(row.queue, timeout);
        let start = self.jump.start(now, timeout);
        if row.leased_at <= now {
            // A pending clock jump must not count towards the maximum lease duration.
            row.leased_at = row.leased_at.plus(start.since(now));
        }
        row.due_at = start.plus(timeout);
        row.hold = Hold::Extended;
        self.write_row(row);
    }

    /// Returns whether a lease continues after its push handler has returned successfully. SQL can settle only a
    /// leased delivery, so a group that allows it keeps an extended lease instead of rescheduling the message.
    fn outlives_call(&self, row: &DeliveryRow) -> bool {
        match row.hold {
            Hold::Granted => true,
            Hold::Extended => row.is_progress() && self.is_settled_by_sql(row.queue),
            Hold::Reserved => false,
        }
    }

    /// Handles a push whose handler returned successfully. If the handler moved the lease's deadline, the
    /// message is redelivered at that time. If it never fetched the message, it is retried as if the push had
    /// failed.
    fn end_call(&mut self, sequence: Sequence, report: Option<&str>, stamp: &Stamp) {
        let Some(row) = self.rows.live(sequence) else { return };
        match row.hold {
            Hold::Granted if planted!(EndCallFreesAll) => {
                self.end_attempt(sequence, Ended::Nacked(None, None), stamp);
            }
            Hold::Granted => self.note_unacked(row.queue, sequence, report),
            Hold::Extended if planted!(EndCallKeepsSlot) => {}
            Hold::Extended if self.outlives_call(row) => self.note_unacked(row.queue, sequence, report),
            Hold::Extended if row.is_progress() => self.reschedule(sequence, stamp.now),
            Hold::Extended => {
                let wait = self.jump.remaining(stamp.now, row.due_at);
                self.end_attempt(sequence, Ended::Nacked(Some(wait), None), stamp);
            }
            Hold::Reserved => self.end_attempt(sequence, Ended::Nacked(None, report), stamp),
        }
    }

    /// Records the report on a push whose lease continues. Any write to its row clears the record.
    fn note_unacked(&mut self, queue: QueueNumber, delivery: Sequence, report: Option<&str>) {
        let cursor = self.queues.get_mut(&queue).and_then(QueueState::cursor_mut);
        if let (Some(cursor), Some(report)) = (cursor, report) {
            cursor.unacked.insert(delivery, first_line(report).into());
        }
    }

    /// Returns the report on a leased delivery's push, if that has succeeded without an ack.
    pub(crate) fn unacked_report(&self, row: &DeliveryRow) -> Option<Box<str>> {
        self.queues.get(&row.queue)?.cursor()?.unacked.get(&row.sequence).cloned()
    }

    fn reserve(&mut self, sequence: Sequence) {
        let Some(mut row) = self.rows.live(sequence).cloned() else { return };
        row.hold = Hold::Reserved;
        self.write_row(row);
    }

    pub(crate) fn lease_state(&self, queue: &str, lease: &LeaseRef, stamp: &Stamp) -> Result<Outcome, Stop> {
        let number = self.existing(queue)?;
        let missing = self.missing_leases(std::iter::once(lease));
        if !missing.is_empty() {
            return Err(Stop::Needs(missing));
        }
        self.demand_expired_claims(std::iter::once(lease), stamp.now)?;
        Ok(Outcome::LeaseHeld(self.held(lease, number, stamp.now).map(|row| row.due_at)))
    }

    /// Returns the requested visibility timeout, or else the queue's.
    pub(crate) fn lease_timeout(&self, number: QueueNumber, wanted: Option<Duration>) -> Duration {
        let by_queue = || self.queues.get(&number).map(|queue| queue.row.spec.visibility_timeout);
        wanted.or_else(by_queue).unwrap_or(limits::LEASE_MIN)
    }
}

/// Returns whether a settlement arrived out of order: after one that its holder sent later, by the holder's
/// clock. An ack is never late.
fn is_out_of_order(settlement: &Settlement, last: Option<Timestamp>) -> bool {
    let late = settlement.holder.asked_at.zip(last).is_some_and(|(asked_at, last)| last > asked_at);
    settlement.action != SettleAction::Ack && late
}

/// Checks that the sends of one request that share a queue and idempotency key are identical.
fn check_shared_keys(sends: &[Send]) -> Result<(), Rejection> {
    for (index, send) in sends.iter().enumerate() {
        let Some(idempotency) = &send.idempotency else { continue };
        let clash = sends.iter().skip(index + 1).any(|other| {
            other.queue == send.queue
                && other
                    .idempotency
                    .as_ref()
                    .is_some_and(|other| other.key == idempotency.key && other.digest != idempotency.digest)
        });
        if clash {
            return Err(Rejection::IdempotencyKeyReused { key: idempotency.key.clone() });
        }
    }
    Ok(())
}

/// Returns the latest possible deadline of a lease: `LEASE_MAX` after the grant in a queue, or the message's
/// expiry in a group.
pub(crate) fn max_lease_deadline(row: &DeliveryRow) -> Timestamp {
    if row.is_progress() { row.expires_at } else { row.leased_at.plus(limits::LEASE_MAX) }
}
