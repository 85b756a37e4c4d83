//! The benchmark workload for backends: send, lease and delete messages, with N operations per commit.
//!
//! It writes only what the engine would write for a queue in steady state: the message, its delivery, the
//! counters and the environment's row. This is the baseline for measuring the engine's overhead.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_rules::id::{CommitSequence, LeaseGeneration, Sequence};
use millpond_rules::queue::{CountersRow, DataKind, DeliveryRow, DeliveryState, MessageContent, MessageRow};
use millpond_rules::time::Timestamp;
use millpond_rules::{ChangeSet, DeliveryChange};
use millpond_store::{Store, StoreError};

use crate::rows::{counters, delivery, environment, queue};

/// The parameters of the workload.
#[derive(Clone, Copy, Debug)]
pub struct Lifecycle {
    /// Operations per commit: a third each of sends, leases and deletions.
    pub operations_per_commit: usize,
    /// The number of messages between a message's send and its lease, and between its lease and its deletion.
    pub distance: u64,
    /// The payload size of each message.
    pub data_bytes: usize,
}

/// The results of a run.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    /// The number of messages that were sent, leased and deleted.
    pub messages: u64,
    /// The number of commits.
    pub commits: u64,
    /// The wall-clock time.
    pub elapsed: Duration,
    /// The duration of the slowest commit.
    pub slowest: Duration,
}

impl Measured {
    /// Returns the number of complete lifecycles per second.
    #[must_use]
    pub fn messages_per_second(&self) -> f64 {
        self.messages as f64 / self.elapsed.as_secs_f64()
    }
}

/// A running workload in one environment.
#[derive(Clone, Debug)]
pub struct Run {
    load: Lifecycle,
    first: u64,
    sent: u64,
    claimed: u64,
    removed: u64,
    commit: CommitSequence,
}

impl Run {
    /// Creates a run that starts after `last`, the store's last commit.
    #[must_use]
    pub fn new(load: Lifecycle, last: CommitSequence) -> Self {
        let first = last.0 * 10_000 + 1;
        Self { load, first, sent: first, claimed: first, removed: first, commit: last }
    }

    /// Continues the workload for at least `duration`.
    ///
    /// # Errors
    /// Any error from the store.
    pub fn go_on(&mut self, store: &mut dyn Store, duration: Duration) -> Result<Measured, StoreError> {
        let (start, mut slowest, mut commits) = (Instant::now(), Duration::ZERO, 0);
        let removed = self.removed;
        while start.elapsed() < duration {
            let changes = self.changes();
            let before = Instant::now();
            store.commit(&changes)?;
            slowest = slowest.max(before.elapsed());
            commits += 1;
        }
        Ok(Measured { messages: self.removed - removed, commits, elapsed: start.elapsed(), slowest })
    }

    /// Returns the changes of the next commit.
    pub fn changes(&mut self) -> ChangeSet {
        let count = u64::try_from(self.load.operations_per_commit / 3).unwrap_or(1).max(1);
        self.next(count)
    }

    fn next(&mut self, count: u64) -> ChangeSet {
        self.commit = self.commit.next();
        let counters =
            CountersRow { total_sent: self.sent, total_acked: self.removed, ..counters(1, self.commit.0) };
        let mut changes = ChangeSet {
            commit: self.commit,
            environment: environment(self.commit.0),
            counters: vec![counters],
            ..ChangeSet::default()
        };
        if self.sent == self.first {
            changes.queues_put.push(queue(1));
        }
        for _ in 0..count {
            let removable = self.claimed - self.removed > self.load.distance;
            if removable {
                changes.deliveries.push(DeliveryChange::Remove(Sequence(self.removed)));
                self.removed += 1;
            }
        }
        for _ in 0..count {
            if self.sent - self.claimed > self.load.distance {
                changes.deliveries.push(DeliveryChange::Update(claimed(self.claimed, self.commit)));
                self.claimed += 1;
            }
        }
        for _ in 0..count {
            changes.messages.push(self.message());
            changes.deliveries.push(DeliveryChange::Insert(sent(self.sent)));
            self.sent += 1;
        }
        changes
    }

    fn message(&self) -> MessageRow {
        let content = MessageContent {
            attributes: r#"{"type":"com.example.order","source":"/orders"}"#.into(),
            data_kind: DataKind::Json,
            data: vec![b'x'; self.load.data_bytes].into(),
        };
        MessageRow { sequence: Sequence(self.sent), content: Arc::new(content), chunks: 0 }
    }
}

const EPOCH_MILLIS: i64 = 1_790_000_000_000;

fn millis_after_epoch(count: u64) -> Timestamp {
    Timestamp::from_millis(EPOCH_MILLIS + i64::try_from(count).unwrap_or(0))
}

fn sent(sequence: u64) -> DeliveryRow {
    let now = millis_after_epoch(sequence / 100);
    DeliveryRow {
        sent_at: now,
        order_at: now,
        due_at: now,
        expires_at: now.plus(Duration::from_secs(14 * 86_400)),
        ..delivery(sequence)
    }
}

fn claimed(sequence: u64, commit: CommitSequence) -> DeliveryRow {
    let now = millis_after_epoch(commit.0);
    DeliveryRow {
        state: DeliveryState::Leased,
        due_at: now.plus(Duration::from_secs(30)),
        leased_at: now,
        lease_generation: LeaseGeneration(208_000_000 << 20),
        delivery_count: 1,
        ..sent(sequence)
    }
}
