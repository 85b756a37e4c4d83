//! Applies a page of commands sent from SQL, atomically and in order.
//!
//! The sender has already committed and cannot receive an error. Commands that no longer apply are skipped,
//! and a message that cannot be sent is stored as cancelled, with the reason. Quotas and low disk space do
//! not reject committed messages.
//!
//! A settlement claimed its lease before the owner could, so it applies even if the lease has since expired.
//! Only an ack by the holder takes precedence.
//!
//! # Caveats
//!
//! - A cancellation is skipped if an open transaction holds the message's lease.
//! - Within one millisecond, API sends are delivered before SQL sends. SQL sends keep their relative order.
//! - If a queue is deleted and recreated before the sender commits, the message goes to the new queue.

use std::sync::Arc;
use std::time::Duration;

use crate::apply::Stop;
use crate::change::{Claim, LeaseKey, RowKey};
use crate::evidence::job_history::error_in;
use crate::external::{External, ExternalAction, ExternalCommand, ExternalSend, ExternalSettle};
use crate::id::{QueueNumber, Sequence};
use crate::outcome::Outcome;
use crate::queue::claim_cache::SqlSettlement;
use crate::queue::retry::{Ended, set_ready_order};
use crate::queue::send::{Form, check_message, first_delivery, new_row};
use crate::queue::settle::max_lease_deadline;
use crate::queue::spec::QueueSpec;
use crate::queue::{CreateQueue, DeadLetter, DeadReason, DeliveryState, LeaseRef, MessageRef, Role};
use crate::remembered::{Remembered, SentIds};
use crate::row::{DedupKey, DedupRow};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;
use crate::topic::Start;
use crate::{limits, planted};

/// The minimum time for which a rejected message can be looked up.
pub(crate) const REFUSED_RETENTION_MIN: Duration = Duration::from_hours(24);

impl Core {
    pub(crate) fn take_external(&mut self, page: &[External], stamp: &Stamp) -> Result<Outcome, Stop> {
        let missing: Vec<_> = self.rows_of_external(page).filter(|key| self.lacks(key)).collect();
        if !missing.is_empty() {
            return Err(Stop::Needs(missing));
        }
        let claims: Vec<_> = page.iter().filter_map(|external| self.claim_for(external, stamp.now)).collect();
        if claims.iter().any(|key| !self.claims.knows(*key)) {
            // Claims that are not free last for one batch, so the known ones are requested again too.
            return Err(Stop::Needs(claims.into_iter().map(RowKey::Claim).collect()));
        }
        let of_jobs = self.take_external_jobs(page, &claims, stamp)?;
        for External { id, command } in page {
            if !planted!(IntakeNotMarked) {
                self.batch.external_taken.push(*id);
            }
            match command {
                _ if of_jobs.contains(id) => command.claim().into_iter().for_each(|key| self.end_claim(key)),
                ExternalCommand::Job(..) => {}
                ExternalCommand::Send(send) => self.take_send(send, stamp),
                ExternalCommand::Settle(settle) => self.take_settlement(settle, stamp),
                ExternalCommand::Extend { queue, lease, by } => {
                    self.take_extension(queue, lease, *by, stamp.now);
                }
                ExternalCommand::Cancel(wanted) => self.take_cancel(wanted, stamp.now),
                ExternalCommand::AllowSettle { queue } => self.allow_settle(queue, stamp.now),
            }
        }
        Ok(Outcome::Done)
    }

    /// Returns the rows that a page needs, cached or not. Claims are requested after these.
    pub(super) fn rows_of_external<'a>(&'a self, page: &'a [External]) -> impl Iterator<Item = RowKey> + 'a {
        page.iter().filter_map(|external| match &external.command {
            ExternalCommand::Send(send) => {
                let key = self.dedup_key_of(&send.destination(), send.key.as_deref()?)?;
                Some(RowKey::Dedup(key))
            }
            ExternalCommand::Settle(ExternalSettle { lease, .. }) | ExternalCommand::Extend { lease, .. } => {
                Some(RowKey::Delivery(lease.delivery))
            }
            ExternalCommand::Cancel(wanted) => Some(RowKey::Delivery(wanted.message.sequence)),
            ExternalCommand::AllowSettle { .. } | ExternalCommand::Job(..) => None,
        })
    }

    /// Returns the claim that is needed to cancel a leased message.
    fn claim_for(&self, external: &External, now: Timestamp) -> Option<LeaseKey> {
        let ExternalCommand::Cancel(MessageRef { queue, message }) = &external.command else { return None };
        let row = self.shown(self.number_of(queue)?, *message, now)?;
        self.claim_needed(row)
    }

    fn take_send(&mut self, send: &ExternalSend, stamp: &Stamp) {
        let name = send.destination();
        let number = match self.destination_of(send, &name, stamp) {
            Ok(number) => number,
            Err(reason) => return self.keep_refused(send, name, reason, QueueNumber::NONE, stamp),
        };
        if self.is_duplicate(number, send, stamp.now) {
            return self.keep_refused(send, name, DeadReason::Deduplicated, number, stamp);
        }
        let message = send.message;
        let entered = self.allocate_sequence();
        let Some(queue) = self.queues.get_mut(&number) else { return };
        let mut row = new_row(&send.content, queue, message.sequence, message.nonce, stamp.now, self.jump);
        row.sent_at = message.sent_at;
        row.entered = entered;
        row.chunks = u32::from(send.content.content.data.held().len() > self.settings.inline_bytes);
        // The delay counts from the send, but the lifetime from now, so that a message cannot expire in the intake.
        let delay = send.content.delay.unwrap_or(queue.row.spec.delay);
        // A send time far in the future is from a wrong clock, and the message would expire while it waits.
        let now = self.jump.start(stamp.now, delay);
        let start = if message.sent_at.since(now) > limits::CLOCK_SKEW_MAX { now } else { message.sent_at };
        let visible_at = send.visible_at.unwrap_or_else(|| start.plus(delay));
        let waits = visible_at > stamp.now && (send.visible_at.is_some() || !delay.is_zero());
        row.due_at = if waits { visible_at } else { stamp.now };
        row.state = if waits { DeliveryState::Delayed } else { DeliveryState::Ready };
        set_ready_order(&mut row, &queue.row.spec);
        queue.note_sent(stamp.now);
        self.batch.messages.push((message.sequence, Arc::clone(&send.content.content), row.chunks));
        self.write_row(row);
        self.route(message.sequence, &send.content.content);
        self.remember_external(number, send, stamp.now);
    }

    /// Resolves the destination of a send, creating its partition if necessary.
    fn destination_of(
        &mut self,
        send: &ExternalSend,
        name: &str,
        stamp: &Stamp,
    ) -> Result<QueueNumber, DeadReason> {
        if send.partition.is_some() && self.number_of(&send.queue).is_some() && self.number_of(name).is_none()
        {
            let create = CreateQueue {
                name: name.into(),
                start: Start::default(),
                spec: QueueSpec::topic(),
                annotations: "{}".into(),
                validate_only: false,
            };
            self.create_queue(&create, stamp).map_err(|_| DeadReason::Refused)?;
        }
        let queue = self.queue_named(name).ok_or(DeadReason::QueueDeleted)?;
        if !matches!(queue.row.role, Role::Queue | Role::Topic | Role::Partition { .. }) {
            return Err(DeadReason::Refused);
        }
        check_message(&send.content, &queue.row, &self.settings, Form::Whole)
            .map_err(|_| DeadReason::Refused)?;
        // As with too long a delay, the message would expire before it became visible.
        let life = [queue.row.spec.retention, send.content.time_to_live].into_iter().flatten().min();
        if life.zip(send.visible_at).is_some_and(|(life, visible_at)| visible_at >= stamp.now.plus(life)) {
            return Err(DeadReason::Refused);
        }
        Ok(queue.number())
    }

    fn is_duplicate(&self, number: QueueNumber, send: &ExternalSend, now: Timestamp) -> bool {
        let Some(key) = &send.key else { return false };
        let known = self.dedup.get(&DedupKey { queue: Some(number), key: key.clone() });
        known.and_then(|known| known.row.as_ref()).is_some_and(|row| row.expires_at > now)
    }

    fn remember_external(&mut self, number: QueueNumber, send: &ExternalSend, now: Timestamp) {
        let Some(key) = &send.key else { return };
        let window = self.idempotency_window(number, key, send.content.time_to_live);
        self.remember(DedupRow {
            key: DedupKey { queue: Some(number), key: key.clone() },
            digest: 0,
            answer: Remembered::Sent(SentIds::single(send.message)),
            expires_at: self.jump.keep_until(now.plus(window)),
        });
    }

    /// Stores a rejected message so that its sender can look it up. It belongs to no queue, so it is never
    /// delivered or counted.
    fn keep_refused(
        &mut self,
        send: &ExternalSend,
        name: Box<str>,
        reason: DeadReason,
        number: QueueNumber,
        stamp: &Stamp,
    ) {
        let keep = self.queues.get(&number).map(|queue| queue.row.spec.finished_retention);
        let entered = self.allocate_sequence();
        let message = send.message;
        let mut row = crate::queue::DeliveryRow::refused(message, &send.content, entered);
        row.chunks = u32::from(send.content.content.data.held().len() > self.settings.inline_bytes);
        row.due_at = stamp.now;
        row.order_at = stamp.now;
        row.expires_at = stamp.now.plus(keep.unwrap_or_default().max(REFUSED_RETENTION_MIN));
        row.dead_letter = Some(Box::new(DeadLetter { at: stamp.now, reason, queue: name }));
        self.batch.messages.push((message.sequence, Arc::clone(&send.content.content), row.chunks));
        self.write_row(row);
    }

    fn take_settlement(&mut self, settle: &ExternalSettle, stamp: &Stamp) {
        let LeaseRef { delivery, message, generation } = settle.lease;
        let key = LeaseKey { delivery, generation };
        let held = self.rows.live(delivery).is_some_and(|row| {
            row.state == DeliveryState::Leased
                && row.message_id() == message
                && row.lease_generation == generation
                && self.queues.get(&row.queue).is_some_and(|queue| !queue.row.deleted)
        });
        if held {
            match &settle.action {
                ExternalAction::Complete { .. } => {
                    self.ack(delivery, stamp.now);
                    self.claims.note_settled(key, SqlSettlement::Completed);
                }
                ExternalAction::Fail { delay, output } => {
                    let delay = delay.map(|delay| delay.min(limits::DELAY_MAX));
                    let error = output.as_deref().map(error_in);
                    self.end_attempt(delivery, Ended::Nacked(delay, error.as_deref()), stamp);
                    self.claims.note_settled(key, SqlSettlement::Failed);
                }
            }
        }
        self.end_claim(key);
    }

    /// Extends a lease, capped at the maximum duration because the sender cannot receive an error.
    fn take_extension(&mut self, queue: &str, lease: &LeaseRef, by: Duration, now: Timestamp) {
        let Some(number) = self.number_of(queue) else { return };
        let Some(row) = self.held(lease, number, now) else { return };
        let by = by.min(max_lease_deadline(row).since(now));
        if (limits::LEASE_MIN..=limits::LEASE_MAX).contains(&by) {
            self.extend(lease.delivery, Some(by), now);
        }
    }

    fn take_cancel(&mut self, wanted: &MessageRef, now: Timestamp) {
        let sequence = wanted.message.sequence;
        let row = self.number_of(&wanted.queue).and_then(|number| self.shown(number, wanted.message, now));
        let Some(row) = row else { return };
        let finished = matches!(row.state, DeliveryState::Completed | DeliveryState::Cancelled);
        let claimed = row.state != DeliveryState::Leased
            || matches!(self.claims.get(LeaseKey::of(row)), None | Some(Claim::Free));
        let Some(queue) = self.queues.get(&row.queue) else { return };
        // A topic's message cannot be cancelled, because groups may be reading it.
        if finished || !claimed || queue.row.role.is_log() {
            return;
        }
        let number = row.queue;
        let keep = queue.row.spec.finished_retention;
        let dead_letter =
            DeadLetter { at: now, reason: DeadReason::Cancelled, queue: queue.row.name.clone() };
        let mut row = row.clone();
        if keep.is_zero() {
            self.erase_row(sequence, true);
        } else {
            row.state = DeliveryState::Cancelled;
            row.due_at = now;
            row.expires_at = self.jump.keep_until(now.plus(keep));
            row.dead_letter = Some(Box::new(dead_letter));
            self.write_row(row);
        }
        self.batch.queues_to_serve.push(number);
    }

    pub(crate) fn allow_settle(&mut self, name: &str, now: Timestamp) {
        let Some(number) = self.number_of(name) else { return };
        let Some(queue) = self.queues.get_mut(&number) else { return };
        if queue.row.settled_by_sql || !matches!(queue.row.role, Role::Queue | Role::Group { .. }) {
            return;
        }
        queue.row.settled_by_sql = true;
        queue.row.revision += 1;
        queue.row.updated_at = now;
        self.touch_queue(number);
    }

    /// Returns a message that was rejected at intake, looked up by the queue that it was sent to.
    pub(crate) fn refused(&self, wanted: &MessageRef, now: Timestamp) -> Option<&crate::queue::DeliveryRow> {
        let row = self.rows.live(wanted.message.sequence)?;
        let sent_to = &row.dead_letter.as_ref()?.queue;
        let rest = sent_to.strip_prefix(&*wanted.queue)?;
        let fits = rest.is_empty() || rest.starts_with("/partitions/");
        let found = row.queue == QueueNumber::NONE && row.message_id() == wanted.message;
        (found && fits && row.expires_at > now).then_some(row)
    }
}

impl crate::queue::DeliveryRow {
    /// Builds the delivery row of a rejected message.
    fn refused(message: crate::id::MessageId, content: &crate::queue::NewMessage, entered: Sequence) -> Self {
        Self {
            size_bytes: crate::state::Totals::of_content(&content.content).bytes,
            entered,
            state: DeliveryState::Cancelled,
            priority: content.priority,
            ..first_delivery(QueueNumber::NONE, message.sequence, message.nonce, message.sent_at)
        }
    }
}
