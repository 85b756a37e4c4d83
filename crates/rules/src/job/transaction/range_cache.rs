//! A cache of job entries or of index keys, which also remembers the ranges that it holds in full.
//!
//! Invariant: a cached entry is current, and overrides any read. It is evicted only when its last change is durable
//! and visible to every read in flight, as in `rows.rs`.
//!
//! Progress: a task that waits for a read pins everything cached from then on. Each older entry can be evicted under
//! it only once, so the task completes however small the cache is.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{self, Excluded, Included, Unbounded};

use crate::id::CommitSequence;
use crate::job::{JobRange, JobValue};

/// The memory that a slot takes beyond its key and value.
const SLOT_BYTES: usize = 200;

pub(crate) trait RangeKey: Clone + Ord {
    /// Returns the bound immediately after this key. It is never a key.
    fn successor(&self) -> Self;
    /// Returns the size of its heap allocations.
    fn held_bytes(&self) -> usize;
}

#[derive(Debug)]
struct Slot {
    /// `None`: there is no such entry.
    value: Option<JobValue>,
    /// Whether it is known that no entry lies between this slot and the next.
    gap_empty: bool,
    /// Whether the store may have the entry, as of the last sealed batch.
    stored: bool,
    changed_in: CommitSequence,
    serial: u64,
}

#[derive(Debug)]
pub(crate) struct RangeCache<K> {
    slots: BTreeMap<K, Slot>,
    /// The keys in eviction order.
    by_serial: BTreeMap<u64, K>,
    next_serial: u64,
    bytes: usize,
    /// The keys changed in this batch.
    touched: Vec<K>,
    /// Deletions that are not yet durable, in commit order.
    deleted: VecDeque<(CommitSequence, K)>,
}

impl<K> Default for RangeCache<K> {
    fn default() -> Self {
        let (slots, by_serial, touched, deleted) = Default::default();
        Self { slots, by_serial, next_serial: 0, bytes: 0, touched, deleted }
    }
}

fn cost(key: &impl RangeKey, value: Option<&JobValue>) -> usize {
    SLOT_BYTES + key.held_bytes() + value.map_or(0, JobValue::held_bytes)
}

impl<K: RangeKey> RangeCache<K> {
    /// Returns the position from which entries cached from now on can be pinned.
    pub(crate) fn serial(&self) -> u64 {
        self.next_serial
    }

    /// Returns whether `key` lies in a gap that is known to be empty.
    fn is_in_empty_gap(&self, key: &K) -> bool {
        self.slots.range(..key).next_back().is_some_and(|(_, slot)| slot.gap_empty)
    }

    /// Returns an entry or its absence, or `None` if that is not known.
    pub(crate) fn get(&self, key: &K) -> Option<Option<&JobValue>> {
        let (found, slot) = self.slots.range(..=key).next_back()?;
        if found == key { Some(slot.value.as_ref()) } else { slot.gap_empty.then_some(None) }
    }

    /// Returns the first entry of a range that `skip` does not reject.
    ///
    /// # Errors
    /// The key from which the range must be read.
    pub(crate) fn first<'a>(
        &'a self,
        from: Bound<&'a K>,
        until: &K,
        skip: impl Fn(&K) -> bool,
    ) -> Result<Option<(&'a K, &'a JobValue)>, &'a K> {
        let (Included(start) | Excluded(start)) = from else { return Ok(None) };
        let mut known_to = start;
        let mut gap_empty = false;
        if let Some((key, slot)) = self.slots.range(..=start).next_back() {
            gap_empty = slot.gap_empty;
            if let Some(value) = slot.value.as_ref().filter(|_| from == Included(key) && !skip(key)) {
                return Ok(Some((key, value)));
            }
        }
        for (key, slot) in self.slots.range((Excluded(start), Unbounded)) {
            if !gap_empty {
                break;
            }
            if key >= until {
                return Ok(None);
            }
            if let Some(value) = slot.value.as_ref().filter(|_| !skip(key)) {
                return Ok(Some((key, value)));
            }
            known_to = key;
            gap_empty = slot.gap_empty;
        }
        Err(known_to)
    }

    /// Writes or deletes an entry in the batch that becomes `commit`.
    pub(crate) fn put(&mut self, key: K, value: Option<JobValue>, commit: CommitSequence) {
        if value.is_none() {
            self.deleted.push_back((commit, key.clone()));
        }
        match self.slots.range_mut(..=&key).next_back() {
            Some((found, slot)) if *found == key => {
                self.bytes = self.bytes - cost(&key, slot.value.as_ref()) + cost(&key, value.as_ref());
                self.by_serial.remove(&slot.serial);
                self.by_serial.insert(self.next_serial, found.clone());
                if slot.changed_in != commit {
                    self.touched.push(key);
                }
                *slot = Slot { value, changed_in: commit, serial: self.next_serial, ..*slot };
                self.next_serial += 1;
            }
            before => {
                let gap_empty = before.is_some_and(|(_, slot)| slot.gap_empty);
                self.touched.push(key.clone());
                self.insert(
                    key,
                    Slot { value, gap_empty, stored: !gap_empty, changed_in: commit, serial: 0 },
                );
            }
        }
    }

    fn insert(&mut self, key: K, slot: Slot) {
        self.bytes += cost(&key, slot.value.as_ref());
        self.by_serial.insert(self.next_serial, key.clone());
        self.slots.insert(key, Slot { serial: self.next_serial, ..slot });
        self.next_serial += 1;
    }

    fn remove(&mut self, key: &K) -> Option<Slot> {
        let slot = self.slots.remove(key)?;
        self.bytes -= cost(key, slot.value.as_ref());
        self.by_serial.remove(&slot.serial);
        Some(slot)
    }

    /// Caches the result of a read, unless the key's state is already known.
    fn admit(&mut self, key: &K, value: Option<JobValue>) {
        if !self.slots.contains_key(key) {
            let gap_empty = self.is_in_empty_gap(key);
            let stored = value.is_some();
            self.insert(
                key.clone(),
                Slot { value, gap_empty, stored, changed_in: CommitSequence(0), serial: 0 },
            );
        }
    }

    /// Merges the result of a read.
    pub(crate) fn absorb(&mut self, range: &JobRange<K>, found: Vec<(K, JobValue)>, settled: CommitSequence) {
        let last = found.last().filter(|_| found.len() >= range.limit).map(|(key, _)| key.clone());
        for (key, value) in found {
            self.admit(&key, Some(value));
        }
        self.admit(&range.from, None);
        // A lookup of one key needs no slot for the end of its range.
        if range.limit == 1 && range.until == range.from.successor() {
            return;
        }
        let end = last.unwrap_or_else(|| range.until.clone());
        self.admit(&end, None);
        let mut absent = Vec::new();
        for (key, slot) in self.slots.range_mut(&range.from..&end) {
            slot.gap_empty = true;
            // The head of a backlog is the oldest part of a full cache. Unless the read renews it, each fetch would
            // evict the next job's entry and read the range again.
            if let Some(key) = self.by_serial.remove(&std::mem::replace(&mut slot.serial, self.next_serial)) {
                self.by_serial.insert(self.next_serial, key);
            }
            self.next_serial += 1;
            if slot.value.is_none() {
                absent.push(key.clone());
            }
        }
        absent.iter().for_each(|key| self.drop_if_implied(key, settled));
    }

    /// Drops a tombstone that its neighbours imply, so that scans need not step over it.
    fn drop_if_implied(&mut self, key: &K, settled: CommitSequence) {
        let is_spent = |slot: &Slot| slot.value.is_none() && slot.gap_empty && slot.changed_in <= settled;
        if self.slots.get(key).is_some_and(is_spent) && self.is_in_empty_gap(key) {
            self.remove(key);
        }
    }

    /// Passes each change of the batch to `write`, with whether the store may have the key. Returns whether there were
    /// any, even if they cancel out.
    pub(crate) fn seal(&mut self, mut write: impl FnMut(&K, Option<&JobValue>, bool)) -> bool {
        let any = !self.touched.is_empty();
        for key in std::mem::take(&mut self.touched) {
            let Some(slot) = self.slots.get_mut(&key) else { continue };
            write(&key, slot.value.as_ref(), std::mem::replace(&mut slot.stored, slot.value.is_some()));
        }
        any
    }

    /// Ends the batch of a cache whose entries the store derives itself. Returns whether there were changes.
    pub(crate) fn seal_unwritten(&mut self) -> bool {
        !std::mem::take(&mut self.touched).is_empty()
    }

    /// Evicts the oldest entries that are settled and not pinned, until at most `bytes` remain.
    pub(crate) fn evict(&mut self, bytes: usize, settled: CommitSequence, pinned_from: u64) {
        while self.deleted.front().is_some_and(|(commit, _)| *commit <= settled) {
            if let Some((_, key)) = self.deleted.pop_front() {
                self.drop_if_implied(&key, settled);
            }
        }
        while self.bytes > bytes
            && let Some((serial, key)) = self.by_serial.first_key_value()
            && *serial < pinned_from
            && self.slots.get(key).is_some_and(|slot| slot.changed_in <= settled)
        {
            let key = key.clone();
            let leaves_no_hole = self.remove(&key).is_some_and(|slot| slot.value.is_none() && slot.gap_empty);
            if let Some((_, before)) = self.slots.range_mut(..&key).next_back() {
                before.gap_empty &= leaves_no_hole;
            }
        }
    }
}
