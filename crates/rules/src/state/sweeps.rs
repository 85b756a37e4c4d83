//! Sweeps scan an index once to remove expired messages and idempotency keys, the rows of purged and deleted queues,
//! and the leases of a restored copy.

use std::collections::VecDeque;

use super::reads::{PAGE_ROWS, ScanTicket, WantedScan};
use crate::change::{LowWater, Page, Scan, StoredOrder};
use crate::id::{CommitSequence, QueueNumber, Sequence};
use crate::queue::{DeliveryRow, DeliveryState, DueKey, ReadyKey};
use crate::row::DedupRow;
use crate::stamp::Stamp;
use crate::state::timed::TimedSweep;
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// A pending sweep of one queue.
#[derive(Debug)]
struct QueueSweep {
    queue: QueueNumber,
    kind: QueueSweepKind,
    /// The states left to scan, starting with the current one.
    states: Vec<DeliveryState>,
    after_ready: Option<ReadyKey>,
    after_due: Option<DueKey>,
    /// The commit that purged or deleted the rows. The sweep's reads must see it.
    not_before: CommitSequence,
    /// Whether its first page has been requested.
    begun: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum QueueSweepKind {
    /// The rows of a purged or deleted queue.
    Gone,
    /// The leases in a restored copy.
    Void,
}

#[derive(Debug)]
pub(crate) struct Sweeps {
    pub(crate) expiry: TimedSweep,
    dedup: TimedSweep,
    owed: VecDeque<QueueSweep>,
    owed_scanning: bool,
    /// Whether void leases remain that cannot end until claimed. Until the next opening, their generation
    /// identifies them.
    void_left: bool,
}

const ALL_STATES: [DeliveryState; 6] = [
    DeliveryState::Ready,
    DeliveryState::Delayed,
    DeliveryState::Leased,
    DeliveryState::Dead,
    DeliveryState::Completed,
    DeliveryState::Cancelled,
];

impl Sweeps {
    pub(crate) fn new() -> Self {
        Self {
            expiry: TimedSweep::new(StoredOrder::Expiry),
            dedup: TimedSweep::new(StoredOrder::DedupExpiry),
            owed: VecDeque::new(),
            owed_scanning: false,
            void_left: false,
        }
    }

    /// Loads the stored low-water mark of an index.
    pub(crate) fn begin_at(&mut self, order: StoredOrder, after: ReadyKey) {
        match order {
            StoredOrder::Expiry => self.expiry.begin_at(after.into()),
            StoredOrder::DedupExpiry => self.dedup.begin_at(after.into()),
            StoredOrder::Ready(_) | StoredOrder::Due(..) => {}
        }
    }

    /// Records that every read sees the commits up to `settled`.
    pub(crate) fn settle(&mut self, settled: CommitSequence) {
        self.expiry.settle(settled);
        self.dedup.settle(settled);
    }

    /// Returns the low-water marks that the store must write. A mark is raised after `pace` rows are removed.
    pub(crate) fn moved_marks(&mut self, pace: usize) -> impl Iterator<Item = LowWater> + use<> {
        [self.expiry.moved_mark(pace), self.dedup.moved_mark(pace)].into_iter().flatten()
    }

    /// Counts a removed message.
    pub(crate) fn note_message_left(&mut self, pace: usize) {
        self.expiry.note_left(pace);
    }

    /// Counts a removed idempotency record.
    pub(crate) fn note_dedup_left(&mut self, pace: usize) {
        self.dedup.note_left(pace);
    }

    fn begin(
        &mut self,
        queue: QueueNumber,
        kind: QueueSweepKind,
        states: &[DeliveryState],
        not_before: CommitSequence,
    ) {
        // Merge into a sweep that has not begun, so that a queue purged every second does not accumulate sweeps.
        let waiting =
            self.owed.iter_mut().find(|owed| owed.queue == queue && owed.kind == kind && !owed.begun);
        if let Some(owed) = waiting {
            owed.not_before = owed.not_before.max(not_before);
            let more = states.iter().filter(|state| !owed.states.contains(state)).copied();
            let more: Vec<_> = more.collect();
            owed.states.extend(more);
            return;
        }
        let states = states.to_vec();
        self.owed.push_back(QueueSweep {
            queue,
            kind,
            states,
            after_ready: None,
            after_due: None,
            not_before,
            begun: false,
        });
    }

    pub(crate) fn begin_gone(&mut self, queue: QueueNumber) {
        self.begin(queue, QueueSweepKind::Gone, &ALL_STATES, CommitSequence::default());
    }

    /// Schedules a sweep of the purged rows in these states.
    pub(crate) fn begin_purged(
        &mut self,
        queue: QueueNumber,
        states: &[DeliveryState],
        not_before: CommitSequence,
    ) {
        self.begin(queue, QueueSweepKind::Gone, states, not_before);
    }

    pub(crate) fn begin_deleted(&mut self, queue: QueueNumber, not_before: CommitSequence) {
        self.begin(queue, QueueSweepKind::Gone, &ALL_STATES, not_before);
    }

    pub(crate) fn begin_void(&mut self, queue: QueueNumber) {
        self.begin(queue, QueueSweepKind::Void, &[DeliveryState::Leased], CommitSequence::default());
        // Requests wait for it, so it goes before the sweeps of purges. None has begun while the environment opens.
        self.owed.rotate_right(1);
    }

    /// Returns whether a queue may have leases of a restored copy that have not yet been ended.
    pub(crate) fn is_voiding(&self, queue: QueueNumber) -> bool {
        self.owed.iter().any(|owed| owed.queue == queue && owed.kind == QueueSweepKind::Void)
    }

    /// Leaves expired messages and void leases to the next opening.
    pub(crate) fn keep_expired_and_void(&mut self) {
        self.expiry.pause_before(Timestamp::NEVER);
        self.owed.retain(|owed| owed.kind != QueueSweepKind::Void);
    }

    pub(crate) fn pending_sweeps(&self) -> usize {
        self.owed.len()
    }

    /// Returns when a sweep is next due. Per-queue sweeps are included only if `walks` is set.
    pub(crate) fn next_due(&self, settled: CommitSequence, walks: bool) -> Option<Timestamp> {
        let timed = [&self.expiry, &self.dedup]
            .into_iter()
            .filter(|sweep| !sweep.scanning && sweep.next_check < Timestamp::NEVER)
            .map(|sweep| sweep.next_check);
        let owed =
            self.owed.front().filter(|owed| walks && !self.owed_scanning && owed.not_before <= settled);
        timed.chain(owed.map(|_| Timestamp::ZERO)).min()
    }

    /// Records that a message written by `commit` expires at `at`.
    pub(crate) fn note_expiry(&mut self, at: Timestamp, commit: CommitSequence) {
        self.expiry.note(at, commit);
    }

    /// Records that an idempotency key written by `commit` expires at `at`.
    pub(crate) fn note_dedup_expiry(&mut self, at: Timestamp, commit: CommitSequence) {
        self.dedup.note(at, commit);
    }
}

impl Core {
    /// Requests the next page of each sweep that has work.
    pub(crate) fn start_sweeps(&mut self, now: Timestamp) {
        let limit = self.due_allowance();
        let settled = self.rows.settled;
        let sweeps = &mut self.sweeps;
        if !sweeps.expiry.scanning && sweeps.expiry.next_check <= now {
            let scan = Scan::Expiry { after: sweeps.expiry.begin(), limit };
            self.batch.scans.push(WantedScan { ticket: ScanTicket::Expiry, scan });
        }
        if !sweeps.dedup.scanning && sweeps.dedup.next_check <= now {
            let from = sweeps.dedup.begin().map_or(Timestamp::ZERO, |after| after.due_at);
            let scan = Scan::DedupExpiry { from, limit };
            self.batch.scans.push(WantedScan { ticket: ScanTicket::DedupExpiry, scan });
        }
        if let Some(after) = self.uploads.begin_scan() {
            let limit = PAGE_ROWS.min(self.settings.window_entries.max(1));
            let scan = Scan::Uploads { after, limit };
            self.batch.scans.push(WantedScan { ticket: ScanTicket::Uploads, scan });
        }
        if let Some(owed) = sweeps.owed.front_mut()
            && !self.defer_leases
            && !sweeps.owed_scanning
            && owed.not_before <= settled
            && let Some(&state) = owed.states.first()
        {
            let queue = owed.queue;
            owed.begun = true;
            let scan = match state {
                DeliveryState::Ready => Scan::Ready { queue, after: owed.after_ready, limit },
                _ => Scan::Due { queue, state, after: owed.after_due, limit },
            };
            sweeps.owed_scanning = true;
            self.batch.scans.push(WantedScan { ticket: ScanTicket::Owed, scan });
        }
    }

    pub(super) fn absorb_expired(&mut self, page: Page, now: Timestamp) {
        self.sweeps.expiry.end(&page, page.deliveries.iter().map(DeliveryRow::expiry_key), now);
        if page.end || page.deliveries.last().is_some_and(|last| last.expires_at > now) {
            self.jobs.swept_at = now;
        }
        let mut in_logs = Vec::new();
        for row in page.deliveries.into_iter().take_while(|row| row.expires_at <= now) {
            let sequence = row.sequence;
            let queue = row.queue;
            self.rows.admit(sequence, Some(row));
            let current = self.rows.live(sequence).filter(|row| row.expires_at <= now);
            in_logs.extend(current.and_then(|row| self.place_in_log(row)));
            self.expire_row(sequence, now);
            self.rows.cache(sequence);
            if self.batch.queues_to_serve.last() != Some(&queue) {
                self.batch.queues_to_serve.push(queue);
            }
        }
        self.note_expired_in_logs(in_logs);
    }

    /// Removes an expired message, unless it is leased.
    pub(crate) fn expire_row(&mut self, sequence: Sequence, now: Timestamp) {
        let Some(row) = self.rows.live(sequence) else { return };
        if row.state == DeliveryState::Leased || row.expires_at > now {
            return;
        }
        let number = row.queue;
        if self.jobs.is_job_queue(number) {
            // Deleting a job needs more rows. The sweep must not move past it meanwhile, or a crash would leave it.
            self.sweeps.expiry.pause_before(row.expires_at);
            self.jobs.expiring.push(sequence);
            return self.tasks.add(Task::Expire);
        }
        let gone = self.queues.get(&number).is_none_or(|queue| queue.is_gone(row));
        if !gone {
            self.note_expired(&row.clone());
        }
        self.erase_row(sequence, !gone);
        if !gone && let Some(queue) = self.queues.get_mut(&number) {
            queue.counters.total_expired += 1;
        }
    }

    pub(super) fn absorb_expired_dedup(&mut self, page: Page, now: Timestamp) {
        let key = |row: &DedupRow| DueKey { due_at: row.expires_at, sequence: Sequence::default() };
        self.sweeps.dedup.end(&page, page.dedup.iter().map(key), now);
        for row in page.dedup {
            if row.expires_at > now {
                return;
            }
            let renewed = self
                .dedup
                .get(&row.key)
                .is_some_and(|resident| resident.row.as_ref().is_none_or(|live| live.expires_at > now));
            if !renewed {
                let counted = u64::from(row.key.is_counted());
                self.environment.dedup_count = self.environment.dedup_count.saturating_sub(counted);
                self.touch_dedup(row.key, None);
            }
        }
    }

    pub(super) fn absorb_owed(&mut self, page: Page, stamp: &Stamp) {
        self.sweeps.owed_scanning = false;
        let Some(owed) = self.sweeps.owed.front_mut() else { return };
        let number = owed.queue;
        let kind = owed.kind;
        if page.end {
            owed.states.remove(0);
            owed.after_ready = None;
            owed.after_due = None;
        } else if let Some(last) = page.deliveries.last() {
            owed.after_ready = Some(last.ready_key());
            owed.after_due = Some(last.due_key());
        }
        let done = owed.states.is_empty();
        for row in page.deliveries {
            let sequence = row.sequence;
            self.rows.admit(sequence, Some(row));
            match kind {
                QueueSweepKind::Gone => self.remove_gone(number, sequence),
                QueueSweepKind::Void => self.sweeps.void_left |= !self.end_void_lease(sequence, stamp.now),
            }
            self.rows.cache(sequence);
        }
        if done {
            self.sweeps.owed.pop_front();
            self.finish_owed(number, kind);
        }
    }

    fn remove_gone(&mut self, number: QueueNumber, sequence: Sequence) {
        let Some(row) = self.rows.live(sequence) else { return };
        if row.queue != number {
            return;
        }
        if self.queues.get(&number).is_none_or(|queue| queue.is_gone(row)) {
            self.erase_row(sequence, false);
        }
    }

    fn finish_owed(&mut self, number: QueueNumber, kind: QueueSweepKind) {
        if self.sweeps.owed.iter().any(|owed| owed.queue == number && owed.kind == kind) {
            return;
        }
        match kind {
            QueueSweepKind::Gone => {
                let Some(queue) = self.queues.get_mut(&number) else { return };
                if queue.row.deleted {
                    self.queues.remove(&number);
                    self.forget_evidence(number);
                    self.batch.queues_removed.push(number);
                } else {
                    queue.row.sweep_owed = false;
                    self.touch_queue(number);
                }
            }
            QueueSweepKind::Void => {
                self.batch.queues_to_serve.push(number);
                let any_left = self.sweeps.owed.iter().any(|owed| owed.kind == QueueSweepKind::Void);
                // A rescheduled delivery is delayed, so no sweep ends it, but its holder could still settle it.
                let mut cursors =
                    self.queues.iter().filter(|(number, _)| self.reader_of(**number) != **number);
                if !any_left
                    && !self.sweeps.void_left
                    && cursors.all(|(_, cursor)| cursor.counters.delayed == 0)
                {
                    self.environment.leases_void_below = crate::id::LeaseGeneration::default();
                    self.batch.environment_touched = true;
                }
            }
        }
    }
}
