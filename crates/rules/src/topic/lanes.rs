//! Merges a group's lanes, each a log paired with the group's cursor over it.
//!
//! New messages come from the logs in offset order, and retries from the cursors' ready windows. They are
//! merged by retry class, time and position.
//!
//! A lagging group reads pages of up to 256 messages. A request may get fewer messages than are ready, and
//! one that reads all partitions waits while any of them is loading a page.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::iter::Peekable;

use crate::change::{Page, Scan};
use crate::id::{LogNumber, QueueNumber, Sequence};
use crate::queue::spec::Order;
use crate::queue::state::QueueState;
use crate::queue::{DeliveryRow, DeliveryState, ReadyKey, Role};
use crate::state::{Core, ScanTicket, WantedScan};
use crate::time::Timestamp;
use crate::topic::Reading;
use crate::topic::cursor::Cursor;
use crate::topic::log::Log;

/// A log and the group's cursor over it, which is created on the first delivery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Lane {
    pub(crate) log: QueueNumber,
    pub(crate) cursor: Option<QueueNumber>,
}

/// A message that can be delivered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Pick {
    pub(crate) lane: Lane,
    pub(crate) what: Picked,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Picked {
    /// A redelivery, with the group's delivery.
    Again(Sequence),
    /// A first delivery, with the topic's row.
    Fresh(Box<DeliveryRow>),
}

/// The messages that can be delivered to a group.
#[derive(Debug, Default)]
pub(crate) struct Picks {
    /// The messages, in delivery order.
    pub(crate) picks: Vec<Pick>,
    /// An expired retry that must be removed before the merge can continue.
    pub(crate) expired: Option<Sequence>,
    /// Lanes whose next page has to be read.
    pub(crate) unread: Vec<Lane>,
}

/// The key for merging lanes. An undone delivery sorts before messages that became visible at the same time.
type MergeKey = (bool, Timestamp, bool, u64);

/// An iterator over a log's undelivered messages after a position.
struct Fresh<'a> {
    core: &'a Core,
    log: &'a QueueState,
    cursor: Option<&'a Cursor>,
    now: Timestamp,
    page: std::collections::vec_deque::Iter<'a, DeliveryRow>,
    tail: Option<Box<dyn Iterator<Item = (LogNumber, Sequence)> + 'a>>,
    unread: bool,
}

impl<'a> Fresh<'a> {
    fn is_wanted(&self, row: &DeliveryRow) -> bool {
        row.state == DeliveryState::Ready
            && row.expires_at > self.now
            && !self.log.is_gone(row)
            && !self.cursor.is_some_and(|cursor| cursor.in_run(row.log_number()))
    }
}

impl<'a> Iterator for Fresh<'a> {
    type Item = &'a DeliveryRow;

    fn next(&mut self) -> Option<&'a DeliveryRow> {
        while let Some(row) = self.page.next() {
            // A cached row overrides the page.
            let known = self.core.rows.get(row.sequence).map(|resident| resident.row.as_ref());
            let row = known.unwrap_or(Some(row));
            if let Some(row) = row.filter(|row| self.is_wanted(row)) {
                return Some(row);
            }
        }
        loop {
            let (_, sequence) = self.tail.as_mut()?.next()?;
            if let Some(row) = self.core.rows.live(sequence).filter(|row| self.is_wanted(row)) {
                return Some(row);
            }
        }
    }
}

/// The next retry and the next new message of one lane.
struct Heads<'a> {
    lane: Lane,
    again: Peekable<Box<dyn Iterator<Item = &'a ReadyKey> + 'a>>,
    fresh: Peekable<Fresh<'a>>,
    /// Whether more of the log must be read after the cached messages.
    unread: bool,
}

/// The page size of a lagging group, divided among its lanes.
const LOG_PAGE_ROWS: usize = 256;
/// The minimum page size per lane.
const LOG_PAGE_ROWS_MIN: usize = 16;

const NO_ROWS: &VecDeque<DeliveryRow> = &VecDeque::new();

impl Core {
    /// Returns a log and its last offset.
    pub(crate) fn log_of(&self, number: QueueNumber) -> Option<(&Log, LogNumber)> {
        let queue = self.queues.get(&number)?;
        Some((queue.log()?, queue.counters.position))
    }

    /// Returns a group's lanes: one partition, or the topic and all its partitions.
    pub(crate) fn lanes_of(
        &self,
        group: &QueueState,
        topic: QueueNumber,
        partition: Option<&str>,
    ) -> Vec<Lane> {
        let (Some(group), Some((log, _))) = (group.group(), self.log_of(topic)) else { return Vec::new() };
        let lane = |log: QueueNumber| Lane { log, cursor: group.cursors.get(&log).copied() };
        match partition {
            Some(id) => log.family.partitions.get(id).map(|number| lane(*number)).into_iter().collect(),
            None => std::iter::once(topic).chain(log.family.partitions.values().copied()).map(lane).collect(),
        }
    }

    /// Returns the lanes of the group with this number.
    pub(crate) fn lanes(&self, number: QueueNumber, partition: Option<&str>) -> Vec<Lane> {
        match self.queues.get(&number) {
            Some(group) => match group.row.role {
                Role::Group { topic } => self.lanes_of(group, topic, partition),
                _ => Vec::new(),
            },
            None => Vec::new(),
        }
    }

    /// Returns the lanes that a request with these options reads.
    pub(crate) fn lanes_read(&self, number: QueueNumber, reading: &Reading) -> Vec<Lane> {
        let mut lanes = self.lanes(number, reading.partition.as_deref());
        if reading.pushes && reading.partition.is_none() {
            // A standalone trigger skips the lanes that a deployment's trigger serves.
            let theirs = |lane: &Lane| {
                self.trigger_over(number, lane.log).is_some_and(|trigger| trigger.deployment.is_some())
            };
            lanes.retain(|lane| !theirs(lane));
        }
        if let (true, Some(group)) =
            (reading.unpinned && reading.partition.is_some(), self.queues.get(&number))
            && let (Role::Group { topic }, Some(cursors)) = (group.row.role, group.group())
            && !lanes.iter().any(|lane| lane.log == topic)
        {
            lanes.push(Lane { log: topic, cursor: cursors.cursors.get(&topic).copied() });
        }
        lanes
    }

    fn fresh(&self, lane: Lane, now: Timestamp) -> Option<Fresh<'_>> {
        let log = self.queues.get(&lane.log)?;
        let entries = log.log()?;
        let state = lane.cursor.and_then(|cursor| self.queues.get(&cursor));
        let position = state.map(|state| state.counters.position).unwrap_or_default();
        let cursor = state.and_then(QueueState::cursor);
        let known = cursor.map(|cursor| cursor.known).unwrap_or_default().max(position);
        // Any messages between the page and the cached tail must be read first.
        let reaches = known >= entries.from() || !entries.any_within(known.next(), entries.from());
        Some(Fresh {
            core: self,
            log,
            cursor,
            now,
            page: cursor.map_or(NO_ROWS, |cursor| &cursor.page).iter(),
            tail: reaches.then(|| Box::new(entries.behind(known)) as Box<dyn Iterator<Item = _>>),
            unread: !reaches,
        })
    }

    fn heads(&self, lane: Lane, now: Timestamp) -> Option<Heads<'_>> {
        let cursor = lane.cursor.and_then(|cursor| self.queues.get(&cursor));
        let again: Box<dyn Iterator<Item = &ReadyKey>> = match cursor {
            Some(cursor) => Box::new(cursor.ready.iter()),
            None => Box::new(std::iter::empty()),
        };
        let fresh = self.fresh(lane, now)?;
        let unread = fresh.unread;
        Some(Heads { lane, again: again.peekable(), fresh: fresh.peekable(), unread })
    }

    /// Returns up to `most` messages that can be delivered to a group, in order.
    pub(crate) fn picks(&self, lanes: &[Lane], order: Order, most: usize, now: Timestamp) -> Picks {
        let mut heads: Vec<_> = lanes.iter().filter_map(|lane| self.heads(*lane, now)).collect();
        let mut found = Picks::default();
        let mut line = BinaryHeap::new();
        // An unread message may sort before all others, so the merge stops when a lane needs a read.
        let mut halted = false;
        for (heads, at) in heads.iter_mut().zip(0usize..) {
            halted |= heads.is_halted();
            line.extend(heads.first(order).map(|first| Reverse((first, at))));
        }
        while found.picks.len() < most
            && !halted
            && let Some(Reverse(((_, is_fresh), at))) = line.pop()
            && let Some(heads) = heads.get_mut(at)
        {
            let lane = heads.lane;
            if is_fresh {
                let Some(row) = heads.fresh.next() else { break };
                found.picks.push(Pick { lane, what: Picked::Fresh(Box::new(row.clone())) });
            } else {
                let Some(sequence) = heads.again.next().map(|key| key.sequence) else { break };
                if self.rows.live(sequence).is_none_or(|row| row.expires_at <= now) {
                    found.expired = Some(sequence);
                    break;
                }
                found.picks.push(Pick { lane, what: Picked::Again(sequence) });
            }
            halted |= heads.is_halted();
            line.extend(heads.first(order).map(|first| Reverse((first, at))));
        }
        if found.picks.len() < most {
            let unread =
                lanes.iter().filter(|lane| self.fresh(**lane, now).is_some_and(|fresh| fresh.unread));
            found.unread.extend(unread);
        }
        found
    }

    /// Requests the next page of a cursor's log. `lanes` is the number of lanes that share the page size.
    pub(crate) fn read_log(&mut self, lane: Lane, lanes: usize) {
        let share = (LOG_PAGE_ROWS / lanes.max(1)).max(LOG_PAGE_ROWS_MIN);
        let size = lane.cursor.map_or(1, |cursor| self.window_size(cursor));
        let limit = self.page_rows(false).min(share).min(size);
        let Some(state) = lane.cursor.and_then(|cursor| self.queues.get_mut(&cursor)) else { return };
        let number = state.number();
        let position = state.counters.position;
        let Some(cursor) = state.cursor_mut() else { return };
        if cursor.scanning {
            return;
        }
        cursor.scanning = true;
        let known = cursor.known.max(position);
        let after = ReadyKey {
            priority_descending: 0,
            retried: false,
            order_at: Timestamp::from_millis(i64::try_from(known.0).unwrap_or(i64::MAX)),
            sequence: Sequence::LAST,
        };
        let ticket = ScanTicket::Log { cursor: number, era: cursor.era };
        let scan = Scan::Ready { queue: lane.log, after: Some(after), limit };
        self.batch.scans.push(WantedScan { ticket, scan });
    }

    pub(crate) fn absorb_log(&mut self, number: QueueNumber, era: u32, page: Page) {
        let Some(state) = self.queues.get_mut(&number) else { return };
        let Role::Cursor { log, .. } = state.row.role else { return };
        let position = state.counters.position;
        let from = self.log_of(log).map(|(log, _)| log.from()).unwrap_or_default();
        let Some(cursor) = self.queues.get_mut(&number).and_then(QueueState::cursor_mut) else { return };
        if cursor.era != era {
            return;
        }
        cursor.scanning = false;
        let last = page.deliveries.last().map(DeliveryRow::log_number).unwrap_or_default();
        // Messages that the scan did not see are in the cached tail.
        cursor.known = cursor.known.max(if page.end { last.max(from) } else { last });
        cursor.page.extend(page.deliveries);
        cursor.drop_before(position);
        self.batch.queues_to_serve.push(number);
    }
}

impl Heads<'_> {
    /// Returns whether the log's next message has yet to be read.
    fn is_halted(&mut self) -> bool {
        self.unread && self.fresh.peek().is_none()
    }

    /// Returns the merge key of the first message, and whether it has never been delivered.
    fn first(&mut self, order: Order) -> Option<(MergeKey, bool)> {
        let again = self.again.peek().map(|key| ((key.retried, key.order_at, false, key.sequence.0), false));
        let fresh = self.fresh.peek().map(|row| {
            let at = if order == Order::Sent { row.sent_at } else { row.due_at };
            ((false, at, true, row.sequence.0), true)
        });
        [again, fresh].into_iter().flatten().min()
    }
}
