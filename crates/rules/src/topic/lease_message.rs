//! Leases one topic message by ID. A peek by ID works even if the group is paused.
//!
//! Validation order: group, timeout, the request's in-flight limit, message, visibility, the group's
//! progress, pause, the group's limits, run count.

use crate::apply::Stop;
use crate::change::{Claim, ProgressKey, RowKey};
use crate::id::{LeaseGeneration, LogNumber, QueueNumber};
use crate::outcome::{Outcome, Rejection};
use crate::queue::claim::CLAIM_RECHECK_INTERVAL;
use crate::queue::create::check_duration;
use crate::queue::lease::check_reading;
use crate::queue::state::QueueState;
use crate::queue::{DeliveryRow, DeliveryState, Grant, Hold, Role};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;
use crate::topic::cursor::RunChange;
use crate::topic::lanes::{Lane, Pick, Picked};
use crate::topic::{LeaseMessage, Reading};
use crate::{limits, planted};

impl Core {
    pub(crate) fn lease_message(&mut self, lease: &LeaseMessage, stamp: &Stamp) -> Result<Outcome, Stop> {
        let number = self.existing(&lease.queue)?;
        let Some(Role::Group { .. }) = self.queues.get(&number).map(|queue| queue.row.role) else {
            return Err(unsuited(&lease.queue).into());
        };
        if let Some(timeout) = lease.visibility_timeout {
            check_duration("visibility_timeout", timeout, limits::LEASE_MIN, limits::LEASE_MAX)?;
        }
        check_reading(&lease.reading)?;
        // Even a peek by ID would end the message's overdue lease.
        if self.is_server_paused() {
            return Err(Rejection::Paused { name: lease.queue.clone() }.into());
        }
        let message = lease.message;
        let not_found = || Stop::Rejected(Rejection::MessageNotFound { message });
        self.demand_messages(std::slice::from_ref(&message))?;
        let lanes = self.lanes(number, None);
        let row = self.rows.live(message.sequence).filter(|row| row.message_id() == message);
        let lane = row.and_then(|row| lanes.iter().find(|lane| lane.log == row.queue).copied());
        let (Some(row), Some(lane)) = (row.cloned(), lane) else { return Err(not_found()) };
        let is_shown = self.queues.get(&lane.log).is_some_and(|log| log.shows(&row, stamp.now));
        if !is_shown || !self.may_take(number, lane, &row, &lease.reading, stamp.now)? {
            return Err(not_found());
        }
        if row.state == DeliveryState::Delayed && row.due_at > stamp.now {
            return Err(Rejection::MessageDelayed { message, until: row.due_at }.into());
        }
        self.seen(number, stamp);
        if !self.run_due_for(number, stamp) {
            self.serve_again(number);
        }
        let row = self.promote_if_delayed(row);
        let pick = match self.progress_with(lane, &row)? {
            None => {
                self.polled(number, stamp.now);
                Pick { lane, what: Picked::Fresh(Box::new(row)) }
            }
            Some(None) => return Err(Rejection::AlreadySettled { message }.into()),
            Some(Some(own)) if self.is_reserved(&own, stamp.now) => {
                return Ok(Outcome::Leased(vec![self.transfer_reserved_lease(own, lease, stamp)]));
            }
            Some(Some(own)) => {
                self.polled(number, stamp.now);
                Pick { lane, what: self.take_again(own, stamp)? }
            }
        };
        if lease.reading.look {
            return Ok(Outcome::Leased(self.show(&pick, stamp.now).into_iter().collect()));
        }
        self.check_in_flight(number, lease)?;
        let until = self.jump.end(stamp.now, self.lease_timeout(number, lease.visibility_timeout));
        let pick = match pick.what {
            Picked::Fresh(row) => Pick { what: self.take_ahead(number, lane, *row, stamp)?, ..pick },
            Picked::Again(_) => pick,
        };
        Ok(Outcome::Leased(self.lease_to_group(number, pick, until, stamp).into_iter().collect()))
    }

    /// Returns whether a request can reach a message of the group's topic.
    fn may_take(
        &self,
        group: QueueNumber,
        lane: Lane,
        row: &DeliveryRow,
        reading: &Reading,
        now: Timestamp,
    ) -> Result<bool, Stop> {
        if self.lanes_read(group, &self.reading_by_id(reading)).contains(&lane) {
            // A redriven dead letter exists only for the group that has a delivery of it.
            return Ok(row.state != DeliveryState::Completed || self.delivery_of(lane, row)?.is_some());
        }
        // The target of a push can fetch it, whichever deployment it claims to be.
        let own = if reading.look { None } else { self.progress_with(lane, row)?.flatten() };
        Ok(own.is_some_and(|own| self.is_reserved(&own, now)))
    }

    /// Widens a deployment's read to unpartitioned messages, because one may have been pushed to its handler.
    fn reading_by_id(&self, reading: &Reading) -> Reading {
        let deployed = reading.partition.as_deref().is_some_and(|id| self.triggers.has_deployment(id));
        Reading { unpinned: reading.unpinned || deployed, pushes: false, ..reading.clone() }
    }

    /// Promotes a message whose delay has ended, so that it is in the log before it is leased.
    fn promote_if_delayed(&mut self, row: DeliveryRow) -> DeliveryRow {
        if row.state == DeliveryState::Delayed {
            self.promote(row.sequence);
        }
        self.rows.live(row.sequence).cloned().unwrap_or(row)
    }

    /// Returns a group's delivery of a message: `None` if it was never delivered, `Some(None)` if it was
    /// settled or purged.
    fn progress_with(&self, lane: Lane, row: &DeliveryRow) -> Result<Option<Option<DeliveryRow>>, Stop> {
        let number = row.log_number();
        let Some(state) = lane.cursor.and_then(|key| self.queues.get(&key)) else { return Ok(None) };
        let Role::Cursor { start, .. } = state.row.role else { return Ok(None) };
        // Messages that a purge of the group skipped count as delivered.
        let purged = LogNumber(state.row.purged_through.0);
        let passed = number <= state.counters.position && (number > start || number <= purged);
        let is_redriven = row.state == DeliveryState::Completed;
        if !passed && !is_redriven && !state.cursor().is_some_and(|cursor| cursor.in_run(number)) {
            return Ok(None);
        }
        self.delivery_of(lane, row).map(Some)
    }

    /// Returns the group's unsettled delivery of a message.
    fn delivery_of(&self, lane: Lane, row: &DeliveryRow) -> Result<Option<DeliveryRow>, Stop> {
        let Some(state) = lane.cursor.and_then(|key| self.queues.get(&key)) else { return Ok(None) };
        let key = ProgressKey { cursor: state.number(), message: row.sequence };
        match self.rows.progress(&key) {
            Some(known) => Ok(known.filter(|own| !state.is_gone(own)).cloned()),
            None => Err(Stop::Needs(vec![RowKey::Progress(key)])),
        }
    }

    /// Picks a group's existing delivery for redelivery, if it is ready or due.
    fn take_again(&mut self, own: DeliveryRow, stamp: &Stamp) -> Result<Picked, Stop> {
        let message = own.message_id();
        let sequence = own.sequence;
        if own.state == DeliveryState::Leased {
            if own.due_at > stamp.now {
                return Err(Rejection::MessageLeased { message, until: own.due_at }.into());
            }
            if let Some(key) = self.claim_needed(&own) {
                match self.claims.get(key) {
                    None => return Err(Stop::Needs(vec![RowKey::Claim(key)])),
                    Some(Claim::Free) => {}
                    Some(Claim::Held | Claim::Settled) => {
                        let until = stamp.now.plus(CLAIM_RECHECK_INTERVAL);
                        return Err(Rejection::MessageLeased { message, until }.into());
                    }
                }
            }
            self.end_due_lease(sequence, stamp);
        } else if own.is_rescheduled() && own.due_at <= stamp.now {
            self.end_delay(sequence, stamp);
        }
        // Ending the lease may have used up the last attempt or started a backoff.
        match self.rows.live(sequence).map(|row| (row.state, row.due_at)) {
            Some((DeliveryState::Delayed, until)) if until > stamp.now => {
                Err(Rejection::MessageDelayed { message, until }.into())
            }
            Some((DeliveryState::Delayed, _)) => {
                self.promote(sequence);
                Ok(Picked::Again(sequence))
            }
            Some((DeliveryState::Ready, _)) => Ok(Picked::Again(sequence)),
            _ => Err(Rejection::AlreadySettled { message }.into()),
        }
    }

    /// Transfers a reserved lease to the client that fetches the message. It is the same lease, and counts as
    /// one delivery.
    fn transfer_reserved_lease(
        &mut self,
        mut row: DeliveryRow,
        lease: &LeaseMessage,
        stamp: &Stamp,
    ) -> Grant {
        // A peek holds no lease, so it reports the current time.
        let leased_at = if lease.reading.look { stamp.now } else { row.leased_at };
        if !lease.reading.look {
            row.hold = Hold::Granted;
            row.delivery_count += u32::from(planted!(ReservedCountedTwice));
            if planted!(ReservedLeasedAnew) {
                row.lease_generation = self.next_generation(&row);
            }
            row.due_at = self.jump.end(stamp.now, self.lease_timeout(row.queue, lease.visibility_timeout));
            self.write_row(row.clone());
        }
        Grant {
            delivery: row.sequence,
            message: row.message_id(),
            generation: if lease.reading.look { LeaseGeneration::default() } else { row.lease_generation },
            delivery_count: row.delivery_count,
            leased_at,
            lease_until: if lease.reading.look { stamp.now } else { row.due_at },
            sent_at: row.sent_at,
            expires_at: row.expires_at,
            dead_letter: None,
        }
    }

    /// Returns whether a delivery has a valid reserved lease, which no client has fetched yet.
    fn is_reserved(&self, row: &DeliveryRow, now: Timestamp) -> bool {
        row.state == DeliveryState::Leased
            && row.hold == Hold::Reserved
            && row.lease_generation >= self.environment.leases_void_below
            && row.due_at > now
    }

    fn check_in_flight(&self, number: QueueNumber, lease: &LeaseMessage) -> Result<(), Rejection> {
        if self.queues.get(&number).is_some_and(|group| group.row.paused_at.is_some()) {
            return Err(Rejection::Paused { name: lease.queue.clone() });
        }
        let own = self.queues.get(&number).map_or(u64::MAX, |group| self.group_limit(group));
        let limit = lease.reading.in_flight_max.map_or(own, |most| own.min(u64::from(most)));
        let in_flight = self.group_leased(number);
        if in_flight >= limit {
            let limit = u32::try_from(limit).unwrap_or(u32::MAX);
            return Err(Rejection::ConcurrencyReached { in_flight, limit });
        }
        Ok(())
    }

    /// Creates and returns a group's first delivery of a message, in the ready state. If the message is the
    /// next in the log, the position advances. Otherwise a run records its offset.
    fn take_ahead(
        &mut self,
        group: QueueNumber,
        lane: Lane,
        row: DeliveryRow,
        stamp: &Stamp,
    ) -> Result<Picked, Stop> {
        let number = row.log_number();
        let cursor = lane.cursor.and_then(|cursor| self.queues.get(&cursor));
        let position = cursor.map(|cursor| cursor.counters.position).unwrap_or_default();
        let is_next = number > position && self.fresh_between(lane, position, number) == 0;
        if !is_next && self.runs_over(lane) >= self.settings.runs {
            self.forget_dead_runs(lane);
            if self.runs_over(lane) >= self.settings.runs {
                return Err(Rejection::RunLimit { limit: self.settings.runs }.into());
            }
        }
        let key = self.cursor_of(group, lane, stamp);
        if is_next {
            self.move_position(key, number);
        } else {
            self.join_run(key, number);
        }
        let mut own = self.first_delivery(key, &row);
        own.state = DeliveryState::Ready;
        own.due_at = own.order_at;
        let sequence = own.sequence;
        self.write_row(own);
        Ok(Picked::Again(sequence))
    }

    fn runs_over(&self, lane: Lane) -> usize {
        let cursor = lane.cursor.and_then(|cursor| self.queues.get(&cursor));
        cursor.and_then(QueueState::cursor).map_or(0, |cursor| cursor.runs_len())
    }

    /// Counts the messages between a group's position and an offset that were never delivered to it.
    pub(super) fn fresh_between(&self, lane: Lane, position: LogNumber, number: LogNumber) -> u64 {
        let Some((log, _)) = self.log_of(lane.log) else { return 0 };
        let last = LogNumber(number.0.saturating_sub(1));
        let cursor = lane.cursor.and_then(|cursor| self.queues.get(&cursor)).and_then(QueueState::cursor);
        let runs = cursor.into_iter().flat_map(|cursor| cursor.runs());
        let taken = runs.filter(|(first, _)| *first > position && *first <= last);
        let taken: u64 = taken.map(|(first, until)| log.live_within(first, until.min(last))).sum();
        log.live_within(position.next(), last).saturating_sub(taken)
    }

    /// Deletes the runs that have no messages left in the log.
    fn forget_dead_runs(&mut self, lane: Lane) {
        let Some((log, _)) = self.log_of(lane.log) else { return };
        let Some(key) = lane.cursor else { return };
        let cursor = self.queues.get(&key).and_then(QueueState::cursor);
        let runs = cursor.into_iter().flat_map(|cursor| cursor.runs());
        let dead = runs.filter(|(first, last)| !log.any_within(*first, *last)).map(|(first, _)| first);
        let change = RunChange { removed: dead.collect(), put: None };
        let Some(cursor) = self.queues.get_mut(&key).and_then(QueueState::cursor_mut) else { return };
        cursor.change_runs(&change);
        for first in change.removed {
            self.batch.runs_put.remove(&(key, first));
            self.batch.runs_removed.insert((key, first));
        }
    }

    fn join_run(&mut self, key: QueueNumber, number: LogNumber) {
        let Some(cursor) = self.queues.get_mut(&key).and_then(QueueState::cursor_mut) else { return };
        let change = cursor.run_with(number);
        cursor.change_runs(&change);
        for first in change.removed {
            self.batch.runs_put.remove(&(key, first));
            self.batch.runs_removed.insert((key, first));
        }
        if let Some((first, last)) = change.put {
            self.batch.runs_put.insert((key, first), last);
        }
    }

    /// Records a lease request that is neither a long poll nor a trigger's.
    pub(crate) fn polled(&mut self, number: QueueNumber, now: Timestamp) {
        if let Some(queue) = self.queues.get_mut(&number) {
            queue.polled_at = Some(now);
            queue.presence.note_short_poll(now);
        }
    }

    /// Records consumer activity on a queue or group.
    pub(crate) fn seen(&mut self, number: QueueNumber, stamp: &Stamp) {
        let Some(queue) = self.queues.get_mut(&number) else { return };
        queue.consumer_seen_at = Some(stamp.now);
        // Persist this once a day, so that a group whose polls all return nothing does not appear unused.
        let is_group = queue.group().is_some();
        if is_group && stamp.now.since(queue.counters.consumer_seen_at) >= SEEN_STORED_EVERY {
            self.touch_counters_of(number);
        }
    }
}

const SEEN_STORED_EVERY: std::time::Duration = std::time::Duration::from_hours(24);

fn unsuited(name: &str) -> Rejection {
    Rejection::Unsuited { name: name.into(), wanted: "a group" }
}
