//! Browse requests in progress. Each reads pages of a stored index, overlays newer in-memory changes and
//! skips deleted or expired rows, in bounded steps between other commands.
//!
//! A pending read keeps later changes in memory, so `unsettled` and the current batch contain everything that
//! a page can be missing.
//!
//! A group's messages are in several indexes, those of its cursors and logs, which are read in turn and merged.

use std::collections::BTreeMap;

use crate::change::{Page, Scan};
use crate::command::WaiterId;
use crate::id::{QueueNumber, Sequence};
use crate::outcome::{Effect, Outcome, Rejection};
use crate::planted;
use crate::queue::state::QueueState;
use crate::queue::{Browse, Browsed, Cursor, DeliveryRow, DeliveryState, DueKey, ReadyKey};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::state::reads::{ScanTicket, WantedScan};
use crate::time::Timestamp;

/// An index to read.
#[derive(Clone, Copy, Debug)]
struct Source {
    queue: QueueNumber,
    /// The group's cursor, when reading a log's ready messages. Messages that it has passed are omitted.
    cursor: Option<QueueNumber>,
}

/// A request that is waiting for its next page.
#[derive(Debug)]
pub(crate) struct Browsing {
    /// The requested queue, topic or group.
    owner: QueueNumber,
    browse: Browse,
    source: Source,
    /// The exclusive start of the page.
    after: Option<Cursor>,
    /// The messages of `source` so far.
    found: Vec<DeliveryRow>,
    /// The sources that have yet to be read.
    later: Vec<Source>,
    /// The first messages of the sources that have been read, in order.
    merged: Vec<DeliveryRow>,
    /// The position after which one of those sources has more.
    more_after: Option<Cursor>,
}

impl Browsing {
    /// Merges the messages of a source that has been read. `more` says whether it has further ones.
    fn merge(&mut self, more: bool, bytes: (u64, u64)) {
        let end = self.found.last().map(Cursor::of).filter(|_| more);
        self.more_after = self.more_after.into_iter().chain(end).min();
        self.merged.append(&mut self.found);
        self.merged.sort_unstable_by_key(Cursor::of);
        let is_known = |row: &&DeliveryRow| self.more_after.is_none_or(|end| Cursor::of(row) <= end);
        let keep = self.merged.iter().take_while(is_known).count().min(self.fitting(&self.merged, bytes));
        if keep < self.merged.len() {
            self.merged.truncate(keep);
            self.more_after = self.merged.last().map(Cursor::of);
        }
    }

    fn scan(&self, limit: usize) -> Scan {
        let queue = self.source.queue;
        let state = self.browse.state;
        let ready = self.after.and_then(|after| match after {
            Cursor::Ready(key) => Some(key),
            Cursor::Due(_) => None,
        });
        let due = self.after.and_then(|after| match after {
            Cursor::Ready(_) => None,
            Cursor::Due(key) => Some(key),
        });
        match state {
            DeliveryState::Ready => Scan::Ready { queue, after: ready, limit },
            _ => Scan::Due { queue, state, after: due, limit },
        }
    }

    /// Returns whether a row belongs to the page that ends at `edge`, or with `None` at the end of the index.
    fn is_on_page(&self, row: &DeliveryRow, edge: Option<Cursor>) -> bool {
        let place = Cursor::of(row);
        row.queue == self.source.queue
            && row.state == self.browse.state
            && self.after.is_none_or(|after| place > after)
            && edge.is_none_or(|edge| place <= edge)
    }

    fn is_wanted(&self, row: &DeliveryRow, queue: &QueueState, now: Timestamp) -> bool {
        let gone = !queue.shows(row, now) && !planted!(BrowseShowsGone);
        !gone
            && self.browse.until.is_none_or(|until| row.due_at < until)
            // Skip a row that appeared on an earlier page and has since moved.
            && !self.found.iter().any(|found| found.sequence == row.sequence)
    }

    /// Returns how many of these rows one response can hold, given the most bytes and the size of a chunk. It is
    /// at least one.
    fn fitting(&self, rows: &[DeliveryRow], (most, chunk_bytes): (u64, u64)) -> usize {
        let mut bytes = 0u64;
        let fits = rows.iter().take(self.browse.limit).take_while(|row| {
            bytes = bytes.saturating_add(row.held_bytes(chunk_bytes));
            bytes <= most || !self.browse.contents
        });
        fits.count().max(1)
    }

    /// Returns whether the requested range ends before anything after this position.
    fn ends_before(&self, place: Cursor) -> bool {
        match (place, self.browse.until) {
            (Cursor::Due(key), Some(until)) => key.due_at >= until,
            _ => false,
        }
    }
}

impl Cursor {
    /// Returns a delivery's position in the index of its state.
    #[must_use]
    pub fn of(row: &DeliveryRow) -> Self {
        match row.state {
            DeliveryState::Ready => Self::Ready(row.ready_key()),
            _ => Self::Due(row.due_key()),
        }
    }
}

impl Core {
    /// Starts a request. Returns its outcome if there is nothing to read.
    pub(crate) fn begin_browse(
        &mut self,
        owner: QueueNumber,
        browse: &Browse,
        stamp: &Stamp,
    ) -> Option<Outcome> {
        let browsing = Browsing {
            owner,
            browse: browse.clone(),
            source: Source { queue: owner, cursor: None },
            after: None,
            found: Vec::new(),
            later: self.sources(owner, browse.state),
            merged: Vec::new(),
            more_after: None,
        };
        self.read_next_source(browse.waiter, browsing, stamp)
    }

    fn sources(&self, owner: QueueNumber, state: DeliveryState) -> Vec<Source> {
        let whole = |queue| Source { queue, cursor: None };
        if self.queues.get(&owner).is_none_or(|queue| queue.group().is_none()) {
            return vec![whole(owner)];
        }
        let has_any = |part: &QueueNumber| self.queues.get(part).is_some_and(|own| own.count(state) > 0);
        let mut sources = Vec::new();
        for lane in self.lanes(owner, None) {
            sources.extend(lane.cursor.filter(has_any).map(whole));
            if state == DeliveryState::Ready && self.fresh_in(&lane) > 0 {
                sources.push(Source { queue: lane.log, cursor: lane.cursor });
            } else if state == DeliveryState::Delayed && has_any(&lane.log) {
                sources.push(whole(lane.log));
            }
        }
        sources
    }

    /// Requests the first page of the next source, or returns the outcome if there is none.
    fn read_next_source(
        &mut self,
        waiter: WaiterId,
        mut browsing: Browsing,
        stamp: &Stamp,
    ) -> Option<Outcome> {
        let Some(source) = browsing.later.pop() else {
            let Browsing { merged: deliveries, more_after: next, browse, .. } = browsing;
            return Some(Outcome::Browsed(Browsed {
                at: stamp.now,
                deliveries,
                next,
                contents: browse.contents,
            }));
        };
        // Sequences start at 1, so this key precedes every row due at that time.
        let from = browsing.browse.from.map(|due_at| Cursor::Due(DueKey { due_at, ..DueKey::default() }));
        let passed = source.cursor.and_then(|cursor| self.queues.get(&cursor)).map(|cursor| {
            let due_at = Timestamp::from_millis(cursor.counters.position.0.cast_signed());
            Cursor::Ready(ReadyKey::from(DueKey { due_at, sequence: Sequence::LAST }))
        });
        browsing.source = source;
        browsing.after = browsing.browse.after.max(from).max(passed);
        let limit = browsing.browse.limit;
        self.read_next_page(waiter, browsing, limit);
        None
    }

    /// Requests the next page.
    fn read_next_page(&mut self, waiter: WaiterId, browsing: Browsing, limit: usize) {
        let scan = browsing.scan(limit);
        self.batch.scans.push(WantedScan { ticket: ScanTicket::Browse(waiter), scan });
        self.browses.insert(waiter, browsing);
    }

    /// Merges a page, then completes the request or reads the next page.
    pub(crate) fn absorb_browsed(&mut self, waiter: WaiterId, page: Page, stamp: &Stamp) {
        let Some(browsing) = self.browses.remove(&waiter) else { return };
        let outcome = if self.queues.get(&browsing.owner).is_none_or(|queue| queue.row.deleted) {
            Some(Outcome::Rejected(Rejection::QueueNotFound { name: browsing.browse.queue }))
        } else {
            self.continue_browse(waiter, browsing, page, stamp)
        };
        self.batch.effects.extend(outcome.map(|outcome| Effect::Answered { waiter, outcome }));
    }

    fn continue_browse(
        &mut self,
        waiter: WaiterId,
        mut browsing: Browsing,
        page: Page,
        stamp: &Stamp,
    ) -> Option<Outcome> {
        let last = page.deliveries.last().map(Cursor::of).filter(|_| !page.end);
        let rows = self.overlay_page(page, &browsing, last);
        let queue = self.queues.get(&browsing.source.queue);
        let cursor = browsing.source.cursor.and_then(|cursor| self.queues.get(&cursor));
        let is_wanted = |row: &DeliveryRow| {
            queue.is_some_and(|queue| browsing.is_wanted(row, queue, self.elapsed_to(stamp.now)))
                && !cursor.is_some_and(|cursor| cursor.has_passed(row.log_number()))
        };
        let mut wanted: Vec<_> = rows.into_values().filter(is_wanted).collect();
        browsing.found.append(&mut wanted);
        let bytes =
            (self.settings.browse_bytes, u64::try_from(self.settings.chunk_bytes).unwrap_or(u64::MAX));
        let behind = last.filter(|&last| !browsing.ends_before(last));
        let is_full = browsing.found.len() >= browsing.browse.limit
            || browsing.found.len() > browsing.fitting(&browsing.found, bytes);
        if !is_full && behind.is_some() {
            browsing.after = behind;
            self.read_next_page(waiter, browsing, self.page_rows(false));
            return None;
        }
        browsing.merge(behind.is_some(), bytes);
        self.read_next_source(waiter, browsing, stamp)
    }

    /// Returns a page's rows in order, with newer in-memory changes applied.
    fn overlay_page(
        &self,
        page: Page,
        browsing: &Browsing,
        edge: Option<Cursor>,
    ) -> BTreeMap<Cursor, DeliveryRow> {
        let mut rows = BTreeMap::new();
        for read in page.deliveries {
            let row = match self.rows.get(read.sequence) {
                Some(known) => known.row.clone(),
                None => Some(read),
            };
            if let Some(row) = row.filter(|row| browsing.is_on_page(row, edge)) {
                rows.insert(Cursor::of(&row), row);
            }
        }
        let changed = self.rows.unsettled.iter().map(|(_, sequence)| sequence).chain(&self.batch.rows);
        for &sequence in changed {
            if let Some(row) = self.rows.live(sequence).filter(|row| browsing.is_on_page(row, edge)) {
                rows.insert(Cursor::of(row), row.clone());
            }
        }
        rows
    }
}
