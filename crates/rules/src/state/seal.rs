//! Seals a batch into a [`ChangeSet`], and releases cached state once the commit is durable.

use std::sync::Arc;

use crate::change::{ChangeSet, DeliveryChange, LeaseKey};
use crate::id::{CommitSequence, QueueNumber};
use crate::outcome::Effect;
use crate::planted;
use crate::queue::{DeliveryRow, DeliveryState, MessageRow};
use crate::state::{Batch, Core, WantedScan};
use crate::topic::RunRow;

/// The maximum number of unchanged idempotency lookups to cache, including misses.
const LOOKED_UP_KEYS_MAX: usize = 4_096;

impl Core {
    /// Ends the batch and returns its changes, each row once in its final state, or `None` if there are none. The
    /// rows stay cached until [`Core::durable`].
    pub fn seal(&mut self) -> Option<ChangeSet> {
        self.cut_windows();
        let effects = std::mem::take(&mut self.batch.effects);
        let scans = std::mem::take(&mut self.batch.scans);
        let claims_wanted = std::mem::take(&mut self.batch.claims_wanted);
        let rest = Batch { effects, scans, claims_wanted, ..Batch::default() };
        let batch = std::mem::replace(&mut self.batch, rest);
        let commit = self.next_commit();
        let mut changes = ChangeSet { commit, ..ChangeSet::default() };
        self.seal_rows(&batch, &mut changes);
        self.seal_queues(batch.queues, &mut changes);
        for key in batch.dedup {
            let Some(resident) = self.dedup.get_mut(&key) else { continue };
            resident.touched = false;
            match &resident.row {
                Some(_) if planted!(DedupRowLost) => {}
                Some(row) => changes.dedup_put.push(row.clone()),
                None => changes.dedup_removed.push(key.clone()),
            }
            self.dedup_unsettled.push_back((commit, key));
        }
        changes.queues_removed = batch.queues_removed;
        changes.chunks = batch.chunks;
        changes.chunks_removed = batch.chunks_removed;
        self.seal_uploads(batch.uploads, &mut changes);
        changes.segments_cleared = batch.logs_cleared;
        changes.runs_removed = batch.runs_removed.into_iter().collect();
        let run = |((cursor, first), last)| RunRow { cursor, first, last };
        changes.runs_put = batch.runs_put.into_iter().map(run).collect();
        changes.copies = batch.copies.into_iter().filter(|copy| self.rows.live(copy.to).is_some()).collect();
        for id in batch.triggers {
            match self.triggers.get(&id) {
                Some(row) => changes.triggers_put.push(row.clone()),
                None => changes.triggers_removed.push(id),
            }
        }
        self.seal_records(batch.records, &mut changes);
        let entries_touched = self.seal_job_entries(&mut changes) | self.jobs.index.seal_unwritten();
        changes.external_taken = batch.external_taken;
        changes.claims_removed = batch.claims_removed;
        changes.claims_released = self.release_claims();
        changes.secret = batch.secret_touched.then(|| self.secret.clone());
        self.rows.looked_up.clear();
        self.claims.end_batch();
        // Evict even without a commit: sweeps and stale settles load rows without changing any.
        self.evict_cached();
        self.evict_looked_up();
        if changes.row_count() == 0 && !batch.environment_touched && !entries_touched {
            self.tasks.memory.seal(self.sealed);
            self.tasks.memory.settle(self.rows.settled);
            return None;
        }
        changes.environment = self.environment.clone();
        self.sealed = commit;
        self.tasks.memory.seal(commit);
        #[cfg(feature = "planted-faults")]
        self.finish_moves();
        Some(changes)
    }

    fn seal_rows(&mut self, batch: &Batch, changes: &mut ChangeSet) {
        for (sequence, content, chunks) in &batch.messages {
            if self.rows.live(*sequence).is_some() {
                let content = Arc::clone(content);
                changes.messages.push(MessageRow { sequence: *sequence, content, chunks: *chunks });
            }
        }
        for &sequence in &batch.rows {
            let Some(resident) = self.rows.map.get_mut(&sequence) else { continue };
            resident.touched = false;
            match (&resident.row, resident.stored) {
                (Some(row), false) => {
                    changes.deliveries.push(DeliveryChange::Insert(row.clone()));
                    resident.stored = true;
                }
                (Some(row), true) => changes.deliveries.push(DeliveryChange::Update(row.clone())),
                (None, true) => {
                    changes.deliveries.push(DeliveryChange::Remove(sequence));
                    resident.stored = false;
                }
                // Created and removed within the batch, so it is never written.
                (None, false) => {}
            }
            self.rows.unsettled.push_back((changes.commit, sequence));
        }
    }

    fn seal_queues(&mut self, touched: Vec<QueueNumber>, changes: &mut ChangeSet) {
        let pace = self.mark_pace();
        changes.low_water.extend(self.sweeps.moved_marks(self.wide_mark_pace()));
        for number in touched {
            let Some(queue) = self.queues.get_mut(&number) else { continue };
            if let Some(seen) = queue.consumer_seen_at {
                queue.counters.consumer_seen_at = seen;
            }
            if std::mem::take(&mut queue.row_touched) {
                changes.queues_put.push(queue.row.clone());
            }
            if std::mem::take(&mut queue.counters_touched) {
                changes.counters.push(queue.counters);
                self.jobs.statistics.note_changed(number, self.environment.stamp);
                self.alerts.note_changed(number, self.environment.stamp);
            }
            self.alerts.note_touched(number, self.environment.stamp);
            changes.low_water.extend(queue.moved_marks(pace));
            if let Some(log) = queue.log_mut() {
                let (put, removed) = log.take_touched(number);
                changes.segments_put.extend(put);
                changes.segments_removed.extend(removed);
            }
        }
    }

    /// Returns the effects that the engine must perform once the batch is durable.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.batch.effects)
    }

    /// Returns the scans to run. Pass each resulting page to [`Core::absorb`].
    pub fn take_scans(&mut self) -> Vec<WantedScan> {
        std::mem::take(&mut self.batch.scans)
    }

    /// Returns the expired leases to claim. Pass the results to [`Core::absorb_rows`].
    pub fn take_claims(&mut self) -> Vec<LeaseKey> {
        let wanted = std::mem::take(&mut self.batch.claims_wanted);
        wanted.iter().for_each(|key| self.claims.begin_use(*key));
        wanted
    }

    /// Reports that the commits up to `settled` are durable and visible to every read in flight, so that the rows
    /// they changed can be evicted.
    pub fn durable(&mut self, settled: CommitSequence) {
        if settled <= self.rows.settled {
            return;
        }
        self.rows.settled = settled;
        self.tasks.memory.settle(settled);
        while let Some(&(commit, sequence)) = self.rows.unsettled.front() {
            if commit > settled {
                break;
            }
            self.rows.unsettled.pop_front();
            let Some(resident) = self.rows.map.get(&sequence) else { continue };
            if resident.touched || resident.changed_in > settled {
                continue;
            }
            let Some(row) = &resident.row else {
                self.rows.forget(sequence);
                continue;
            };
            if let Some(queue) = self.queues.get_mut(&row.queue) {
                if queue.holds(row) {
                    continue;
                }
                queue.forget_aside(row);
            }
            // A finished, deferred or parked job would otherwise stay for having been read, and a busy queue would fill
            // the cache.
            let is_dormant_job = row.job.is_some() && !(row.state == DeliveryState::Ready && row.listed);
            if self.rows.worth_caching(row, self.settings.cached_rows) {
                self.rows.cache(sequence);
            } else if !resident.cached || is_dormant_job {
                self.rows.forget(sequence);
            }
        }
        self.sweeps.settle(settled);
        self.settle_dedup(settled);
        self.settle_uploads(settled);
        self.evict_cached();
    }

    /// Evicts rows to keep the cache within its limit.
    fn evict_cached(&mut self) {
        self.evict_job_entries();
        let capacity = self.rows.fitting(self.settings.cached_rows);
        if self.rows.cached_len() > capacity {
            let queues = &self.queues;
            let held = |row: &DeliveryRow| queues.get(&row.queue).is_some_and(|queue| queue.holds(row));
            self.rows.evict(capacity, held);
        }
    }

    /// Evicts keys that were only looked up, oldest first. In an environment without commits, nothing else would.
    fn evict_looked_up(&mut self) {
        while self.dedup_unsettled.len() > LOOKED_UP_KEYS_MAX
            && let Some((_, key)) = self.dedup_unsettled.front()
            && self.dedup.get(key).is_none_or(super::ResidentDedup::is_clean)
        {
            self.dedup.remove(key);
            self.dedup_unsettled.pop_front();
        }
    }

    fn settle_dedup(&mut self, settled: CommitSequence) {
        while let Some((commit, key)) = self.dedup_unsettled.front() {
            if *commit > settled {
                break;
            }
            let stays =
                self.dedup.get(key).is_some_and(|resident| resident.touched || resident.changed_in > settled);
            if !stays {
                self.dedup.remove(key);
            }
            self.dedup_unsettled.pop_front();
        }
    }

    /// Writes or removes an idempotency record.
    pub(crate) fn touch_dedup(&mut self, key: crate::row::DedupKey, row: Option<crate::row::DedupRow>) {
        let changed_in = self.next_commit();
        if row.is_none() {
            self.sweeps.note_dedup_left(self.wide_mark_pace());
        } else {
            self.note_key(&key);
        }
        let resident = self.dedup.entry(key.clone()).or_insert_with(|| super::ResidentDedup {
            row: None,
            changed_in,
            touched: false,
        });
        resident.row = row;
        resident.changed_in = changed_in;
        if !resident.touched {
            resident.touched = true;
            self.batch.dedup.push(key);
        }
    }

    /// Caches an idempotency record that was read, or its absence, until the next commit is durable.
    pub(crate) fn admit_dedup(&mut self, key: crate::row::DedupKey, row: Option<crate::row::DedupRow>) {
        if self.dedup.contains_key(&key) {
            return;
        }
        let next = self.next_commit();
        self.dedup_unsettled.push_back((next, key.clone()));
        self.dedup
            .insert(key, super::ResidentDedup { row, changed_in: CommitSequence::default(), touched: false });
    }
}
