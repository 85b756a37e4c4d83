//! Incremental expiry sweeps over a time-ordered index.
//!
//! Invariant: every stored row sorts after `after`, where the sweep resumes without rescanning. The exception
//! is a row leased past its expiry, which is noticed when the lease ends and the row is rewritten.
//!
//! A sweep can miss a message whose commit outlasts its time to live. That message is never delivered, but is
//! counted until the next sweep.

use std::collections::VecDeque;

use crate::change::{LowWater, Page, StoredOrder};
use crate::id::{CommitSequence, Sequence};
use crate::planted;
use crate::queue::{DueKey, ReadyKey};
use crate::state::window::OrderKey as _;
use crate::time::Timestamp;

/// The minimum interval between expiry scans, in milliseconds.
const EXPIRY_PAUSE_MILLIS: i64 = 1_000;

#[derive(Debug)]
pub(crate) struct TimedSweep {
    order: StoredOrder,
    pub(crate) next_check: Timestamp,
    after: Option<DueKey>,
    pub(crate) scanning: bool,
    /// The earliest expiry written by each commit that a read may not have seen.
    noted: VecDeque<(CommitSequence, Timestamp)>,
    /// The earliest expiry written since the read in flight was requested.
    noted_since: Timestamp,
    /// The stored low-water mark.
    mark: Option<DueKey>,
    /// The number of rows removed from the index since the mark was set.
    left: usize,
}

/// Returns a key before every row that expires at `at`. Sequences start at 1.
fn before(at: Timestamp) -> DueKey {
    DueKey { due_at: at, sequence: Sequence(0) }
}

impl TimedSweep {
    pub(crate) fn new(order: StoredOrder) -> Self {
        Self {
            order,
            next_check: Timestamp::ZERO,
            after: None,
            scanning: false,
            noted: VecDeque::new(),
            noted_since: Timestamp::NEVER,
            mark: None,
            left: 0,
        }
    }

    /// Loads the stored low-water mark.
    pub(crate) fn begin_at(&mut self, mark: DueKey) {
        self.mark = Some(mark);
        self.after = self.mark;
    }

    /// Records that `commit` writes a row that expires at `at`.
    pub(crate) fn note(&mut self, at: Timestamp, commit: CommitSequence) {
        self.next_check = self.next_check.min(at);
        self.noted_since = self.noted_since.min(at);
        match self.noted.back_mut() {
            Some((last, earliest)) if *last == commit => *earliest = at.min(*earliest),
            _ => self.noted.push_back((commit, at)),
        }
        if self.after.is_some_and(|after| at <= after.due_at) && !planted!(MarkNotLowered) {
            self.after = Some(before(at));
        }
    }

    /// Suspends the sweep until `scanning` is cleared. It then resumes before the rows that expire at `at`.
    pub(crate) fn pause_before(&mut self, at: Timestamp) {
        self.scanning = true;
        self.after = self.after.map(|after| after.min(before(at)));
    }

    /// Records that every read sees the commits up to `settled`.
    pub(crate) fn settle(&mut self, settled: CommitSequence) {
        while self.noted.front().is_some_and(|(commit, _)| *commit <= settled) {
            self.noted.pop_front();
        }
    }

    /// Counts a removed row. Every `pace` rows, it schedules a scan to find the new low-water mark.
    pub(crate) fn note_left(&mut self, pace: usize) {
        self.left = self.left.saturating_add(1);
        if self.left.is_multiple_of(pace) {
            self.next_check = Timestamp::ZERO;
        }
    }

    /// Starts a read and returns its exclusive start key.
    pub(crate) fn begin(&mut self) -> Option<DueKey> {
        self.scanning = true;
        self.next_check = Timestamp::NEVER;
        self.noted_since = Timestamp::NEVER;
        self.after
    }

    /// Finishes a read, given the keys of its page. The caller removes the rows that expire up to `now`.
    pub(crate) fn end(&mut self, page: &Page, keys: impl Iterator<Item = DueKey>, now: Timestamp) {
        self.scanning = false;
        let mut last = None;
        let mut first_left = None;
        for key in keys {
            if key.due_at > now {
                first_left = Some(key);
                break;
            }
            last = Some(key);
        }
        let unseen = self.noted.iter().filter(|(commit, _)| *commit > page.snapshot).map(|(_, at)| *at);
        let unseen = unseen.chain([self.noted_since]).min().unwrap_or(Timestamp::NEVER);
        let pause = Timestamp::from_millis(now.as_millis() + EXPIRY_PAUSE_MILLIS);
        let next = match first_left {
            Some(key) => key.due_at.max(pause),
            None if page.end => Timestamp::NEVER,
            None => Timestamp::ZERO,
        };
        let next = if unseen < Timestamp::NEVER { next.min(unseen.max(pause)) } else { next };
        self.next_check = self.next_check.min(next);
        let reached = first_left.map(DueKey::before).or(last).or(self.after);
        self.after =
            if planted!(MarkNotLowered) { reached } else { reached.map(|key| key.min(before(unseen))) };
    }

    /// Returns the low-water mark if the store must write it. It is lowered immediately, and raised only after
    /// `pace` rows have been removed.
    pub(crate) fn moved_mark(&mut self, pace: usize) -> Option<LowWater> {
        let after = self.after?;
        let moves = match self.mark {
            Some(mark) if after < mark => true,
            Some(mark) => after > mark && self.left >= pace,
            None => self.left >= pace,
        };
        if !moves {
            return None;
        }
        self.left = 0;
        self.mark = Some(after);
        Some(LowWater { order: self.order, after: ReadyKey::from(after) })
    }
}
