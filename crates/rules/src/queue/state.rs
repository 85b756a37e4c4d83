//! One queue's in-memory state: its row, counters, windows and waiters.

use std::collections::BTreeSet;

use crate::change::{LowWater, StoredOrder};
use crate::command::WaiterId;
use crate::id::{LogNumber, QueueNumber, Sequence};
use crate::planted;
use crate::queue::presence::Presence;
use crate::queue::waiters::Waiters;
use crate::queue::{CountersRow, DeliveryRow, DeliveryState, DueKey, QueueRow, ReadyKey, Role};
use crate::state::Totals;
use crate::state::window::{OrderKey, Window};
use crate::state::window_sizes::Consumption;
use crate::time::Timestamp;
use crate::topic::cursor::Cursor;
use crate::topic::group::Group;
use crate::topic::log::Log;

/// The role-specific part of a queue's state.
#[derive(Debug)]
pub(crate) enum Part {
    None,
    Log(Box<Log>),
    Group(Box<Group>),
    Cursor(Box<Cursor>),
}

#[derive(Debug)]
pub(crate) struct QueueState {
    pub(crate) part: Part,
    pub(crate) row: QueueRow,
    pub(crate) counters: CountersRow,
    pub(crate) ready: Window<ReadyKey>,
    pub(crate) delayed: Window<DueKey>,
    pub(crate) leased: Window<DueKey>,
    pub(crate) consumption: Consumption,
    pub(crate) waiters: Waiters,
    /// Waiters past their deadline that a read in flight may still serve.
    pub(crate) overdue: BTreeSet<WaiterId>,
    /// When it next has due work. It may be earlier than needed, but never later.
    pub(crate) next_wake: Option<Timestamp>,
    /// The time of the last lease request. The copy in the counters can lag, as it is written only with them.
    pub(crate) consumer_seen_at: Option<Timestamp>,
    /// The same, excluding triggers' requests. On open, it starts from the last request of any kind.
    pub(crate) polled_at: Option<Timestamp>,
    pub(crate) presence: Presence,
    /// Deliveries whose expired leases are waiting for the results of their claims.
    pub(crate) claims_asked: BTreeSet<Sequence>,
    pub(crate) row_touched: bool,
    pub(crate) counters_touched: bool,
}

impl QueueState {
    /// Creates the state of a new queue.
    pub(crate) fn new(row: QueueRow) -> Self {
        let counters = CountersRow { queue: row.number, ..CountersRow::default() };
        Self::stored(row, counters)
    }

    /// Creates the state of a stored queue. An index whose count is zero needs no read.
    pub(crate) fn stored(row: QueueRow, mut counters: CountersRow) -> Self {
        if planted!(CounterNotRestored) {
            counters.ready = 0;
        }
        fn window<K: OrderKey>(count: u64) -> Window<K> {
            if count == 0 { Window::new_empty() } else { Window::unread() }
        }
        let seen = (counters.consumer_seen_at > Timestamp::ZERO).then_some(counters.consumer_seen_at);
        let part = match row.role {
            Role::Queue => Part::None,
            Role::Topic | Role::Partition { .. } => Part::Log(Box::new(Log::stored(counters.position))),
            Role::Group { .. } => Part::Group(Box::default()),
            Role::Cursor { .. } => Part::Cursor(Box::default()),
        };
        Self {
            part,
            ready: if row.role.is_log() { Window::new_empty() } else { window(counters.ready) },
            delayed: window(counters.delayed),
            leased: if planted!(LeaseEndLost) { Window::new_empty() } else { window(counters.leased) },
            consumption: Consumption { total: counters.total_delivered, recent: 0 },
            waiters: Waiters::default(),
            overdue: BTreeSet::new(),
            next_wake: None,
            consumer_seen_at: seen,
            polled_at: seen,
            presence: Presence::new(seen),
            claims_asked: BTreeSet::new(),
            row_touched: false,
            counters_touched: false,
            row,
            counters,
        }
    }

    pub(crate) fn number(&self) -> QueueNumber {
        self.row.number
    }

    pub(crate) fn log(&self) -> Option<&Log> {
        if let Part::Log(log) = &self.part { Some(log) } else { None }
    }

    pub(crate) fn log_mut(&mut self) -> Option<&mut Log> {
        if let Part::Log(log) = &mut self.part { Some(log) } else { None }
    }

    pub(crate) fn group(&self) -> Option<&Group> {
        if let Part::Group(group) = &self.part { Some(group) } else { None }
    }

    pub(crate) fn group_mut(&mut self) -> Option<&mut Group> {
        if let Part::Group(group) = &mut self.part { Some(group) } else { None }
    }

    pub(crate) fn cursor(&self) -> Option<&Cursor> {
        if let Part::Cursor(cursor) = &self.part { Some(cursor) } else { None }
    }

    pub(crate) fn cursor_mut(&mut self) -> Option<&mut Cursor> {
        if let Part::Cursor(cursor) = &mut self.part { Some(cursor) } else { None }
    }

    /// Returns whether a cursor has delivered or skipped the message at this offset.
    pub(crate) fn has_passed(&self, number: LogNumber) -> bool {
        number <= self.counters.position || self.cursor().is_some_and(|cursor| cursor.in_run(number))
    }

    /// Counts one sent message.
    pub(crate) fn note_sent(&mut self, now: Timestamp) {
        self.counters.total_sent += 1;
        if self.row.role.is_log() {
            self.consumer_seen_at = Some(now);
        }
    }

    /// Returns its contribution to the environment's totals.
    pub(crate) fn totals(&self) -> Totals {
        if self.row.role.is_cursor() { Totals::default() } else { Totals::of(&self.counters) }
    }

    /// Returns whether a stored row was purged or its queue deleted, so that it only awaits removal.
    pub(crate) fn is_gone(&self, row: &DeliveryRow) -> bool {
        self.row.is_gone(row)
    }

    /// Returns whether a peek shows a row: it is not purged or deleted, and is either unexpired or leased.
    pub(crate) fn shows(&self, row: &DeliveryRow, now: Timestamp) -> bool {
        !self.is_gone(row) && (row.state == DeliveryState::Leased || row.expires_at > now)
    }

    /// Returns the number of its deliveries in a state.
    pub(crate) fn count(&self, state: DeliveryState) -> u64 {
        match state {
            DeliveryState::Cancelled => self.counters.cancelled,
            DeliveryState::Completed => self.counters.completed,
            DeliveryState::Dead => self.counters.dead,
            DeliveryState::Delayed => self.counters.delayed,
            DeliveryState::Leased => self.counters.leased,
            DeliveryState::Ready => self.counters.ready,
        }
    }

    /// Returns the message counter of a state.
    pub(crate) fn count_mut(&mut self, state: DeliveryState) -> &mut u64 {
        match state {
            DeliveryState::Cancelled => &mut self.counters.cancelled,
            DeliveryState::Completed => &mut self.counters.completed,
            DeliveryState::Dead => &mut self.counters.dead,
            DeliveryState::Delayed => &mut self.counters.delayed,
            DeliveryState::Leased => &mut self.counters.leased,
            DeliveryState::Ready => &mut self.counters.ready,
        }
    }

    /// Returns the byte counter that includes a state.
    fn bytes_mut(&mut self, state: DeliveryState) -> &mut u64 {
        match state {
            DeliveryState::Cancelled | DeliveryState::Completed => &mut self.counters.finished_bytes,
            DeliveryState::Dead => &mut self.counters.dead_bytes,
            DeliveryState::Delayed | DeliveryState::Ready => &mut self.counters.waiting_bytes,
            DeliveryState::Leased => &mut self.counters.leased_bytes,
        }
    }

    /// Counts a row and adds it to the index of its state. Returns its due time if it is delayed or leased.
    pub(crate) fn link(&mut self, row: &DeliveryRow) -> Option<Timestamp> {
        *self.count_mut(row.state) += 1;
        *self.bytes_mut(row.state) += row.counted_bytes();
        match row.state {
            DeliveryState::Ready => {
                match &mut self.part {
                    Part::Log(log) => log.append(row.log_number(), row.sequence),
                    _ => self.ready.insert(row.ready_key()),
                }
                None
            }
            DeliveryState::Delayed => {
                self.delayed.insert(row.due_key());
                Some(row.due_at)
            }
            DeliveryState::Leased => {
                self.leased.insert(row.due_key());
                Some(row.due_at)
            }
            DeliveryState::Cancelled | DeliveryState::Completed | DeliveryState::Dead => None,
        }
    }

    /// Removes a row from the counters and the index of its state.
    ///
    /// Invariant: a count never goes below zero; a row is unlinked once for each time it was linked.
    pub(crate) fn unlink(&mut self, row: &DeliveryRow) {
        let count = self.count_mut(row.state);
        assert!(*count > 0, "count of {:?} in queue {} goes below zero", row.state, row.queue);
        *count -= 1;
        let bytes = self.bytes_mut(row.state);
        assert!(
            *bytes >= row.counted_bytes(),
            "bytes of {:?} in queue {} go below zero",
            row.state,
            row.queue
        );
        *bytes -= row.counted_bytes();
        match row.state {
            DeliveryState::Ready => match &mut self.part {
                Part::Log(log) => log.remove(row.log_number()),
                _ => self.ready.remove(&row.ready_key()),
            },
            DeliveryState::Delayed if planted!(PromotionTwice) => {}
            DeliveryState::Delayed => self.delayed.remove(&row.due_key()),
            DeliveryState::Leased => self.leased.remove(&row.due_key()),
            DeliveryState::Cancelled | DeliveryState::Completed | DeliveryState::Dead => {}
        }
        if row.state == DeliveryState::Leased || row.is_rescheduled() {
            self.forget_holder(row.sequence);
        }
    }

    /// Forgets what only memory knows about a lease's holder.
    pub(crate) fn forget_holder(&mut self, delivery: Sequence) {
        if let Part::Cursor(cursor) = &mut self.part {
            cursor.asked.remove(&delivery);
            cursor.unacked.remove(&delivery);
        }
    }

    /// Loads the stored low-water mark of one of its indexes.
    pub(crate) fn begin_at(&mut self, order: StoredOrder, after: ReadyKey) {
        match order {
            StoredOrder::Ready(_) => self.ready.begin_at(after),
            StoredOrder::Due(_, DeliveryState::Delayed) => self.delayed.begin_at(after.into()),
            StoredOrder::Due(_, DeliveryState::Leased) => self.leased.begin_at(after.into()),
            StoredOrder::Due(..) | StoredOrder::Expiry | StoredOrder::DedupExpiry => {}
        }
    }

    /// Returns the low-water marks that the store must write.
    pub(crate) fn moved_marks(&mut self, pace: usize) -> impl Iterator<Item = LowWater> + use<> {
        let number = self.number();
        let due = |state, key: DueKey| (StoredOrder::Due(number, state), ReadyKey::from(key));
        let ready = self.ready.moved_mark(pace).map(|key| (StoredOrder::Ready(number), key));
        let delayed = self.delayed.moved_mark(pace).map(|key| due(DeliveryState::Delayed, key));
        let leased = self.leased.moved_mark(pace).map(|key| due(DeliveryState::Leased, key));
        [ready, delayed, leased].into_iter().flatten().map(|(order, after)| LowWater { order, after })
    }

    /// Returns whether a row's key is inside the window of its state.
    pub(crate) fn holds(&self, row: &DeliveryRow) -> bool {
        match row.state {
            DeliveryState::Ready => match &self.part {
                Part::Log(log) => log.holds(row.log_number()),
                _ => self.ready.contains(&row.ready_key()),
            },
            DeliveryState::Delayed => self.delayed.contains(&row.due_key()),
            DeliveryState::Leased => self.leased.contains(&row.due_key()),
            DeliveryState::Cancelled | DeliveryState::Completed | DeliveryState::Dead => false,
        }
    }

    /// Drops the key of a row beyond the edge once its change is durable.
    pub(crate) fn forget_aside(&mut self, row: &DeliveryRow) {
        match row.state {
            DeliveryState::Ready if self.row.role.is_log() => {}
            DeliveryState::Ready => self.ready.forget_aside(&row.ready_key()),
            DeliveryState::Delayed => self.delayed.forget_aside(&row.due_key()),
            DeliveryState::Leased => self.leased.forget_aside(&row.due_key()),
            DeliveryState::Cancelled | DeliveryState::Completed | DeliveryState::Dead => {}
        }
    }

    /// Keeps the key of a row that was trimmed from its window before its change is durable.
    pub(crate) fn keep_aside(&mut self, row: &DeliveryRow) {
        match row.state {
            // A log evicts only durable rows.
            DeliveryState::Ready if self.row.role.is_log() => {}
            DeliveryState::Ready => self.ready.insert(row.ready_key()),
            DeliveryState::Delayed => self.delayed.insert(row.due_key()),
            DeliveryState::Leased => self.leased.insert(row.due_key()),
            DeliveryState::Cancelled | DeliveryState::Completed | DeliveryState::Dead => {}
        }
    }

    /// Returns the limit on concurrent leases. After it is lowered, existing leases can exceed it until they end.
    pub(crate) fn leased_limit(&self) -> u64 {
        let concurrency = self.row.spec.concurrency_max.map_or(u64::MAX, u64::from);
        concurrency.min(u64::from(self.row.spec.leased_max))
    }

    /// Returns how many more leases the queue's limits allow.
    pub(crate) fn room(&self) -> u64 {
        self.leased_limit().saturating_sub(self.counters.leased)
    }

    /// Returns the earliest time at which a cached row is due or a batch waiter's `max_wait` ends. Lease expiry is
    /// included only if `leases` is set.
    pub(crate) fn first_due(&self, leases: bool) -> Option<Timestamp> {
        let delayed = self.delayed.first().map(|key| key.due_at);
        let mut leased = self.leased.iter().filter(|key| !self.claims_asked.contains(&key.sequence));
        let leased = if leases { leased.next().map(|key| key.due_at) } else { None };
        [delayed, leased, self.waiters.filled_at()].into_iter().flatten().min()
    }
}
