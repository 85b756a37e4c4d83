//! The log of a topic or partition: visible messages in offset order, retained after delivery.
//!
//! The tail is cached for groups that keep up; lagging groups read from the store (`topic/cursor.rs`).
//! Bitmaps of live messages take 128 bytes per 1,024 offsets, and all are loaded on open.
//!
//! Invariant: every ready message with an offset above `from` is in the tail. The bitmaps cover all ready
//! messages, cached or not.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use crate::id::{LogNumber, QueueNumber, Sequence};
use crate::planted;
use crate::topic::SegmentRow;

#[derive(Debug, Default)]
pub(crate) struct Log {
    tail: BTreeMap<LogNumber, Sequence>,
    /// The offset above which the tail is cached.
    from: LogNumber,
    segments: BTreeMap<u64, [u64; SegmentRow::WORDS]>,
    touched: BTreeSet<u64>,
    /// The groups and partitions, if this is a topic.
    pub(crate) family: Family,
}

/// A topic's groups and partitions, by ID.
#[derive(Debug, Default)]
pub(crate) struct Family {
    pub(crate) groups: BTreeMap<Box<str>, QueueNumber>,
    pub(crate) partitions: BTreeMap<Box<str>, QueueNumber>,
    /// The groups that have waiters.
    pub(crate) waiting: BTreeSet<QueueNumber>,
}

/// Returns the segment, word and bit mask of an offset.
fn place_of(number: LogNumber) -> (u64, usize, u64) {
    let at = number.0.saturating_sub(1);
    let within = at % SegmentRow::NUMBERS;
    (at / SegmentRow::NUMBERS, usize::try_from(within / 64).unwrap_or(0), 1 << (within % 64))
}

fn count(words: &[u64; SegmentRow::WORDS]) -> u64 {
    words.iter().map(|word| u64::from(word.count_ones())).sum()
}

/// Counts a segment's set bits for the offsets from `first` to `last`.
fn count_within(index: u64, words: &[u64; SegmentRow::WORDS], first: LogNumber, last: LogNumber) -> u64 {
    let base = index * SegmentRow::NUMBERS + 1;
    if first.0 <= base && last.0 >= base + SegmentRow::NUMBERS - 1 {
        return count(words);
    }
    let masked = words.iter().zip(0u64..).map(|(word, at)| {
        let low = base + at * 64;
        let below = first.0.saturating_sub(low).min(64);
        let upto = (last.0 + 1).saturating_sub(low).min(64);
        let mask = |bits: u64| if bits >= 64 { u64::MAX } else { (1 << bits) - 1 };
        u64::from((word & mask(upto) & !mask(below)).count_ones())
    });
    masked.sum()
}

impl Log {
    /// Creates a log whose last offset is `last`, with nothing cached.
    pub(crate) fn stored(last: LogNumber) -> Self {
        Self { from: last, ..Self::default() }
    }

    pub(crate) fn admit_segment(&mut self, row: &SegmentRow) {
        self.segments.insert(row.index, row.live);
    }

    fn set_live(&mut self, number: LogNumber, live: bool) {
        let (index, word, bit) = place_of(number);
        if !live && planted!(SegmentBitKept) {
            return;
        }
        let words = self.segments.entry(index).or_default();
        if let Some(word) = words.get_mut(word) {
            *word = if live { *word | bit } else { *word & !bit };
        }
        if count(words) == 0 {
            self.segments.remove(&index);
        }
        self.touched.insert(index);
    }

    /// Appends a message.
    pub(crate) fn append(&mut self, number: LogNumber, sequence: Sequence) {
        self.set_live(number, true);
        self.tail.insert(number, sequence);
    }

    /// Removes a message permanently.
    pub(crate) fn remove(&mut self, number: LogNumber) {
        self.set_live(number, false);
        self.tail.remove(&number);
    }

    pub(crate) fn covers(&self, number: LogNumber) -> bool {
        number > self.from
    }

    pub(crate) fn holds(&self, number: LogNumber) -> bool {
        self.tail.contains_key(&number)
    }

    /// Returns the offset above which every message is cached.
    pub(crate) fn from(&self) -> LogNumber {
        self.from
    }

    /// Iterates over the cached messages after an offset, in order.
    pub(crate) fn behind(&self, number: LogNumber) -> impl Iterator<Item = (LogNumber, Sequence)> + '_ {
        self.tail.range((Excluded(number), Unbounded)).map(|(number, sequence)| (*number, *sequence))
    }

    pub(crate) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    pub(crate) fn tail_len(&self) -> usize {
        self.tail.len()
    }

    /// Evicts and returns the oldest messages, until `entries` remain or `stays` keeps one.
    pub(crate) fn trim(&mut self, entries: usize, mut stays: impl FnMut(Sequence) -> bool) -> Vec<Sequence> {
        let mut gone = Vec::new();
        while self.tail.len() > entries
            && let Some(first) = self.tail.first_entry()
        {
            if stays(*first.get()) {
                break;
            }
            self.from = *first.key();
            gone.push(first.remove());
        }
        gone
    }

    /// Counts the live messages from `first` to `last`, inclusive.
    pub(crate) fn live_within(&self, first: LogNumber, last: LogNumber) -> u64 {
        if first > last {
            return 0;
        }
        let segments = self.segments.range(place_of(first).0..=place_of(last).0);
        segments.map(|(index, words)| count_within(*index, words, first, last)).sum()
    }

    /// Returns whether any message from `first` to `last`, inclusive, is live. It stops early, as no segment
    /// is empty.
    pub(crate) fn any_within(&self, first: LogNumber, last: LogNumber) -> bool {
        if first > last {
            return false;
        }
        let mut segments = self.segments.range(place_of(first).0..=place_of(last).0);
        segments.any(|(index, words)| count_within(*index, words, first, last) > 0)
    }

    /// Counts the live messages after `position`, from the nearer end. `all` is the log's total.
    pub(crate) fn live_after(&self, position: LogNumber, last: LogNumber, all: u64) -> u64 {
        let at = place_of(position).0;
        let begins = self.segments.first_key_value().map_or(at, |(index, _)| *index);
        if at.saturating_sub(begins) < place_of(last).0.saturating_sub(at) {
            return all.saturating_sub(self.live_within(LogNumber(1), position));
        }
        self.live_within(position.next(), last)
    }

    /// Returns whether the message at an offset is live.
    pub(crate) fn is_live(&self, number: LogNumber) -> bool {
        let (index, word, bit) = place_of(number);
        self.segments.get(&index).and_then(|words| words.get(word)).is_some_and(|word| word & bit != 0)
    }

    /// Removes all messages and returns those that were cached.
    pub(crate) fn clear(&mut self) -> Vec<Sequence> {
        self.segments.clear();
        self.touched.clear();
        std::mem::take(&mut self.tail).into_values().collect()
    }

    /// Returns the segments written and the keys of those removed since the last call.
    pub(crate) fn take_touched(&mut self, log: QueueNumber) -> (Vec<SegmentRow>, Vec<(QueueNumber, u64)>) {
        let mut put = Vec::new();
        let mut removed = Vec::new();
        for index in std::mem::take(&mut self.touched) {
            match self.segments.get(&index) {
                Some(live) => put.push(SegmentRow { log, index, live: *live }),
                None => removed.push((log, index)),
            }
        }
        (put, removed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_of(numbers: impl IntoIterator<Item = u64>) -> Log {
        let mut log = Log::default();
        for number in numbers {
            log.append(LogNumber(number), Sequence(number + 100));
        }
        log
    }

    #[test]
    fn live_counts_are_exact_at_segment_and_word_boundaries() {
        let numbers: Vec<u64> = (1..=3_000).filter(|number| number % 7 != 0).collect();
        let log = log_of(numbers.iter().copied());
        let edges =
            [1, 2, 63, 64, 65, 128, 129, 1_023, 1_024, 1_025, 2_047, 2_048, 2_049, 2_999, 3_000, 4_000];
        for first in edges {
            for last in edges {
                let counted = numbers.iter().filter(|number| (first..=last).contains(*number)).count() as u64;
                let first = LogNumber(first);
                let last = LogNumber(last);
                assert_eq!(log.live_within(first, last), counted, "{first} to {last}");
                assert_eq!(log.any_within(first, last), counted > 0, "{first} to {last}");
            }
        }
        for position in [0, 1, 7, 1_024, 1_500, 2_999, 3_000] {
            let behind = numbers.iter().filter(|number| **number > position).count() as u64;
            let all = numbers.len() as u64;
            assert_eq!(
                log.live_after(LogNumber(position), LogNumber(3_000), all),
                behind,
                "behind {position}"
            );
        }
        assert!(
            log.is_live(LogNumber(1_024)) && !log.is_live(LogNumber(7)) && !log.is_live(LogNumber(9_999))
        );
    }

    #[test]
    fn a_segment_is_written_once_per_batch_and_removed_with_its_last_message() {
        let mut log = log_of([1, 2, 1_025]);
        let (put, removed) = log.take_touched(QueueNumber(5));
        assert_eq!(put.iter().map(|row| row.index).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(removed, []);
        log.remove(LogNumber(1_025));
        assert_eq!(log.take_touched(QueueNumber(5)), (vec![], vec![(QueueNumber(5), 1)]));
        assert_eq!(log.take_touched(QueueNumber(5)), (vec![], vec![]));
    }

    #[test]
    fn trimming_evicts_the_oldest_and_stops_at_one_that_must_stay() {
        let mut log = log_of([1, 2, 3, 4, 5]);
        assert_eq!(log.trim(1, |sequence| sequence == Sequence(103)), [Sequence(101), Sequence(102)]);
        assert_eq!((log.from(), log.tail_len()), (LogNumber(2), 3));
        assert!(log.covers(LogNumber(3)) && !log.covers(LogNumber(2)));
        assert_eq!(log.live_within(LogNumber(1), LogNumber(5)), 5);
    }
}
