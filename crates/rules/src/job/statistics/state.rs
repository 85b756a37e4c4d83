//! Statistics that accumulate between samples. A crash loses the histograms of the current interval.

use std::collections::{BTreeMap, BTreeSet};

use crate::id::QueueNumber;
use crate::job::Span;
use crate::job::limits::{SAMPLE_INTERVAL, SAMPLE_RETENTION_DEFAULT};
use crate::job::statistics::{Bins, Throughput};
use crate::queue::state::QueueState;
use crate::queue::{DeliveryRow, Role};
use crate::state::Core;
use crate::state::hash::NumberMap;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(crate) struct Statistics {
    /// Whether samples and evidence are recorded.
    pub(crate) enabled: bool,
    /// The stored retention of samples.
    pub(crate) retention: Option<Span>,
    /// When the queues in `changed` are sampled.
    pub(crate) due_at: Option<Timestamp>,
    /// The queues, logs and cursors whose counters have changed.
    pub(crate) changed: BTreeSet<QueueNumber>,
    /// The queues and groups that the current pass has yet to sample.
    pub(crate) sampling: BTreeSet<QueueNumber>,
    /// The wait and run times since each queue's last sample.
    pub(crate) latencies: NumberMap<QueueNumber, (Bins, Bins)>,
    /// Each queue's recent unsuccessful attempts, by the start of their interval. A restart forgets them.
    pub(crate) failed_attempts: NumberMap<QueueNumber, BTreeMap<Timestamp, u64>>,
    /// The totals when the environment was opened, from which the first sample of a plain queue or group counts.
    /// These can be older than statistics. A job queue cannot, so its first sample counts from its creation.
    pub(crate) opened_with: NumberMap<QueueNumber, Throughput>,
}

impl Statistics {
    pub(crate) fn retention(&self) -> Span {
        self.retention.unwrap_or(SAMPLE_RETENTION_DEFAULT)
    }

    pub(crate) fn note_changed(&mut self, queue: QueueNumber, now: Timestamp) {
        if self.enabled {
            self.changed.insert(queue);
            self.due_at.get_or_insert(now.plus(SAMPLE_INTERVAL));
        }
    }

    pub(crate) fn forget(&mut self, queue: QueueNumber) {
        self.latencies.remove(&queue);
        self.failed_attempts.remove(&queue);
        self.opened_with.remove(&queue);
    }
}

impl Core {
    /// Samples the queues and groups that change, once a minute, and records [evidence](crate::evidence). Call it
    /// after [`Core::load_records`].
    pub fn keep_statistics(&mut self) {
        self.jobs.statistics.enabled = self.keeps_records;
        let sampled = self.queues.values().filter(|queue| self.is_sampled(queue.number()));
        let sampled = sampled.filter(|queue| !self.jobs.is_job_queue(queue.number()));
        let totals = sampled.map(|queue| (queue.number(), self.throughput(queue)));
        self.jobs.statistics.opened_with = totals.collect();
        self.find_dead_letter_queues();
    }

    /// Returns the totals of a queue or group. A group counts the messages sent to its topic.
    pub(crate) fn throughput(&self, queue: &QueueState) -> Throughput {
        let counters = self.counters_of(queue);
        let topic = if let Role::Group { topic } = queue.row.role { self.queues.get(&topic) } else { None };
        let created = topic.map_or(counters.total_sent, |topic| self.counters_of(topic).total_sent);
        Throughput { created, completed: counters.total_acked, failed: counters.total_dead }
    }

    pub(crate) fn is_sampled(&self, queue: QueueNumber) -> bool {
        let role = self.queues.get(&queue).map(|queue| queue.row.role);
        self.jobs.statistics.enabled && matches!(role, Some(Role::Queue | Role::Group { .. }))
    }

    /// Records the last attempt of a message that has completed or run out of attempts.
    pub(crate) fn note_finished(&mut self, row: &DeliveryRow, ready_at: Timestamp, now: Timestamp) {
        if self.jobs.statistics.enabled && row.delivery_count > 0 {
            let reader = self.reader_of(row.queue);
            let (wait, run) = self.jobs.statistics.latencies.entry(reader).or_default();
            wait.record(row.leased_at.since(ready_at.max(row.sent_at)));
            run.record(now.since(row.leased_at));
        }
    }
}
