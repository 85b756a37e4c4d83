//! A window: the head of one stored index, cached in memory.
//!
//! Invariant: every key at or before the edge is `inside`. A key written beyond the edge is kept `aside`
//! until it is durable and visible to every read in flight. Otherwise a concurrent refill could move the edge
//! past it and the row would be skipped.

use std::collections::BTreeSet;

use crate::id::Sequence;
use crate::planted;
use crate::queue::{DueKey, ReadyKey};
use crate::time::Timestamp;

/// The key of an index.
pub(crate) trait OrderKey: Ord + Copy {
    /// Returns the key immediately before this one.
    fn before(self) -> Self;
}

/// Returns the time and sequence immediately before these. Real sequences start at 1.
fn sequence_before(at: Timestamp, sequence: Sequence) -> (Timestamp, Sequence) {
    match sequence.0.checked_sub(1) {
        Some(before) => (at, Sequence(before)),
        None => (Timestamp::from_millis(at.as_millis().saturating_sub(1)), Sequence::LAST),
    }
}

impl OrderKey for ReadyKey {
    fn before(self) -> Self {
        let (order_at, sequence) = sequence_before(self.order_at, self.sequence);
        Self { order_at, sequence, ..self }
    }
}

impl OrderKey for Sequence {
    fn before(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl OrderKey for DueKey {
    fn before(self) -> Self {
        let (due_at, sequence) = sequence_before(self.due_at, self.sequence);
        Self { due_at, sequence }
    }
}

/// How far an index is cached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Edge<K> {
    /// Nothing is cached.
    Start,
    /// Everything up to this key is cached.
    At(K),
    /// The whole index is cached.
    End,
}

#[derive(Debug)]
pub(crate) struct Window<K> {
    inside: BTreeSet<K>,
    aside: BTreeSet<K>,
    edge: Edge<K>,
    /// The number of resets. A page requested before a reset is ignored.
    era: u32,
    scanning: bool,
    /// The stored low-water mark.
    mark: Option<K>,
    /// The exclusive start of the current or last read.
    scanned_from: Option<K>,
    /// The number of rows removed since the mark was set.
    left: usize,
}

impl<K: OrderKey> Window<K> {
    /// Creates the window of an index that is empty in the store.
    pub(crate) fn new_empty() -> Self {
        Self {
            inside: BTreeSet::new(),
            aside: BTreeSet::new(),
            edge: Edge::End,
            era: 0,
            scanning: false,
            mark: None,
            scanned_from: None,
            left: 0,
        }
    }

    /// Creates the window of an index that has not been read yet.
    pub(crate) fn unread() -> Self {
        Self { edge: Edge::Start, ..Self::new_empty() }
    }

    /// Loads the stored low-water mark.
    pub(crate) fn begin_at(&mut self, mark: K) {
        self.mark = Some(mark);
    }

    /// Returns the low-water mark if the store must write it. It is lowered immediately when a row precedes it, and
    /// raised only after `pace` rows have been removed.
    pub(crate) fn moved_mark(&mut self, pace: usize) -> Option<K> {
        let first = match self.edge {
            // The stored rows are unknown, so the mark can only be lowered.
            Edge::Start => self.aside.first().map(|key| key.before()).filter(|key| Some(*key) < self.mark)?,
            Edge::At(edge) => self.inside.first().map_or(edge, |key| key.before()),
            Edge::End => self.inside.first()?.before(),
        };
        let moves = match self.mark {
            Some(mark) if first < mark => !planted!(MarkNotLowered),
            Some(mark) => first > mark && self.left >= pace,
            None => self.left >= pace,
        };
        if !moves {
            return None;
        }
        self.left = 0;
        self.mark = Some(first);
        self.mark
    }

    /// Returns whether a key is at or before the edge.
    pub(crate) fn covers(&self, key: &K) -> bool {
        match &self.edge {
            Edge::Start => false,
            Edge::At(edge) => key <= edge,
            Edge::End => true,
        }
    }

    pub(crate) fn insert(&mut self, key: K) {
        if self.covers(&key) {
            self.inside.insert(key);
        } else {
            self.aside.insert(key);
        }
    }

    pub(crate) fn remove(&mut self, key: &K) {
        self.left = self.left.saturating_add(1);
        if !self.inside.remove(key) {
            self.aside.remove(key);
        }
    }

    pub(crate) fn first(&self) -> Option<&K> {
        self.inside.first()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &K> {
        self.inside.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.inside.len()
    }

    /// Returns whether a key must stay cached: it is inside, or the first read is in flight and starts after it.
    pub(crate) fn contains(&self, key: &K) -> bool {
        self.inside.contains(key) || self.awaits_first_page(key)
    }

    /// Returns whether a stored key is required to be cached.
    pub(crate) fn owes(&self, key: &K) -> bool {
        self.covers(key) || self.awaits_first_page(key)
    }

    fn awaits_first_page(&self, key: &K) -> bool {
        self.is_missed_by_first_page(key) && self.aside.contains(key)
    }

    fn is_missed_by_first_page(&self, key: &K) -> bool {
        self.is_unread() && self.scanning && self.scanned_from.is_some_and(|from| *key <= from)
    }

    /// Returns whether the whole index is cached.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.edge, Edge::End)
    }

    /// Drops a key beyond the edge once its change is durable.
    pub(crate) fn forget_aside(&mut self, key: &K) {
        if !self.is_missed_by_first_page(key) {
            self.aside.remove(key);
        }
    }

    /// Starts reading the next page. Returns its exclusive start and the era to pass back with it, or `None` if
    /// there is nothing to read or a read is already in flight.
    pub(crate) fn begin_scan(&mut self) -> Option<(Option<K>, u32)> {
        if self.scanning {
            return None;
        }
        let after = match self.edge {
            Edge::Start => self.mark,
            Edge::At(key) => Some(key),
            Edge::End => return None,
        };
        self.scanning = true;
        self.scanned_from = after;
        Some((after, self.era))
    }

    /// Returns whether nothing has been read yet.
    pub(crate) fn is_unread(&self) -> bool {
        matches!(self.edge, Edge::Start)
    }

    /// Returns whether there is more to read and no read is in flight.
    pub(crate) fn wants_scan(&self) -> bool {
        !self.scanning && self.edge != Edge::End
    }

    /// Finishes a read. Returns `false` if its page is stale.
    pub(crate) fn end_scan(&mut self, era: u32) -> bool {
        if era != self.era {
            return false;
        }
        self.scanning = false;
        true
    }

    /// Advances the edge to the end of a page, and moves the `aside` keys that it passes inside. Call it before
    /// inserting the page's keys.
    pub(crate) fn advance(&mut self, last: Option<K>, end: bool) {
        if end {
            self.edge = Edge::End;
        } else if let Some(last) = last {
            self.edge = Edge::At(last);
        }
        let behind = match self.edge {
            Edge::Start => return,
            Edge::End => BTreeSet::new(),
            Edge::At(edge) => {
                let mut behind = self.aside.split_off(&edge);
                if behind.remove(&edge) {
                    self.inside.insert(edge);
                }
                behind
            }
        };
        let mut inside = std::mem::replace(&mut self.aside, behind);
        self.inside.append(&mut inside);
    }

    /// Trims the window to `entries` and returns the removed keys, which are then beyond the edge. The caller must
    /// put aside those that are not durable yet.
    pub(crate) fn trim(&mut self, entries: usize) -> BTreeSet<K> {
        if self.scanning || self.inside.len() <= entries {
            return BTreeSet::new();
        }
        let Some(last) = self.inside.iter().nth(entries.saturating_sub(1)).copied() else {
            return BTreeSet::new();
        };
        let mut cut = self.inside.split_off(&last);
        cut.remove(&last);
        self.inside.insert(last);
        self.edge = Edge::At(last);
        cut
    }

    /// Empties the window because the whole index was deleted, and returns its keys.
    pub(crate) fn reset_to_empty(&mut self) -> impl Iterator<Item = K> + use<K> {
        let inside = std::mem::take(&mut self.inside);
        let aside = std::mem::take(&mut self.aside);
        self.edge = Edge::End;
        self.era += 1;
        self.scanning = false;
        inside.into_iter().chain(aside)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACE: u32 = 100;

    impl OrderKey for u32 {
        fn before(self) -> Self {
            self.saturating_sub(1)
        }
    }

    #[test]
    fn a_key_inserted_beyond_the_edge_during_a_read_is_merged_with_the_page() {
        let mut window = Window::unread();
        assert_eq!(window.begin_scan(), Some((None, 0)));
        window.insert(5);
        window.insert(50);
        assert_eq!(window.first(), None);
        assert!(window.end_scan(0));
        window.advance(Some(10), false);
        assert_eq!(window.first(), Some(&5));
        assert!(!window.contains(&50));
        window.advance(None, true);
        assert!(window.contains(&50));
    }

    #[test]
    fn a_key_that_equals_the_edge_is_inside() {
        let mut window = Window::unread();
        window.insert(10);
        window.advance(Some(10), false);
        assert!(window.contains(&10));
        window.insert(11);
        assert!(!window.contains(&11));
    }

    #[test]
    fn a_trimmed_window_covers_only_the_keys_it_kept() {
        let mut window = Window::new_empty();
        for key in 0..10 {
            window.insert(key);
        }
        assert_eq!(window.trim(4).into_iter().collect::<Vec<_>>(), [4, 5, 6, 7, 8, 9]);
        assert!(!window.is_complete());
        assert_eq!(window.begin_scan(), Some((Some(3), 0)));
    }

    #[test]
    fn the_low_water_mark_rises_periodically_and_falls_immediately() {
        let mut window = Window::new_empty();
        for key in 1..=2 * PACE {
            window.insert(key);
        }
        for key in 1..PACE {
            window.remove(&key);
            assert_eq!(window.moved_mark(PACE as usize), None);
        }
        window.remove(&PACE);
        assert_eq!(window.moved_mark(PACE as usize), Some(PACE));
        window.insert(PACE + 1);
        assert_eq!(window.moved_mark(PACE as usize), None, "what is behind it is no matter");
        window.insert(3);
        assert_eq!(window.moved_mark(PACE as usize), Some(2));
        assert_eq!(window.moved_mark(PACE as usize), None);
    }

    #[test]
    fn the_low_water_mark_of_an_unread_index_only_falls() {
        let mut window = Window::unread();
        window.begin_at(100);
        window.insert(150);
        for key in 0..=PACE {
            window.remove(&(200 + key));
        }
        assert_eq!(window.moved_mark(PACE as usize), None);
        window.insert(50);
        assert_eq!(window.moved_mark(PACE as usize), Some(49));
        window.forget_aside(&50);
        assert_eq!(window.moved_mark(PACE as usize), None);
        assert_eq!(window.begin_scan(), Some((Some(49), 0)));
    }

    #[test]
    fn a_key_inserted_before_the_first_page_is_kept_until_the_page_arrives() {
        let mut window = Window::unread();
        window.begin_at(100);
        window.insert(40);
        assert_eq!(window.begin_scan(), Some((Some(100), 0)));
        assert_eq!(window.moved_mark(PACE as usize), Some(39));
        window.insert(50);
        window.insert(150);
        for key in [40, 50, 150] {
            window.forget_aside(&key);
        }
        assert!(window.contains(&40) && window.contains(&50) && !window.contains(&150));
        assert!(window.end_scan(0));
        window.advance(Some(120), false);
        assert_eq!(window.iter().collect::<Vec<_>>(), [&40, &50]);
    }

    #[test]
    fn the_low_water_mark_never_passes_the_edge() {
        let mut window = Window::unread();
        window.advance(Some(10), false);
        window.insert(10);
        window.remove(&10);
        for key in 0..PACE {
            window.insert(20 + key);
            window.remove(&(20 + key));
        }
        assert_eq!(window.moved_mark(PACE as usize), Some(10));
    }

    #[test]
    fn a_page_requested_before_a_reset_is_ignored() {
        let mut window = Window::<u32>::unread();
        let (_, era) = window.begin_scan().expect("unread");
        assert_eq!(window.reset_to_empty().count(), 0);
        assert!(!window.end_scan(era));
        assert!(window.is_complete());
    }
}
