//! Handles a lease that ends without an ack: nacked, expired, undone, or voided by a restore.
//!
//! - With attempts left, the delivery becomes ready or delayed.
//! - Out of attempts, it is dead-lettered, moved or dropped.
//! - If it expired or was purged while leased, it is deleted.
//!
//! A push handler that moves its lease's deadline and then returns may want a retry at that time, or may still be
//! working in the background: Vercel's clients send the same request for both. Such a delivery is *rescheduled*. It
//! is delayed, so it frees its concurrency slot, but its holder can settle it until the deadline. Only then can it
//! run out of attempts. A group that allows settling from SQL keeps the lease instead.
//!
//! A group's dead letter that goes to a queue is copied within one commit. A 100 MiB payload, or many large ones
//! together, delays the whole environment.

use std::time::Duration;

use crate::alert::AlertKind;
use crate::change::MessageCopy;
use crate::evidence::{AttemptOutcome, LossKind};
use crate::id::{LeaseGeneration, QueueNumber, Sequence};
use crate::queue::spec::{AtLimit, Backoff, Counted, Gone, Order, QueueSpec};
use crate::queue::{DeadLetter, DeadReason, DeliveryRow, DeliveryState, Hold, LeaseRef, Role};
use crate::stamp::{Stamp, mix, nonce};
use crate::state::{Core, Task};
use crate::time::Timestamp;
use crate::{limits, planted};

/// How a lease ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ended<'a> {
    /// The holder nacked it, possibly with an error. The message is retried after this delay, or else the queue's backoff.
    Nacked(Option<Duration>, Option<&'a str>),
    /// It expired.
    Lost,
}

impl Core {
    /// Ends an unsuccessful attempt. The delivery must be leased or rescheduled.
    pub(crate) fn end_attempt(&mut self, sequence: Sequence, ended: Ended<'_>, stamp: &Stamp) {
        let Some(mut row) = self.rows.live(sequence).cloned() else { return };
        if self.erase_if_purged_or_expired(&row, stamp.now) {
            return;
        }
        if !row.is_rescheduled() {
            self.count_attempt(&mut row, ended, stamp.now);
        }
        self.retry_or_dead_letter(row, ended, stamp);
    }

    /// Counts a group's extended lease as a failed attempt, and delays its message until the lease's deadline.
    pub(super) fn reschedule(&mut self, sequence: Sequence, now: Timestamp) {
        let Some(mut row) = self.rows.live(sequence).cloned() else { return };
        if self.erase_if_purged_or_expired(&row, now) {
            return;
        }
        self.count_attempt(&mut row, Ended::Nacked(None, None), now);
        row.state = DeliveryState::Delayed;
        self.write_row(row);
    }

    /// Returns the rescheduled delivery that the holder of `lease` can still settle.
    pub(super) fn rescheduled(
        &self,
        lease: &LeaseRef,
        group: QueueNumber,
        now: Timestamp,
    ) -> Option<&DeliveryRow> {
        self.rows.live(lease.delivery).filter(|row| {
            row.is_rescheduled()
                && self.is_cursor_of(row.queue, group)
                && self.queues.get(&row.queue).is_some_and(|cursor| !cursor.is_gone(row))
                && row.message_id() == lease.message
                && row.lease_generation == lease.generation
                && row.lease_generation >= self.environment.leases_void_below
                && row.due_at > now
        })
    }

    fn count_attempt(&mut self, row: &mut DeliveryRow, ended: Ended<'_>, now: Timestamp) {
        match ended {
            Ended::Nacked(_, error) => self.record_attempt(row, AttemptOutcome::Failed, error, now),
            Ended::Lost => {
                let report = self.unacked_report(row);
                self.record_attempt(row, AttemptOutcome::LeaseExpired, report.as_deref(), row.due_at);
            }
        }
        let Some(queue) = self.queues.get(&row.queue) else { return };
        let spends = match ended {
            Ended::Nacked(..) => {
                row.lost_lease_count = 0;
                true
            }
            Ended::Lost => {
                row.lost_lease_count += 1;
                queue.row.spec.lost_lease.spends_attempt
            }
        };
        row.failure_count += u32::from(spends);
    }

    fn retry_or_dead_letter(&mut self, mut row: DeliveryRow, ended: Ended<'_>, stamp: &Stamp) {
        let Some(queue) = self.queues.get(&row.queue) else { return };
        let spec = &queue.row.spec;
        if let Some(reason) = out_of_attempts(&row, spec) {
            self.dead_letter_or_drop(row, reason, stamp);
            return;
        }
        let wait = match ended {
            Ended::Nacked(Some(delay), _) => delay,
            Ended::Lost if !spec.lost_lease.backs_off => Duration::ZERO,
            Ended::Nacked(None, _) | Ended::Lost => backoff(spec.backoff, &row, stamp),
        };
        let at = if matches!(ended, Ended::Lost) { row.due_at } else { stamp.now };
        make_available(&mut row, spec, self.jump.start(at, wait), wait);
        self.write_row(row);
    }

    /// Deletes a message that was purged or expired while leased. Returns whether it did.
    pub(super) fn erase_if_purged_or_expired(&mut self, row: &DeliveryRow, now: Timestamp) -> bool {
        let expired = row.expires_at <= self.elapsed_to(now);
        let Some(queue) = self.queues.get_mut(&row.queue) else { return false };
        let purged = row.entered <= queue.row.purged_through;
        if expired && !purged {
            queue.counters.total_expired += 1;
            self.note_expired(row);
        } else if purged {
            self.note_loss(row.queue, LossKind::Purged, 1, &[]);
        }
        if purged || expired {
            self.erase_row(row.sequence, true);
        }
        purged || expired
    }

    /// Applies the `at_limit` policy to a delivery that is out of attempts. Cannot fail: a paused or full
    /// dead-letter queue still accepts it.
    fn dead_letter_or_drop(&mut self, mut row: DeliveryRow, reason: DeadReason, stamp: &Stamp) {
        self.note_finished(&row, row.order_at, stamp.now);
        let Some(queue) = self.queues.get_mut(&row.queue) else { return };
        queue.counters.total_dead += 1;
        let at_limit = queue.row.spec.at_limit.clone();
        let reader = self.reader_of(row.queue);
        let name = self.queues.get(&reader).map(|queue| queue.row.name.clone()).unwrap_or_default();
        // An app's handler never judged a message that only crashes interrupted, so it is not deleted.
        let is_unjudged = reason == DeadReason::LeasesLost && self.app.consumer(&name).is_some();
        if is_unjudged {
            let message =
                || format!("Crashes of the handler or its host have dead-lettered messages of queue {name}.");
            self.raise(AlertKind::QueueFailed, &name, stamp, message);
        }
        row.dead_letter = Some(Box::new(DeadLetter { at: stamp.now, reason, queue: name }));
        let rest = match &at_limit {
            AtLimit::Drop if is_unjudged => Gone::DeadLetterSet,
            AtLimit::Drop => Gone::Drop,
            AtLimit::DeadLetterSet => Gone::DeadLetterSet,
            AtLimit::MoveTo { queue, otherwise } => {
                if let Some(&target) = self.names.get(queue) {
                    #[cfg(feature = "planted-faults")]
                    if planted!(MoveInTwoCommits) {
                        return self.move_later(row, target);
                    }
                    self.note_loss(row.queue, LossKind::Moved(queue.clone()), 1, &[row.message_id()]);
                    self.note_dead_letter_queue(target);
                    if row.is_progress() {
                        self.copy_out(row, target, stamp);
                    } else {
                        self.move_row(row, target, stamp.now);
                    }
                    return;
                }
                *otherwise
            }
        };
        match rest {
            Gone::Drop => self.drop_row(&row),
            Gone::DeadLetterSet => self.keep_dead(row, stamp.now),
        }
    }

    /// Deletes a delivery whose last attempt has just been recorded.
    pub(super) fn drop_row(&mut self, row: &DeliveryRow) {
        self.note_loss(row.queue, LossKind::Dropped, 1, &[row.message_id()]);
        // The stored row does not count that attempt, so erasing it could leave the history.
        self.forget_history(row.sequence);
        self.erase_row(row.sequence, true);
    }

    /// Puts a delivery into its queue's or group's dead-letter set. A group's dead letter expires with its message.
    pub(super) fn keep_dead(&mut self, mut row: DeliveryRow, now: Timestamp) {
        row.state = DeliveryState::Dead;
        row.due_at = now;
        row.entered = self.enter_again(&row);
        if let Some(queue) = self.queues.get(&row.queue).filter(|_| !row.is_progress()) {
            row.expires_at = row.expires_at.max(retained_until(&row, &queue.row.spec, now));
        }
        self.write_row(row);
    }

    /// Returns the `entered` of a delivery that enters or leaves the dead-letter set, which no earlier purge may
    /// cover. A group's purges go by offset, so its delivery takes an unused one if its own is covered.
    pub(super) fn enter_again(&mut self, row: &DeliveryRow) -> Sequence {
        let Some(queue) = self.queues.get(&row.queue) else { return row.entered };
        let Role::Cursor { log, .. } = queue.row.role else { return self.allocate_sequence() };
        if row.entered > queue.row.purged_through.max(queue.row.dead_purged_through) {
            return row.entered;
        }
        self.touch_counters_of(log);
        let Some(log) = self.queues.get_mut(&log) else { return row.entered };
        log.counters.position = log.counters.position.next();
        Sequence(log.counters.position.0)
    }

    /// Moves a delivery to another queue. It keeps its ID, and its attempt counts are reset.
    pub(crate) fn move_row(&mut self, mut row: DeliveryRow, target: QueueNumber, now: Timestamp) {
        let entered = self.allocate_sequence();
        let Some(queue) = self.queues.get_mut(&target) else { return };
        queue.counters.total_sent += 1;
        let spec = &queue.row.spec;
        row.queue = target;
        reset_attempts(&mut row, spec, entered, now);
        row.expires_at = retained_until(&row, spec, now);
        self.note_restarted(&row);
        self.write_row(row);
    }

    /// Copies a group's dead letter into a queue as a new message. The original stays in its topic.
    fn copy_out(&mut self, row: DeliveryRow, target: QueueNumber, stamp: &Stamp) {
        let sequence = self.allocate_sequence();
        self.batch.copies.push(MessageCopy { from: row.message, to: sequence });
        let copy = DeliveryRow {
            sequence,
            message: sequence,
            nonce: nonce(stamp.entropy, sequence.0),
            lease_generation: LeaseGeneration::default(),
            ..row.clone()
        };
        self.move_history(row.sequence, sequence);
        self.erase_row(row.sequence, true);
        if !planted!(GroupCopyLost) {
            self.move_row(copy, target, stamp.now);
        }
    }

    /// Revokes a lease as if it had never been granted, except that its generation stays used. Returns
    /// whether it was held.
    pub(crate) fn return_lease(&mut self, sequence: Sequence, now: Timestamp) -> bool {
        let Some(mut row) = self.rows.live(sequence).cloned() else { return false };
        if row.state != DeliveryState::Leased {
            return false;
        }
        // The sweep of a deleted queue may already have passed the ready rows, and would miss this one.
        if self.queues.get(&row.queue).is_none_or(|queue| queue.row.deleted) {
            return false;
        }
        if self.erase_if_purged_or_expired(&row, now) {
            return true;
        }
        row.delivery_count = row.delivery_count.saturating_sub(1);
        if planted!(UndoReusesGeneration) {
            row.lease_generation.0 -= 1;
        }
        row.state = DeliveryState::Ready;
        row.due_at = row.order_at;
        self.write_row(row);
        true
    }

    /// Ends a lease from a restored copy without counting an attempt, since its holder belongs to the history
    /// before the restore. Returns `false` if an earlier transaction may be settling it, or if it is a job's.
    /// It is then only marked as expired, and ends like any other expired lease of its queue.
    pub(crate) fn end_void_lease(&mut self, sequence: Sequence, now: Timestamp) -> bool {
        let void_below = self.environment.leases_void_below;
        let is_void =
            |row: &&DeliveryRow| row.state == DeliveryState::Leased && row.lease_generation < void_below;
        let Some(row) = self.rows.live(sequence).filter(is_void) else {
            return true;
        };
        if self.claim_needed(row).is_some() || self.jobs.is_job_queue(row.queue) {
            // A fetch waits only for what was due when it arrived, which can be before this sweep.
            let expired_at = if self.jobs.is_job_queue(row.queue) { row.leased_at.min(now) } else { now };
            self.write_row(DeliveryRow { due_at: row.due_at.min(expired_at), ..row.clone() });
            return false;
        }
        self.return_lease(sequence, now);
        true
    }

    /// Returns whether a queue or a group has leases from a restored copy that are about to end.
    pub(crate) fn has_ending_void_leases(&self, number: QueueNumber) -> bool {
        let void_below = self.environment.leases_void_below;
        if void_below.0 == 0 {
            return false;
        }
        let awaits_claim = |part: QueueNumber| {
            let first =
                self.queues.get(&part).and_then(|queue| self.rows.live(queue.leased.first()?.sequence));
            first.is_some_and(|row| row.lease_generation < void_below && row.due_at <= self.environment.stamp)
        };
        let cursors = self.lanes(number, None).into_iter().filter_map(|lane| lane.cursor);
        cursors.chain([number]).any(|part| self.sweeps.is_voiding(part) || awaits_claim(part))
    }

    /// Processes a queue's expired leases and ended delays in due order. Returns `false` if the batch's work
    /// limit is reached.
    pub(crate) fn run_due(&mut self, number: QueueNumber, stamp: &Stamp) -> bool {
        if self.jobs.is_job_queue(number) {
            self.tasks.add(Task::Due(number));
            return true;
        }
        if self.is_server_paused() {
            return true;
        }
        let claims = self.is_settled_by_sql(number);
        if claims && !self.defer_leases && !self.end_claimed(number, stamp) {
            return false;
        }
        let leases = !claims && !self.defer_leases;
        loop {
            let Some(queue) = self.queues.get(&number) else { return true };
            let due = |key: Option<&crate::queue::DueKey>| key.filter(|key| key.due_at <= stamp.now).copied();
            let leased = if leases { due(queue.leased.first()) } else { None };
            let delayed = due(queue.delayed.first());
            let Some(first) = [delayed, leased].into_iter().flatten().min() else { return true };
            if !self.take_due() {
                return false;
            }
            if Some(first) == leased {
                self.end_due_lease(first.sequence, stamp);
            } else {
                self.end_delay(first.sequence, stamp);
            }
        }
    }

    pub(crate) fn end_due_lease(&mut self, sequence: Sequence, stamp: &Stamp) {
        let void_below = self.environment.leases_void_below;
        if self.rows.live(sequence).is_some_and(|row| row.lease_generation < void_below) {
            self.return_lease(sequence, stamp.now);
        } else {
            self.end_attempt(sequence, Ended::Lost, stamp);
        }
    }

    /// Promotes a delivery that is due, unless it was rescheduled on its last attempt.
    pub(crate) fn end_delay(&mut self, sequence: Sequence, stamp: &Stamp) {
        let is_spent = |row: &DeliveryRow| {
            self.queues.get(&row.queue).is_some_and(|queue| out_of_attempts(row, &queue.row.spec).is_some())
        };
        if self.rows.live(sequence).is_some_and(|row| row.is_rescheduled() && is_spent(row)) {
            self.end_attempt(sequence, Ended::Nacked(None, None), stamp);
        } else {
            self.promote(sequence);
        }
    }

    /// Makes a delayed delivery ready. Its position follows the queue's current `order` policy, and uses its
    /// due time however late this runs.
    pub(crate) fn promote(&mut self, sequence: Sequence) {
        let Some(mut row) = self.rows.live(sequence).cloned() else { return };
        let Some(queue) = self.queues.get(&row.queue) else { return };
        row.state = DeliveryState::Ready;
        set_ready_order(&mut row, &queue.row.spec);
        self.write_row(row);
    }
}

/// Returns the expiry of a dead letter or redriven message. Its TTL no longer applies. The retention counts from the
/// send, but leaves at least a minute, so that the message does not expire before it can be seen.
fn retained_until(row: &DeliveryRow, spec: &QueueSpec, now: Timestamp) -> Timestamp {
    let by_retention = spec.retention.map_or(Timestamp::NEVER, |retention| row.sent_at.plus(retention));
    by_retention.max(now.plus(limits::RETENTION_MIN))
}

/// Returns why a delivery has no attempts left, if it has none. This is checked only when a lease ends, so
/// lowering the limit never ends a lease.
fn out_of_attempts(row: &DeliveryRow, spec: &QueueSpec) -> Option<DeadReason> {
    let spent = spec.attempt_limit.is_some_and(|limit| match limit.counts {
        Counted::Deliveries => row.delivery_count >= limit.max,
        Counted::Failures => row.failure_count >= limit.max,
    });
    if spent {
        return Some(DeadReason::AttemptsSpent);
    }
    let lost = spec.lost_lease.in_a_row_max.is_some_and(|most| row.lost_lease_count >= most);
    lost.then_some(DeadReason::LeasesLost)
}

/// Makes a delivery ready and resets its attempt counts. The generation is kept, so an old lease cannot match
/// a new one.
pub(super) fn reset_attempts(row: &mut DeliveryRow, spec: &QueueSpec, entered: Sequence, now: Timestamp) {
    row.entered = entered;
    row.state = DeliveryState::Ready;
    row.delivery_count = 0;
    row.failure_count = 0;
    row.lost_lease_count = 0;
    row.due_at = now;
    set_ready_order(row, spec);
}

fn make_available(row: &mut DeliveryRow, spec: &QueueSpec, at: Timestamp, wait: Duration) {
    row.hold = Hold::Granted;
    row.due_at = at.plus(wait);
    set_ready_order(row, spec);
    row.state = if wait.is_zero() { DeliveryState::Ready } else { DeliveryState::Delayed };
}

/// Sets a delivery's sort key in the ready index. `due_at` must be the time at which it becomes ready.
pub(crate) fn set_ready_order(row: &mut DeliveryRow, spec: &QueueSpec) {
    row.retried = spec.fresh_first && row.delivery_count > 0;
    row.order_at = match spec.order {
        Order::Visible => row.due_at,
        Order::Sent => row.sent_at,
    };
}

/// Returns initial × factor^(failures − 1), capped at `max` and multiplied by a random factor in the jitter range.
fn backoff(policy: Option<Backoff>, row: &DeliveryRow, stamp: &Stamp) -> Duration {
    let Some(policy) = policy else { return Duration::ZERO };
    let most = u64::try_from(policy.max.as_millis()).unwrap_or(u64::MAX);
    let mut millis = u64::try_from(policy.initial.as_millis()).unwrap_or(u64::MAX);
    for _ in 1..row.failure_count {
        if millis >= most {
            break;
        }
        millis = millis.saturating_mul(u64::from(policy.factor_permille)) / 1_000;
    }
    millis = millis.min(most);
    let (low, high) = policy.jitter_permille;
    let spread = u64::from(high.saturating_sub(low)) + 1;
    let draw = mix(stamp.entropy ^ mix(row.sequence.0) ^ row.lease_generation.0) % spread;
    Duration::from_millis(millis.saturating_mul(u64::from(low) + draw) / 1_000)
}
