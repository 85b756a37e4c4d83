//! The in-memory state of the apps, and the points at which deliveries update their batches and usage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::app::limits::BATCHES_KEPT;
use crate::app::version::AppKey;
use crate::app::{AppRow, BatchOutcome, BatchRow, Consumer, VersionRow};
use crate::id::{QueueNumber, Sequence};
use crate::planted;
use crate::queue::{DeliveryRow, DeliveryState};
use crate::record::RecordKey;
use crate::state::Core;
use crate::state::hash::NumberMap;

/// A batch's queue and number.
pub(crate) type BatchKey = (QueueNumber, u64);

/// The outcome of a batch's message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fate {
    Acked,
    Dead,
    Retried,
}

#[derive(Debug, Default)]
pub(crate) struct App {
    pub(crate) row: AppRow,
    pub(crate) versions: BTreeMap<u64, Arc<VersionRow>>,
    /// The queues that the current versions name.
    pub(crate) declared: BTreeSet<Box<str>>,
    /// The current version that consumes each queue.
    pub(crate) consumed_by: BTreeMap<Box<str>, Arc<VersionRow>>,
    pub(crate) batches: BTreeMap<BatchKey, BatchRow>,
    /// The open batch that holds each lease.
    pub(crate) holders: NumberMap<Sequence, BatchKey>,
}

impl App {
    pub(super) fn current(&self, app: AppKey<'_>) -> Option<&Arc<VersionRow>> {
        self.versions.get(match app {
            AppKey::Primary => &self.row.current,
            AppKey::Shared(name) => self.row.shared.get(name)?,
        })
    }

    /// Iterates over the current versions, the primary app's first.
    pub(crate) fn all_current(&self) -> impl Iterator<Item = &Arc<VersionRow>> {
        let numbers = std::iter::once(&self.row.current).chain(self.row.shared.values());
        numbers.filter_map(|number| self.versions.get(number))
    }

    /// Returns the current version of the app that has `version`, or else of the primary app, or else 0.
    pub(super) fn current_for(&self, version: u64) -> u64 {
        let app = self.versions.get(&version).map_or(AppKey::Primary, |row| row.app());
        self.current(app).map_or(0, |row| row.number)
    }

    /// Iterates over an app's versions, newest first.
    pub(super) fn versions_of(&self, app: AppKey<'_>) -> impl Iterator<Item = &Arc<VersionRow>> {
        self.versions.values().rev().filter(move |row| row.app() == app)
    }

    pub(crate) fn consumer(&self, queue: &str) -> Option<&Consumer> {
        self.consumed_by.get(queue)?.declaration.consumer(queue)
    }

    /// Returns the consumer of a queue, if a host that runs `version` may receive its batches.
    pub(crate) fn consumer_in(&self, queue: &str, version: u64) -> Option<&Consumer> {
        self.consumed_by.get(queue).filter(|row| row.number == version)?.declaration.consumer(queue)
    }

    pub(crate) fn index_declarations(&mut self) {
        self.declared = self.all_current().flat_map(|row| row.declaration.queues()).map(Into::into).collect();
        let consumed = self.all_current().flat_map(|row| {
            row.declaration.consumers.iter().map(|consumer| (consumer.queue.clone(), Arc::clone(row)))
        });
        self.consumed_by = consumed.collect();
    }

    /// Iterates over a queue's batches, newest first.
    pub(crate) fn batches_of(&self, queue: QueueNumber) -> impl Iterator<Item = &BatchRow> {
        self.batches.range((queue, 0)..=(queue, u64::MAX)).rev().map(|(_, row)| row)
    }

    pub(crate) fn open_batches(&self, queue: QueueNumber) -> impl Iterator<Item = &BatchRow> {
        self.batches_of(queue).filter(|row| row.ended_at.is_none())
    }

    pub(crate) fn admit_batch(&mut self, row: BatchRow) {
        let key = (row.queue, row.number);
        self.holders.extend(row.held().map(|sequence| (sequence, key)));
        self.batches.insert(key, row);
    }
}

impl Core {
    /// Returns a batch for changing.
    pub(crate) fn batch_mut(&mut self, key: BatchKey) -> Option<&mut BatchRow> {
        self.batch.records.insert(RecordKey::Batch(key.0, key.1));
        self.app.batches.get_mut(&key)
    }

    /// Stores a new batch under its queue's next number, and deletes the oldest that have ended.
    pub(crate) fn add_batch(&mut self, mut row: BatchRow) -> BatchKey {
        let queue = row.queue;
        row.number = self.app.batches_of(queue).next().map_or(1, |last| last.number + 1);
        let key = (queue, row.number);
        let ended = self.app.batches_of(queue).filter(|old| old.ended_at.is_some());
        let outdated = ended.skip(BATCHES_KEPT - 1).map(|old| old.number).collect();
        self.delete_batches(queue, outdated);
        self.batch.records.insert(RecordKey::Batch(key.0, key.1));
        self.app.admit_batch(row);
        key
    }

    fn delete_batches(&mut self, queue: QueueNumber, numbers: Vec<u64>) {
        for number in numbers {
            for sequence in self.app.batches.remove(&(queue, number)).into_iter().flat_map(|row| row.messages)
            {
                self.app.holders.remove(&sequence);
            }
            self.batch.records.insert(RecordKey::Batch(queue, number));
        }
    }

    pub(crate) fn forget_batches_of(&mut self, queue: QueueNumber) {
        let numbers = self.app.batches_of(queue).map(|row| row.number).collect();
        self.delete_batches(queue, numbers);
        self.recheck_fetches(queue);
    }

    /// Counts a message whose lease ends in its batch, if it has one. The last one closes the batch.
    pub(crate) fn release_from_batch(&mut self, sequence: Sequence, fate: Fate) {
        let Some(key) = self.app.holders.remove(&sequence) else { return };
        let now = self.environment.stamp;
        let Some(row) = self.batch_mut(key) else { return };
        match fate {
            Fate::Acked => row.acked += 1,
            Fate::Dead => row.dead += 1,
            Fate::Retried => row.retried += 1,
        }
        row.released.push(sequence);
        if row.released.len() < row.messages.len() {
            return;
        }
        row.ended_at = Some(now);
        row.messages = Vec::new();
        row.released = Vec::new();
        if row.outcome.is_none() && row.acked == row.delivered {
            row.outcome = Some(BatchOutcome::Ok);
        } else if row.outcome.is_none() {
            row.outcome = Some(BatchOutcome::Lost);
            row.reason = Some("the lease ended before the host reported a result".into());
        }
    }

    /// Records that the batch of a lease never reached its host.
    pub(crate) fn note_batch_undone(&mut self, sequence: Sequence) {
        if let Some(row) = self.app.holders.get(&sequence).copied().and_then(|key| self.batch_mut(key)) {
            row.outcome = Some(BatchOutcome::Skipped);
            row.reason = Some("the host disconnected before it received the batch".into());
        }
    }

    /// Updates batches and usage for a delivery that was `old` and has been written or removed.
    pub(crate) fn note_app_change(&mut self, old: Option<&DeliveryRow>, sequence: Sequence) {
        if self.app.declared.is_empty() && self.app.holders.is_empty() {
            return;
        }
        let new = self.rows.live(sequence).map(|row| (row.queue, row.state));
        let stays = new.zip(old).is_some_and(|((queue, _), old)| queue == old.queue);
        let was_leased = old.is_some_and(|old| old.state == DeliveryState::Leased);
        let is_leased = matches!(new, Some((_, DeliveryState::Leased)));
        if was_leased && !is_leased {
            let waits = matches!(new, Some((_, DeliveryState::Ready | DeliveryState::Delayed)));
            self.release_from_batch(sequence, if stays && waits { Fate::Retried } else { Fate::Dead });
        }
        let is_operation = !stays || is_leased && !was_leased;
        if is_operation && new.is_some_and(|(queue, _)| self.is_declared(queue)) {
            let now = self.environment.stamp;
            let row = &mut self.app.row;
            row.operations = row.operations_at(now) + 1;
            row.day = now.day();
            if !planted!(OperationsNotStored) {
                self.batch.records.insert(RecordKey::App);
            }
        }
    }

    pub(crate) fn is_declared(&self, queue: QueueNumber) -> bool {
        !self.app.declared.is_empty()
            && self.queues.get(&queue).is_some_and(|queue| self.app.declared.contains(&queue.row.name))
    }
}
