//! The delivery row cache and its eviction rule.
//!
//! Invariant: a row is evicted only when its last change is durable and visible to every read in flight.
//! Until then it overrides read results, and a deleted row remains as a tombstone. Otherwise a stale read
//! could bring back a leased or acknowledged message.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, VecDeque};

use crate::change::ProgressKey;
use crate::id::{CommitSequence, Sequence};
use crate::job::JobRow;
use crate::queue::{DeliveryRow, DeliveryState};
use crate::state::hash::NumberMap;

/// Ready jobs are kept while the cache is below this fraction of its capacity.
const READY_JOBS_SHARE: usize = 5;
/// The number of rows over which their size is averaged.
const RECENT_ROWS: u64 = 4_096;
/// The size of a job's texts that counts as another row.
const TEXT_BYTES_PER_ROW: u64 = 200;

#[derive(Debug)]
pub(crate) struct Resident {
    /// `None`: removed, or known not to exist.
    pub(crate) row: Option<DeliveryRow>,
    /// The commit that contains its last change.
    pub(crate) changed_in: CommitSequence,
    /// Whether the store has it, as of the last sealed batch.
    pub(crate) stored: bool,
    /// Whether the current batch changed it.
    pub(crate) touched: bool,
    /// Whether it is in `Rows::cached`, which keeps it even if no window does.
    pub(crate) cached: bool,
    /// Its lookup key, if it is or was a group's delivery.
    pub(crate) progress: Option<ProgressKey>,
}

#[derive(Debug, Default)]
pub(crate) struct Rows {
    pub(crate) map: NumberMap<Sequence, Resident>,
    /// The groups' deliveries in `map`, by cursor and message.
    pub(crate) by_message: NumberMap<ProgressKey, Sequence>,
    /// The group deliveries looked up since the last seal. Those that exist are in `map`.
    pub(crate) looked_up: BTreeSet<ProgressKey>,
    /// Changes that are not known to be durable, in commit order.
    pub(crate) unsettled: VecDeque<(CommitSequence, Sequence)>,
    /// Rows kept beyond the windows, oldest first.
    cached: VecDeque<Sequence>,
    /// The number of rows that have left `cached`.
    evicted: u64,
    /// Rows cached from this [`Rows::serial`] on are kept, because a task is waiting for more.
    pub(crate) pinned_from: Option<u64>,
    /// The last commit that is durable and visible to every read in flight.
    pub(crate) settled: CommitSequence,
    /// The size of the texts in [`RECENT_ROWS`] recently cached rows, as an exponential moving sum.
    recent_bytes: u64,
}

impl Rows {
    /// Creates an empty cache for a store that is at `commit`.
    pub(crate) fn settled_at(commit: CommitSequence) -> Self {
        Self { settled: commit, ..Self::default() }
    }

    pub(crate) fn get(&self, sequence: Sequence) -> Option<&Resident> {
        self.map.get(&sequence)
    }

    /// Returns a cached row, unless it is a tombstone.
    pub(crate) fn live(&self, sequence: Sequence) -> Option<&DeliveryRow> {
        self.map.get(&sequence)?.row.as_ref()
    }

    pub(crate) fn note_size(&mut self, row: &DeliveryRow) {
        let bytes = row.job.as_deref().map_or(0, JobRow::text_bytes);
        self.recent_bytes = self.recent_bytes - self.recent_bytes / RECENT_ROWS + bytes;
    }

    /// Returns how many rows to keep in place of this many plain ones. A trace context can make a job ten times as large.
    pub(crate) fn fitting(&self, plain_rows: usize) -> usize {
        plain_rows / (1 + self.recent_bytes / RECENT_ROWS / TEXT_BYTES_PER_ROW) as usize
    }

    /// Caches the result of a read, unless the row is already cached.
    pub(crate) fn admit(&mut self, sequence: Sequence, row: Option<DeliveryRow>) {
        row.iter().for_each(|row| self.note_size(row));
        let Entry::Vacant(vacant) = self.map.entry(sequence) else { return };
        let progress = row.as_ref().and_then(DeliveryRow::progress_key);
        if let Some(key) = progress {
            self.by_message.insert(key, sequence);
        }
        vacant.insert(Resident {
            stored: row.is_some(),
            row,
            changed_in: CommitSequence::default(),
            touched: false,
            cached: false,
            progress,
        });
    }

    /// Evicts a row or its tombstone.
    pub(crate) fn forget(&mut self, sequence: Sequence) {
        if let Some(Resident { progress: Some(key), .. }) = self.map.remove(&sequence) {
            self.by_message.remove(&key);
            // Forget the lookup too, or the row would appear not to exist.
            self.looked_up.remove(&key);
        }
    }

    /// Returns a group's delivery of a message or its absence, or `None` if that is not known.
    pub(crate) fn progress(&self, key: &ProgressKey) -> Option<Option<&DeliveryRow>> {
        match self.by_message.get(key) {
            Some(sequence) => Some(self.live(*sequence)),
            None => self.looked_up.contains(key).then_some(None),
        }
    }

    /// Keeps a row cached for a while even if no window holds it.
    pub(crate) fn cache(&mut self, sequence: Sequence) {
        if let Some(resident) = self.map.get_mut(&sequence)
            && !resident.cached
        {
            resident.cached = true;
            self.cached.push_back(sequence);
        }
    }

    /// Evicts the oldest cached rows until at most `keep` remain. `held` says whether a window holds a row.
    pub(crate) fn evict(&mut self, keep: usize, held: impl Fn(&DeliveryRow) -> bool) {
        while self.cached.len() > keep && self.pinned_from.is_none_or(|pinned| self.evicted < pinned) {
            let Some(sequence) = self.cached.pop_front() else { return };
            self.evicted += 1;
            let settled = self.settled;
            let Some(resident) = self.map.get_mut(&sequence) else { continue };
            resident.cached = false;
            let unsettled = resident.touched || resident.changed_in > settled;
            if !unsettled && !resident.row.as_ref().is_some_and(&held) {
                self.forget(sequence);
            }
        }
    }

    /// Returns whether to keep a durable row outside the windows. A leased one is needed again to settle it, and a
    /// ready job to fetch it. More ready jobs would only evict those that are fetched before them.
    pub(crate) fn worth_caching(&self, row: &DeliveryRow, capacity: usize) -> bool {
        match row.state {
            DeliveryState::Leased => true,
            DeliveryState::Ready => {
                row.job.is_some() && self.map.len() <= self.fitting(capacity) / READY_JOBS_SHARE
            }
            _ => false,
        }
    }

    /// Evicts purged or deleted rows that are still stored, except those with a change in flight.
    pub(crate) fn release_gone(&mut self, sequences: &[Sequence]) {
        for sequence in sequences {
            let settled = self.settled;
            let keep =
                |resident: &Resident| resident.touched || resident.changed_in > settled || resident.cached;
            if self.map.get(sequence).is_some_and(|resident| !keep(resident)) {
                self.forget(*sequence);
            }
        }
    }

    /// Returns the position of the next row to be cached.
    pub(crate) fn serial(&self) -> u64 {
        self.evicted + self.cached.len() as u64
    }

    pub(crate) fn cached_len(&self) -> usize {
        self.cached.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{LeaseGeneration, QueueNumber};
    use crate::time::Timestamp;

    fn progress() -> DeliveryRow {
        DeliveryRow {
            sequence: Sequence(9),
            message: Sequence(3),
            queue: QueueNumber(7),
            chunks: 0,
            nonce: 1,
            sent_at: Timestamp::ZERO,
            size_bytes: 1,
            entered: Sequence(1),
            state: DeliveryState::Ready,
            priority: 0,
            retried: false,
            order_at: Timestamp::ZERO,
            due_at: Timestamp::ZERO,
            leased_at: Timestamp::ZERO,
            expires_at: Timestamp::NEVER,
            lease_generation: LeaseGeneration(1),
            hold: crate::queue::Hold::Granted,
            delivery_count: 1,
            failure_count: 0,
            lost_lease_count: 0,
            dead_letter: None,
            job: None,
            listed: false,
            turn: None,
        }
    }

    #[test]
    fn an_evicted_group_delivery_is_not_cached_as_absent() {
        let mut rows = Rows::default();
        let key = ProgressKey { cursor: QueueNumber(7), message: Sequence(3) };
        rows.admit(Sequence(9), Some(progress()));
        rows.cache(Sequence(9));
        rows.looked_up.insert(key);
        assert_eq!(rows.progress(&key), Some(Some(&progress())));
        rows.evict(0, |_| false);
        assert_eq!(rows.progress(&key), None);
    }
}
