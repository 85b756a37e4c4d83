//! A group's position in one log, and its read-ahead page.
//!
//! The position advances on delivery, not on ack. Each unsettled message has its own delivery row, cached in
//! windows like a queue's. A stuck message therefore costs one row, however many later messages are settled.
//!
//! The number of cursors (groups × partitions) has no limit of its own, and all are loaded on open.
//!
//! Invariant: an offset in (start, position] or in a run has been delivered, and either has a delivery row or
//! is settled. No run lies between the start and the position.

use std::collections::{BTreeMap, VecDeque};

use crate::id::{LogNumber, Sequence};
use crate::planted;
use crate::queue::DeliveryRow;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(crate) struct Cursor {
    /// The first and last offset of each run.
    runs: BTreeMap<LogNumber, LogNumber>,
    /// The log's messages after the position, as read from the store. It is complete up to `known`.
    pub(crate) page: VecDeque<DeliveryRow>,
    pub(crate) known: LogNumber,
    /// Whether a read is in flight. `era` counts resets, so that a stale page is ignored.
    pub(crate) scanning: bool,
    pub(crate) era: u32,
    /// The client timestamp of each lease holder's last request.
    pub(crate) asked: BTreeMap<Sequence, Timestamp>,
    /// The pusher's report on each lease whose push has succeeded without an ack. It is only evidence, so it is not
    /// stored.
    pub(crate) unacked: BTreeMap<Sequence, Box<str>>,
}

/// A change to a cursor's runs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RunChange {
    /// The first offsets of the removed runs.
    pub(crate) removed: Vec<LogNumber>,
    /// The new or extended run.
    pub(crate) put: Option<(LogNumber, LogNumber)>,
}

impl Cursor {
    pub(crate) fn admit_run(&mut self, first: LogNumber, last: LogNumber) {
        self.runs.insert(first, last);
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = (LogNumber, LogNumber)> + '_ {
        self.runs.iter().map(|(first, last)| (*first, *last))
    }

    pub(crate) fn runs_len(&self) -> usize {
        self.runs.len()
    }

    /// Returns whether an offset is in a run.
    pub(crate) fn in_run(&self, number: LogNumber) -> bool {
        self.runs.range(..=number).next_back().is_some_and(|(_, last)| *last >= number)
    }

    /// Returns the last offset of the run that starts at `first`.
    pub(crate) fn run_from(&self, first: LogNumber) -> Option<LogNumber> {
        self.runs.get(&first).copied()
    }

    /// Returns the change that adds an offset, merging it with adjacent runs.
    pub(crate) fn run_with(&self, number: LogNumber) -> RunChange {
        let mut change = RunChange::default();
        let mut first = number;
        let mut last = number;
        if let Some((before, until)) = self.runs.range(..number).next_back()
            && until.0 + 1 >= number.0
        {
            first = *before;
            change.removed.push(*before);
        }
        let reach = if planted!(RunMergeOffByOne) { 2 } else { 1 };
        if let Some((next, until)) = self.runs.range(number..).next()
            && next.0 <= number.0 + reach
        {
            last = *until;
            change.removed.push(*next);
        }
        change.put = Some((first, last));
        change
    }

    pub(crate) fn change_runs(&mut self, change: &RunChange) {
        for first in &change.removed {
            self.runs.remove(first);
        }
        if let Some((first, last)) = change.put {
            self.runs.insert(first, last);
        }
    }

    /// Removes the runs that the position has passed and returns their first offsets. Runs that begin at or before
    /// `start` are kept.
    pub(crate) fn pass_runs(&mut self, start: LogNumber, position: LogNumber) -> Vec<LogNumber> {
        let passed: Vec<_> = self.runs.range(start.next()..=position).map(|(first, _)| *first).collect();
        for first in &passed {
            self.runs.remove(first);
        }
        passed
    }

    /// Discards the page and invalidates any read in flight.
    pub(crate) fn reset_page(&mut self) {
        self.page.clear();
        self.known = LogNumber::default();
        self.scanning = false;
        self.era += 1;
    }

    /// Removes the messages up to `position` from the page.
    pub(crate) fn drop_before(&mut self, position: LogNumber) {
        while self.page.front().is_some_and(|row| row.log_number() <= position) {
            self.page.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(cursor: &mut Cursor, number: u64) {
        let change = cursor.run_with(LogNumber(number));
        cursor.change_runs(&change);
    }

    fn runs(cursor: &Cursor) -> Vec<(u64, u64)> {
        cursor.runs().map(|(first, last)| (first.0, last.0)).collect()
    }

    #[test]
    fn only_adjacent_offsets_merge_into_one_run() {
        let mut cursor = Cursor::default();
        for number in [5, 7, 9, 10] {
            take(&mut cursor, number);
        }
        assert_eq!(runs(&cursor), [(5, 5), (7, 7), (9, 10)]);
        take(&mut cursor, 6);
        assert_eq!(runs(&cursor), [(5, 7), (9, 10)]);
        take(&mut cursor, 8);
        assert_eq!(runs(&cursor), [(5, 10)]);
        take(&mut cursor, 1);
        take(&mut cursor, 3);
        assert_eq!(runs(&cursor), [(1, 1), (3, 3), (5, 10)]);
        let within = |number| cursor.in_run(LogNumber(number));
        assert_eq!([1, 2, 3, 4, 5, 10, 11].map(within), [true, false, true, false, true, true, false]);
    }

    #[test]
    fn advancing_removes_passed_runs_but_keeps_those_before_the_start() {
        let mut cursor = Cursor::default();
        for number in [2, 11, 13, 20] {
            take(&mut cursor, number);
        }
        assert_eq!(cursor.pass_runs(LogNumber(10), LogNumber(13)), [LogNumber(11), LogNumber(13)]);
        assert_eq!(runs(&cursor), [(2, 2), (20, 20)]);
    }
}
