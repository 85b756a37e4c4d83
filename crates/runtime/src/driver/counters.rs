//! The engine's counters and metrics snapshots.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millpond_rules::id::QueueNumber;
use millpond_rules::queue::DeadReason;
use millpond_rules::{ChangeSet, DeliveryChange};

use crate::EngineError;
use crate::driver::Shared;
use crate::driver::slot::Failure;
use crate::histogram::{COUNT_BOUNDS, DURATION_BOUNDS, Histogram, HistogramReading};

/// Summary counters since the engine started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Commands completed.
    pub commands: u64,
    /// Commits made durable; each is one flush.
    pub commits: u64,
    /// Rows written or deleted.
    pub rows: u64,
    /// Environments currently open.
    pub environments_open: u64,
    /// Environments reopened after a failure.
    pub reopened: u64,
}

/// Metrics for monitoring. Values are cumulative since the engine started, unless described as current.
#[derive(Clone, Debug)]
pub struct EngineMetrics {
    /// Commands completed.
    pub commands: u64,
    /// Commands currently pending, including long polls.
    pub commands_waiting: u64,
    /// Commands rejected by the `mailbox_commands` limit.
    pub overloaded_by_commands: u64,
    /// Commands rejected by the `mailbox_bytes` limit.
    pub overloaded_by_bytes: u64,
    /// Commits made durable.
    pub commits: u64,
    /// Rows written or deleted.
    pub rows: u64,
    /// The time that commits spent queued for a writer thread, in nanoseconds.
    pub commit_wait: HistogramReading,
    /// The duration of commits, in nanoseconds.
    pub commit_duration: HistogramReading,
    /// The time that commits spent flushing, in nanoseconds, if the store reports it.
    pub commit_flush: HistogramReading,
    /// The number of commands per commit.
    pub commit_commands: HistogramReading,
    /// Each writer thread's even share of the currently queued jobs.
    pub writer_jobs: Vec<u64>,
    /// Environments currently open.
    pub environments_open: u64,
    /// Environments currently waiting to be reopened after a failure.
    pub environments_failed: u64,
    /// Environments reopened after a failure.
    pub reopened: u64,
    /// Failures by cause.
    pub failures: Failures,
    /// Leases revoked because their response never reached the client.
    pub grants_undone: u64,
    /// The responses that those leases belonged to.
    pub receipts_undone: u64,
    /// Counts of messages sent from SQL and rejected at intake, by reason.
    pub external_refused: ExternalRefused,
}

/// Counts of messages sent from SQL and rejected at intake, by reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExternalRefused {
    /// The idempotency key was a duplicate.
    pub deduplicated: u64,
    /// The queue had been deleted.
    pub queue_deleted: u64,
    /// The message violated the queue's limits at the time of intake.
    pub refused: u64,
}

impl ExternalRefused {
    /// Counts the rejections in a commit.
    pub(crate) fn of(changes: &ChangeSet) -> Self {
        let mut counts = Self::default();
        if changes.external_taken.is_empty() {
            return counts;
        }
        for change in &changes.deliveries {
            let DeliveryChange::Insert(row) = change else { continue };
            let reason = row.dead_letter.as_ref().filter(|_| row.queue == QueueNumber::NONE);
            match reason.map(|dead_letter| dead_letter.reason) {
                Some(DeadReason::Deduplicated) => counts.deduplicated += 1,
                Some(DeadReason::QueueDeleted) => counts.queue_deleted += 1,
                Some(DeadReason::Refused) => counts.refused += 1,
                Some(
                    DeadReason::AttemptsSpent
                    | DeadReason::LeasesLost
                    | DeadReason::Cancelled
                    | DeadReason::Damaged,
                )
                | None => {}
            }
        }
        counts
    }
}

/// Counts of environment failures, by cause.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Failures {
    /// Failed commits.
    pub commit: u64,
    /// Failed opens.
    pub open: u64,
    /// Panics while running an environment.
    pub panic: u64,
    /// Failed reads.
    pub read: u64,
}

#[derive(Debug)]
pub(crate) struct Counters {
    pub(crate) commands: AtomicU64,
    pub(crate) reopened: AtomicU64,
    commits: AtomicU64,
    rows: AtomicU64,
    commit_wait: Histogram,
    commit_duration: Histogram,
    commit_flush: Histogram,
    commit_commands: Histogram,
    overloaded_by_commands: AtomicU64,
    overloaded_by_bytes: AtomicU64,
    failed_commits: AtomicU64,
    failed_opens: AtomicU64,
    failed_reads: AtomicU64,
    panics: AtomicU64,
    grants_undone: AtomicU64,
    receipts_undone: AtomicU64,
    external_deduplicated: AtomicU64,
    external_queue_deleted: AtomicU64,
    external_refused: AtomicU64,
    external_skipped: AtomicU64,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            commands: AtomicU64::new(0),
            reopened: AtomicU64::new(0),
            commits: AtomicU64::new(0),
            rows: AtomicU64::new(0),
            commit_wait: Histogram::new(DURATION_BOUNDS),
            commit_duration: Histogram::new(DURATION_BOUNDS),
            commit_flush: Histogram::new(DURATION_BOUNDS),
            commit_commands: Histogram::new(COUNT_BOUNDS),
            overloaded_by_commands: AtomicU64::new(0),
            overloaded_by_bytes: AtomicU64::new(0),
            failed_commits: AtomicU64::new(0),
            failed_opens: AtomicU64::new(0),
            failed_reads: AtomicU64::new(0),
            panics: AtomicU64::new(0),
            grants_undone: AtomicU64::new(0),
            receipts_undone: AtomicU64::new(0),
            external_deduplicated: AtomicU64::new(0),
            external_queue_deleted: AtomicU64::new(0),
            external_refused: AtomicU64::new(0),
            external_skipped: AtomicU64::new(0),
        }
    }
}

/// The measurements of a durable commit.
pub(crate) struct Committed {
    /// The time spent queued for a writer thread.
    pub(crate) waited: Duration,
    /// The duration of the commit.
    pub(crate) took: Duration,
    /// The part of `took` spent flushing, if the store reports it.
    pub(crate) flush: Option<Duration>,
    pub(crate) rows: usize,
    pub(crate) commands: usize,
    pub(crate) external_refused: ExternalRefused,
}

impl Counters {
    pub(crate) fn committed(&self, commit: &Committed) {
        let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.rows.fetch_add(number(commit.rows), Ordering::Relaxed);
        self.commit_wait.record_duration(commit.waited);
        self.commit_duration.record_duration(commit.took);
        self.commit_commands.record(number(commit.commands));
        if let Some(flush) = commit.flush {
            self.commit_flush.record_duration(flush);
        }
        let refused = commit.external_refused;
        self.external_deduplicated.fetch_add(refused.deduplicated, Ordering::Relaxed);
        self.external_queue_deleted.fetch_add(refused.queue_deleted, Ordering::Relaxed);
        self.external_refused.fetch_add(refused.refused, Ordering::Relaxed);
    }

    /// Counts a command that was rejected at admission.
    pub(crate) fn refused(&self, error: &EngineError) {
        match error {
            EngineError::Overloaded { what: "bytes", .. } => &self.overloaded_by_bytes,
            EngineError::Overloaded { .. } => &self.overloaded_by_commands,
            _ => return,
        }
        .fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn failed(&self, failure: &Failure) {
        match failure {
            Failure::Commit(_) => &self.failed_commits,
            Failure::Panic => &self.panics,
            Failure::Read(_) => &self.failed_reads,
        }
        .fetch_add(1, Ordering::Relaxed);
    }

    /// Counts edits from SQL that were skipped.
    pub(crate) fn skipped(&self, edits: usize) {
        if edits > 0 {
            self.external_skipped.fetch_add(edits as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn not_opened(&self) {
        self.failed_opens.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the revoked leases of one response.
    pub(crate) fn undone(&self, grants: usize) {
        self.receipts_undone.fetch_add(1, Ordering::Relaxed);
        self.grants_undone.fetch_add(u64::try_from(grants).unwrap_or(0), Ordering::Relaxed);
    }
}

impl Shared {
    pub(crate) fn stats(&self) -> EngineStats {
        let open = self.slots().iter().filter(|slot| slot.is_open()).count();
        EngineStats {
            commands: self.counters.commands.load(Ordering::Relaxed),
            commits: self.counters.commits.load(Ordering::Relaxed),
            rows: self.counters.rows.load(Ordering::Relaxed),
            environments_open: u64::try_from(open).unwrap_or(u64::MAX),
            reopened: self.counters.reopened.load(Ordering::Acquire),
        }
    }

    pub(crate) fn external_skipped(&self) -> u64 {
        self.counters.external_skipped.load(Ordering::Relaxed)
    }

    pub(crate) fn metrics(&self) -> EngineMetrics {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let counters = &self.counters;
        let slots = self.slots();
        EngineMetrics {
            commands: load(&counters.commands),
            commands_waiting: slots.iter().map(|slot| number(slot.taken_commands())).sum(),
            overloaded_by_commands: load(&counters.overloaded_by_commands),
            overloaded_by_bytes: load(&counters.overloaded_by_bytes),
            commits: load(&counters.commits),
            rows: load(&counters.rows),
            commit_wait: counters.commit_wait.read(),
            commit_duration: counters.commit_duration.read(),
            commit_flush: counters.commit_flush.read(),
            commit_commands: counters.commit_commands.read(),
            writer_jobs: self.writers.backlogs(&slots),
            environments_open: number(slots.iter().filter(|slot| slot.is_open()).count()),
            environments_failed: number(slots.iter().filter(|slot| slot.has_failed()).count()),
            reopened: counters.reopened.load(Ordering::Acquire),
            failures: Failures {
                commit: load(&counters.failed_commits),
                open: load(&counters.failed_opens),
                panic: load(&counters.panics),
                read: load(&counters.failed_reads),
            },
            grants_undone: load(&counters.grants_undone),
            receipts_undone: load(&counters.receipts_undone),
            external_refused: ExternalRefused {
                deduplicated: load(&counters.external_deduplicated),
                queue_deleted: load(&counters.external_queue_deleted),
                refused: load(&counters.external_refused),
            },
        }
    }
}
