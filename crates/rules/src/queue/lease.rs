//! Leases messages, long-polling if too few are ready.
//!
//! Every change to a queue is followed by [`Core::serve_changed_queues`], which serves waiting requests in order.
//! The same code therefore assigns a message whether it arrives before or after the request.
//!
//! For a group, `max_wait` starts with any of its ready messages, even if the request reads another partition.
//!
//! Validation order: queue or group, message counts, timeout, wait times, group options, number of waiters,
//! the request's in-flight limit.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::apply::Stop;
use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::limits;
use crate::outcome::{Effect, Outcome, Rejection};
use crate::queue::create::check_duration;
use crate::queue::presence::PollEnd;
use crate::queue::state::QueueState;
use crate::queue::waiters::Waiter;
use crate::queue::{DeliveryState, Grant, Hold, Lease, ReadyKey, Role};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;
use crate::topic::Reading;

impl Core {
    pub(crate) fn lease(&mut self, lease: &Lease, stamp: &Stamp) -> Result<Outcome, Stop> {
        let number = self.existing(&lease.queue)?;
        self.refuse_job_queue(&lease.queue)?;
        let role = self.queues.get(&number).map(|queue| queue.row.role).unwrap_or_default();
        if role.is_log() || role == Role::Queue && lease.reading != Reading::default() {
            let wanted = "a queue or a group (only a group accepts group options)";
            return Err(Rejection::Unsuited { name: lease.queue.clone(), wanted }.into());
        }
        check_lease(lease)?;
        self.check_space_to_lease(number)?;
        // Push requests are bounded by the number of triggers and topics, so they do not count towards the
        // waiter limit.
        let is_bounded = !lease.wait.is_zero() && !lease.reading.pushes;
        if is_bounded && self.polls_waiting() >= self.settings.waiters {
            return Err(Rejection::WaiterLimit { limit: self.settings.waiters }.into());
        }
        if !self.run_due_for(number, stamp) {
            self.serve_again(number);
        }
        // The leases that a paused server keeps would otherwise turn every poll into an error.
        if let Some(limit) = lease.reading.in_flight_max.filter(|_| !self.is_server_paused()) {
            let in_flight = self.group_leased(number);
            if in_flight >= u64::from(limit) && !self.has_ending_void_leases(number) {
                return Err(Rejection::ConcurrencyReached { in_flight, limit }.into());
            }
        }
        self.seen(number, stamp);
        let fills_for = lease.max_wait.unwrap_or(lease.wait).min(lease.wait);
        let waiter = Waiter {
            max_messages: lease.max_messages,
            min_messages: if fills_for.is_zero() { 1 } else { lease.min_messages },
            visibility_timeout: lease.visibility_timeout,
            fills_for,
            asked_at: stamp.now,
            deadline: stamp.now.plus(lease.wait),
            reading: lease.reading.clone(),
        };
        self.begin_poll(number, &waiter);
        // Existing waiters get the messages that just became due first.
        self.serve(number, stamp);
        let grants = self.try_grant(number, &waiter, stamp);
        if !grants.is_empty() {
            self.end_poll(number, &waiter, PollEnd::Responded);
            self.refill_for(number);
            self.watch_fill(number, stamp.now);
            return Ok(Outcome::Leased(grants));
        }
        let at_once = lease.wait.is_zero() || lease.reading.look;
        if at_once && !self.may_get_messages(number, &waiter.reading) {
            self.end_poll(number, &waiter, PollEnd::Responded);
            return Ok(Outcome::Leased(Vec::new()));
        }
        self.wait(number, lease.waiter, waiter, at_once);
        self.watch_fill(number, stamp.now);
        Ok(Outcome::Waiting)
    }

    fn begin_poll(&mut self, number: QueueNumber, waiter: &Waiter) {
        if waiter.is_long_poll() {
            let Some(queue) = self.queues.get_mut(&number) else { return };
            queue.polled_at = Some(waiter.asked_at);
            queue.presence.begin_long_poll(waiter.asked_at);
        } else if !waiter.reading.pushes {
            self.polled(number, waiter.asked_at);
        }
    }

    fn end_poll(&mut self, number: QueueNumber, waiter: &Waiter, end: PollEnd) {
        if waiter.is_long_poll()
            && let Some(queue) = self.queues.get_mut(&number)
        {
            queue.presence.end_long_poll(end, self.environment.stamp);
        }
    }

    fn wait(&mut self, number: QueueNumber, id: WaiterId, waiter: Waiter, overdue: bool) {
        let Some(queue) = self.queues.get_mut(&number) else { return };
        let deadline = waiter.deadline;
        let pushes = waiter.reading.pushes;
        queue.waiters.add(id, waiter);
        self.pushes_waiting += usize::from(pushes);
        self.waiting_in.insert(id, number);
        if overdue {
            queue.overdue.insert(id);
        } else {
            self.deadlines.insert((deadline, id));
        }
        self.note_waiting(number);
        self.refill_for(number);
        self.read_due_for_overdue(number);
    }

    /// Refills the delayed and leased windows that overdue requests wait for. Settlements can empty a window,
    /// and nothing else refills it before the first lease that it held would have expired.
    fn read_due_for_overdue(&mut self, number: QueueNumber) {
        if self.queues.get(&number).is_none_or(|queue| queue.overdue.is_empty()) {
            return;
        }
        let lanes = self.lanes(number, None).into_iter();
        for part in lanes.flat_map(|lane| [Some(lane.log), lane.cursor]).flatten().chain([number]) {
            self.refill_due(part);
        }
    }

    /// Updates the topic's set of groups that have waiters.
    fn note_waiting(&mut self, number: QueueNumber) {
        let Some(queue) = self.queues.get(&number) else { return };
        let Role::Group { topic } = queue.row.role else { return };
        let waits = !queue.waiters.is_empty();
        let Some(log) = self.queues.get_mut(&topic).and_then(QueueState::log_mut) else { return };
        if waits {
            log.family.waiting.insert(number);
        } else {
            log.family.waiting.remove(&number);
        }
    }

    pub(crate) fn cancel_wait(&mut self, id: WaiterId, stamp: &Stamp) -> Outcome {
        if !self.remove_waiting_upload(id, stamp) {
            self.take_waiter(id, PollEnd::Dropped);
            self.browses.remove(&id);
            self.cancel_call(id);
        }
        Outcome::Done
    }

    fn take_waiter(&mut self, id: WaiterId, end: PollEnd) -> Option<Waiter> {
        let number = self.waiting_in.remove(&id)?;
        let queue = self.queues.get_mut(&number)?;
        queue.overdue.remove(&id);
        let waiter = queue.waiters.remove(id)?;
        self.pushes_waiting -= usize::from(waiter.reading.pushes);
        self.deadlines.remove(&(waiter.deadline, id));
        self.note_waiting(number);
        self.end_poll(number, &waiter, end);
        Some(waiter)
    }

    /// Returns whether a page read in flight, or unprocessed due rows, may still yield messages for a request.
    fn may_get_messages(&self, number: QueueNumber, reading: &Reading) -> bool {
        let Some(queue) = self.queues.get(&number) else { return false };
        if !self.is_paused(queue) && self.has_ending_void_leases(number) {
            return true;
        }
        if queue.group().is_some() {
            return self.group_may_get_messages(number, reading);
        }
        if self.is_paused(queue) || queue.room() == 0 {
            return false;
        }
        let unread = |complete: bool, len: usize| !complete && len == 0;
        self.serve_next_batch.contains(&number)
            || !queue.ready.is_complete()
            || unread(queue.delayed.is_complete(), queue.delayed.len())
            || unread(queue.leased.is_complete(), queue.leased.len())
    }

    /// Serves the waiters of every queue that changed.
    pub(crate) fn serve_changed_queues(&mut self, stamp: &Stamp) {
        while let Some(number) = self.batch.queues_to_serve.pop() {
            self.recheck_fetches(number);
            for reader in self.readers_of(number) {
                self.serve(reader, stamp);
            }
        }
    }

    /// Defers a queue to the next tick, because this batch has reached its work limit.
    pub(crate) fn serve_again(&mut self, number: QueueNumber) {
        if !self.serve_next_batch.contains(&number) {
            self.serve_next_batch.push(number);
        }
    }

    fn serve(&mut self, number: QueueNumber, stamp: &Stamp) {
        loop {
            let Some(queue) = self.queues.get(&number) else { return };
            if queue.waiters.is_empty() {
                return;
            }
            if queue.group().is_some() {
                self.serve_group(number, stamp);
                break;
            }
            let available = queue.room().min(u64::try_from(queue.ready.len()).unwrap_or(u64::MAX));
            let available = u32::try_from(available).unwrap_or(u32::MAX);
            let paused = self.is_paused(queue);
            let id = queue.waiters.first_served_by(available).filter(|_| !paused);
            let Some(id) = id else { break };
            let Some(waiter) = queue.waiters.get(id).cloned() else { break };
            let grants = self.try_grant(number, &waiter, stamp);
            if grants.is_empty() {
                // The candidates had expired. Retry with the rest, unless this batch has reached its work limit.
                if self.serve_next_batch.contains(&number) {
                    break;
                }
                continue;
            }
            self.take_waiter(id, PollEnd::Responded);
            self.batch.effects.push(Effect::Answered { waiter: id, outcome: Outcome::Leased(grants) });
        }
        self.refill_for(number);
        self.answer_overdue(number);
        self.read_due_for_overdue(number);
        self.watch_fill(number, stamp.now);
    }

    /// Serves a group's waiters in arrival order. Waiters of one kind have the same partition and in-flight
    /// limit, so if one of them gets nothing, the rest of that kind are skipped.
    fn serve_group(&mut self, number: QueueNumber, stamp: &Stamp) {
        let mut without = BTreeSet::new();
        loop {
            let queue = self.queues.get(&number);
            let first = queue.and_then(|queue| queue.waiters.first_except(&without));
            let Some((id, kind)) = first else { return };
            let waiter = self.queues.get(&number).and_then(|queue| queue.waiters.get(id)).cloned();
            let Some(waiter) = waiter else { return };
            let grants = self.try_grant_group(number, &waiter, stamp);
            if grants.is_empty() {
                without.insert(kind);
                continue;
            }
            self.take_waiter(id, PollEnd::Responded);
            self.batch.effects.push(Effect::Answered { waiter: id, outcome: Outcome::Leased(grants) });
        }
    }

    /// Tracks since when a partial batch has been available, and schedules a wake-up for the first `max_wait`
    /// to elapse. Every change in availability marks the queue as changed, which leads to a call of this.
    fn watch_fill(&mut self, number: QueueNumber, now: Timestamp) {
        if self.queues.get(&number).is_none_or(|queue| queue.waiters.is_empty()) {
            return;
        }
        let is_paused = self.queues.get(&number).is_some_and(|queue| self.is_paused(queue));
        let grantable = !is_paused && self.has_leasable_message(number, now);
        let Some(queue) = self.queues.get_mut(&number) else { return };
        queue.waiters.watch(grantable, now);
        if let Some(filled) = queue.waiters.filled_at() {
            self.note_wake(number, filled);
        }
    }

    /// Lets the waiters whose `max_wait` has elapsed take a partial batch.
    pub(crate) fn end_fills(&mut self, number: QueueNumber, now: Timestamp) {
        self.watch_fill(number, now);
        let Some(queue) = self.queues.get_mut(&number) else { return };
        while queue.waiters.filled_at().is_some_and(|filled| filled <= now) {
            queue.waiters.end_first_max_wait();
            self.batch.queues_to_serve.push(number);
        }
    }

    /// Returns an empty response to the timed-out waiters that can no longer get a message.
    fn answer_overdue(&mut self, number: QueueNumber) {
        let Some(queue) = self.queues.get(&number) else { return };
        let reading = |id: &WaiterId| queue.waiters.get(*id).map(|waiter| &waiter.reading);
        let gains = |id: &WaiterId| reading(id).is_some_and(|reading| self.may_get_messages(number, reading));
        let over: Vec<WaiterId> = queue.overdue.iter().filter(|id| !gains(id)).copied().collect();
        for id in over {
            if self.take_waiter(id, PollEnd::Responded).is_some() {
                let outcome = Outcome::Leased(Vec::new());
                self.batch.effects.push(Effect::Answered { waiter: id, outcome });
            }
        }
    }

    /// Handles a waiter's timeout. A lease request gets the available messages, or an empty response.
    pub(crate) fn end_wait(&mut self, id: WaiterId, stamp: &Stamp) {
        if self.remove_waiting_upload(id, stamp) {
            let outcome = Outcome::Rejected(self.too_many_bytes());
            self.batch.effects.push(Effect::Answered { waiter: id, outcome });
            return;
        }
        let Some(&number) = self.waiting_in.get(&id) else { return };
        let Some(queue) = self.queues.get_mut(&number) else { return };
        queue.waiters.accept_partial_batch(id);
        queue.overdue.insert(id);
        self.batch.queues_to_serve.push(number);
    }

    /// Grants up to `max_messages` leases, or none if fewer than `min_messages` are available. Removes the
    /// expired messages that it finds. If they exceed the batch's work limit, the queue is served again in
    /// the next batch.
    pub(crate) fn try_grant(&mut self, number: QueueNumber, waiter: &Waiter, stamp: &Stamp) -> Vec<Grant> {
        if self.queues.get(&number).is_some_and(|queue| queue.group().is_some()) {
            return self.try_grant_group(number, waiter, stamp);
        }
        let Some(keys) = self.candidates(number, waiter, stamp) else { return Vec::new() };
        // A waiter gets the queue's current timeout, which may have changed since it arrived.
        let visibility = self.lease_timeout(number, waiter.visibility_timeout);
        let leased_at = self.jump.start(stamp.now, visibility);
        let until = leased_at.plus(visibility);
        let mut grants = Vec::with_capacity(keys.len());
        for key in keys {
            let Some(mut row) = self.rows.live(key.sequence).cloned() else { continue };
            row.lease_generation = self.next_generation(&row);
            row.state = DeliveryState::Leased;
            row.leased_at = leased_at;
            row.hold = Hold::Granted;
            row.due_at = until;
            row.delivery_count += 1;
            grants.push(Grant::of(&row));
            self.write_row(row);
        }
        if let Some(queue) = self.queues.get_mut(&number) {
            queue.counters.total_delivered += u64::try_from(grants.len()).unwrap_or(0);
            let leased = queue.counters.leased;
            let limit = queue.leased_limit();
            assert!(
                grants.is_empty() || leased <= limit,
                "{leased} leases held after a grant, limit {limit}"
            );
        }
        grants
    }

    /// Returns the first deliverable messages, up to the request's and the queue's limits, or `None` if there
    /// are fewer than `min_messages`.
    fn candidates(&mut self, number: QueueNumber, waiter: &Waiter, stamp: &Stamp) -> Option<Vec<ReadyKey>> {
        loop {
            let queue = self.queues.get(&number)?;
            if self.is_paused(queue) {
                return None;
            }
            let most = queue.room().min(u64::from(waiter.max_messages));
            let most = usize::try_from(most).unwrap_or(usize::MAX);
            let mut keys = Vec::with_capacity(most.min(queue.ready.len()));
            let mut expired = None;
            for key in queue.ready.iter().take(most) {
                let over = self.rows.live(key.sequence).is_none_or(|row| row.expires_at <= stamp.now);
                if over {
                    expired = Some(key.sequence);
                    break;
                }
                keys.push(*key);
            }
            let Some(expired) = expired else {
                let wanted = usize::try_from(waiter.min_messages).unwrap_or(usize::MAX);
                return (keys.len() >= wanted.max(1)).then_some(keys);
            };
            if !self.take_due() {
                self.serve_again(number);
                return None;
            }
            self.expire_row(expired, stamp.now);
        }
    }
}

fn check_lease(lease: &Lease) -> Result<(), Rejection> {
    if lease.max_messages == 0 || lease.max_messages > limits::LEASE_MESSAGES_MAX {
        let limit = format!("1 to {}", limits::LEASE_MESSAGES_MAX);
        return Err(Rejection::out_of_range("max_messages", lease.max_messages, limit));
    }
    if lease.min_messages == 0 || lease.min_messages > lease.max_messages {
        let limit = format!("1 to max_messages ({})", lease.max_messages);
        return Err(Rejection::out_of_range("min_messages", lease.min_messages, limit));
    }
    if let Some(timeout) = lease.visibility_timeout {
        check_duration("visibility_timeout", timeout, limits::LEASE_MIN, limits::LEASE_MAX)?;
    }
    check_reading(&lease.reading)?;
    check_duration("wait", lease.wait, Duration::ZERO, limits::WAIT_MAX)?;
    check_duration("max_wait", lease.max_wait.unwrap_or_default(), Duration::ZERO, limits::WAIT_MAX)
}

/// Validates the group options of a request.
pub(crate) fn check_reading(reading: &Reading) -> Result<(), Rejection> {
    if reading.in_flight_max == Some(0) {
        return Err(Rejection::out_of_range("max_concurrency", 0, "at least 1"));
    }
    Ok(())
}
