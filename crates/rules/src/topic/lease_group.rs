//! Leases topic messages to a group. A first delivery advances the group's position and creates a progress
//! row, which redeliveries reuse.
//!
//! A peek returns nothing if the group is paused, or if it is at its concurrency limit and a log page would
//! have to be read.

use crate::evidence::LossKind;
use crate::id::{LeaseGeneration, LogNumber, QueueNumber, Sequence};
use crate::queue::create::draw_uid;
use crate::queue::state::QueueState;
use crate::queue::waiters::Waiter;
use crate::queue::{CountersRow, DeliveryRow, DeliveryState, Grant, Hold, QueueRow, Role};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;
use crate::topic::Reading;
use crate::topic::lanes::{Lane, Pick, Picked};

impl Core {
    /// Returns the number of a group's active leases.
    pub(crate) fn group_leased(&self, number: QueueNumber) -> u64 {
        let lanes = self.queues.get(&number).and_then(QueueState::group).map(|group| &group.cursors);
        let cursors = lanes.into_iter().flat_map(|cursors| cursors.values());
        cursors.filter_map(|cursor| self.queues.get(cursor)).map(|cursor| cursor.counters.leased).sum()
    }

    /// Returns how many more leases the group's limits and the request's in-flight limit allow.
    pub(crate) fn group_room(&self, number: QueueNumber, in_flight_max: Option<u32>) -> u64 {
        let Some(group) = self.queues.get(&number) else { return 0 };
        let limit = self.group_limit(group).min(in_flight_max.map_or(u64::MAX, u64::from));
        limit.saturating_sub(self.group_leased(number))
    }

    /// Grants up to `max_messages` of a group's messages, or none if fewer than `min_messages` are available.
    pub(crate) fn try_grant_group(
        &mut self,
        number: QueueNumber,
        waiter: &Waiter,
        stamp: &Stamp,
    ) -> Vec<Grant> {
        let Some(group) = self.queues.get(&number) else { return Vec::new() };
        if self.is_paused(group) {
            return Vec::new();
        }
        let order = group.row.spec.order;
        let room = self.group_room(number, waiter.reading.in_flight_max);
        let most = usize::try_from(room.min(u64::from(waiter.max_messages))).unwrap_or(usize::MAX);
        let most = if waiter.reading.look { usize::try_from(waiter.max_messages).unwrap_or(1) } else { most };
        let picks = loop {
            let lanes = self.lanes_read(number, &waiter.reading);
            let found = self.picks(&lanes, order, most, stamp.now);
            for lane in found.unread {
                let cursor = Some(self.cursor_of(number, lane, stamp));
                self.read_log(Lane { cursor, ..lane }, lanes.len());
            }
            let Some(expired) = found.expired else { break found.picks };
            if !self.take_due() {
                self.serve_again(number);
                return Vec::new();
            }
            self.expire_row(expired, stamp.now);
        };
        let wanted = usize::try_from(waiter.min_messages).unwrap_or(usize::MAX);
        if picks.is_empty() || picks.len() < wanted && !waiter.reading.look {
            return Vec::new();
        }
        let until = self.jump.end(stamp.now, self.lease_timeout(number, waiter.visibility_timeout));
        let grants = picks.into_iter().filter_map(|pick| {
            if waiter.reading.look {
                self.show(&pick, stamp.now)
            } else {
                self.lease_to_group(number, pick, until, stamp)
            }
        });
        let grants: Vec<_> = grants.collect();
        if !waiter.reading.look {
            let leased = self.group_leased(number);
            let limit = self.queues.get(&number).map(|group| self.group_limit(group));
            assert!(
                grants.is_empty() || Some(leased) <= limit,
                "{leased} leases held after a grant, limit {limit:?}"
            );
        }
        grants
    }

    /// Returns the grant for a peek: the message as it would be delivered, with a generation that cannot settle it.
    pub(super) fn show(&self, pick: &Pick, now: Timestamp) -> Option<Grant> {
        let row = match &pick.what {
            Picked::Again(sequence) => self.rows.live(*sequence)?,
            Picked::Fresh(row) => row,
        };
        Some(Grant {
            delivery: row.sequence,
            message: row.message_id(),
            generation: LeaseGeneration::default(),
            delivery_count: row.delivery_count + 1,
            leased_at: now,
            lease_until: now,
            sent_at: row.sent_at,
            expires_at: row.expires_at,
            dead_letter: None,
        })
    }

    /// Leases a message to a group.
    pub(super) fn lease_to_group(
        &mut self,
        group: QueueNumber,
        pick: Pick,
        until: Timestamp,
        stamp: &Stamp,
    ) -> Option<Grant> {
        let mut row = match pick.what {
            Picked::Again(sequence) => self.rows.live(sequence).cloned()?,
            Picked::Fresh(message) => {
                let cursor = self.cursor_of(group, pick.lane, stamp);
                self.note_passed_over(Lane { cursor: Some(cursor), ..pick.lane }, message.log_number());
                self.move_position(cursor, message.log_number());
                self.first_delivery(cursor, &message)
            }
        };
        row.lease_generation = self.next_generation(&row);
        row.state = DeliveryState::Leased;
        row.leased_at = stamp.now;
        row.hold = Hold::Granted;
        row.due_at = until;
        row.delivery_count += 1;
        let grant = Grant::of(&row);
        if let Some(cursor) = self.queues.get_mut(&row.queue) {
            cursor.counters.total_delivered += 1;
        }
        self.write_row(row);
        Some(grant)
    }

    /// Counts the expired messages that a group steps over before the sweep has found them.
    fn note_passed_over(&mut self, lane: Lane, next: LogNumber) {
        let Some(cursor) = lane.cursor.and_then(|cursor| self.queues.get(&cursor)) else { return };
        let position = cursor.counters.position;
        if next > position.next() {
            self.note_loss(cursor.number(), LossKind::Expired, self.fresh_between(lane, position, next), &[]);
        }
    }

    /// Builds a group's first delivery of a message.
    pub(crate) fn first_delivery(&mut self, cursor: QueueNumber, message: &DeliveryRow) -> DeliveryRow {
        DeliveryRow {
            sequence: self.allocate_sequence(),
            message: message.sequence,
            queue: cursor,
            entered: Sequence(message.log_number().0),
            order_at: message.due_at,
            leased_at: Timestamp::ZERO,
            lease_generation: LeaseGeneration::default(),
            hold: Hold::Granted,
            delivery_count: 0,
            failure_count: 0,
            lost_lease_count: 0,
            dead_letter: None,
            ..message.clone()
        }
    }

    /// Advances a cursor to `position`, the offset up to which every message has been delivered.
    pub(crate) fn move_position(&mut self, number: QueueNumber, position: LogNumber) {
        let Some(state) = self.queues.get_mut(&number) else { return };
        let Role::Cursor { start, .. } = state.row.role else { return };
        assert!(position > state.counters.position, "a position only moves on");
        state.counters.position = position;
        let Some(cursor) = state.cursor_mut() else { return };
        // Also skip a run that starts at the next offset.
        let position = cursor.run_from(position.next()).unwrap_or(position);
        cursor.drop_before(position);
        let passed = cursor.pass_runs(start, position);
        state.counters.position = position;
        for first in passed {
            self.batch.runs_put.remove(&(number, first));
            self.batch.runs_removed.insert((number, first));
        }
    }

    /// Returns a group's cursor over a log, creating it if necessary.
    pub(crate) fn cursor_of(&mut self, group: QueueNumber, lane: Lane, stamp: &Stamp) -> QueueNumber {
        let known = self.queues.get(&group).and_then(QueueState::group);
        let known = known.and_then(|group| group.cursors.get(&lane.log).copied());
        known.unwrap_or_else(|| self.create_cursor(group, lane.log, LogNumber::default(), stamp))
    }

    pub(crate) fn create_cursor(
        &mut self,
        group: QueueNumber,
        log: QueueNumber,
        start: LogNumber,
        stamp: &Stamp,
    ) -> QueueNumber {
        let number = self.environment.next_queue;
        self.environment.next_queue = number.next();
        let spec = self.queues.get(&group).map(|group| group.row.spec.clone()).unwrap_or_default();
        let row = QueueRow {
            number,
            role: Role::Cursor { group, log, start },
            name: Box::default(),
            uid: draw_uid(stamp, u64::from(number.0)),
            generation: 1,
            revision: 1,
            created_at: stamp.now,
            updated_at: stamp.now,
            annotations: "{}".into(),
            spec,
            paused_at: None,
            purged_through: Sequence::default(),
            dead_purged_through: Sequence::default(),
            deleted: false,
            sweep_owed: false,
            settled_by_sql: false,
        };
        let mut state = QueueState::new(row);
        state.counters = CountersRow { position: start, ..state.counters };
        self.insert_queue(state);
        self.follow(number);
        self.touch_queue(number);
        number
    }

    /// Processes the due work of a queue, or of a group's logs and cursors. Returns `false` if the batch's
    /// work limit is reached.
    pub(crate) fn run_due_for(&mut self, number: QueueNumber, stamp: &Stamp) -> bool {
        if self.queues.get(&number).is_none_or(|queue| queue.group().is_none()) {
            return self.run_due(number, stamp);
        }
        let lanes = self.lanes(number, None);
        let parts = lanes.into_iter().flat_map(|lane| [Some(lane.log), lane.cursor]).flatten();
        let mut done = true;
        for part in parts {
            done &= self.run_due(part, stamp);
        }
        done
    }

    /// Refills the ready window of a queue, or of each of a group's cursors.
    pub(crate) fn refill_for(&mut self, number: QueueNumber) {
        if self.queues.get(&number).is_none_or(|queue| queue.group().is_none()) {
            return self.refill_ready(number);
        }
        for lane in self.lanes(number, None) {
            if let Some(cursor) = lane.cursor {
                self.refill_ready(cursor);
            }
        }
    }

    /// Returns whether page reads in flight, or unprocessed due rows, may still yield messages for a group
    /// request with these options.
    pub(crate) fn group_may_get_messages(&self, number: QueueNumber, reading: &Reading) -> bool {
        let Some(group) = self.queues.get(&number) else { return false };
        if self.is_paused(group) || self.group_room(number, reading.in_flight_max) == 0 {
            return false;
        }
        let unread = |part: &QueueState| {
            !part.ready.is_complete()
                || !part.delayed.is_complete() && part.delayed.len() == 0
                || !part.leased.is_complete() && part.leased.len() == 0
                || part.cursor().is_some_and(|cursor| cursor.scanning)
        };
        let lanes = self.lanes_read(number, reading);
        let mut parts = lanes.iter().flat_map(|lane| [Some(lane.log), lane.cursor]).flatten();
        self.serve_next_batch.contains(&number)
            || parts.any(|part| {
                self.serve_next_batch.contains(&part) || self.queues.get(&part).is_some_and(unread)
            })
    }

    /// Returns whether a queue or group has a cached ready message that its limits allow it to lease.
    pub(crate) fn has_leasable_message(&self, number: QueueNumber, now: Timestamp) -> bool {
        let Some(queue) = self.queues.get(&number) else { return false };
        if queue.group().is_none() {
            return queue.room() > 0 && queue.ready.first().is_some();
        }
        let lanes = self.lanes(number, None);
        self.group_room(number, None) > 0
            && !self.picks(&lanes, queue.row.spec.order, 1, now).picks.is_empty()
    }
}
