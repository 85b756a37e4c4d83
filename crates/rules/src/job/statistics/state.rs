//! Statistics that accumulate between samples. A crash loses the histograms of the current interval.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::id::QueueNumber;
use crate::job::Span;
use crate::job::limits::{SAMPLE_INTERVAL, SAMPLE_RETENTION_DEFAULT};
use crate::job::statistics::{Bins, TaskSample, Throughput};
use crate::queue::state::QueueState;
use crate::queue::{DeliveryRow, DeliveryState, Role};
use crate::state::Core;
use crate::state::hash::NumberMap;
use crate::time::Timestamp;

/// The most tasks in one sample.
const SAMPLED_TASKS_MAX: usize = 50;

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
    /// The same by task, in the queues whose payloads name their tasks.
    pub(crate) tasks: NumberMap<QueueNumber, BTreeMap<Box<str>, TaskSample>>,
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

    pub(super) fn busiest_tasks(&self, queue: QueueNumber) -> BTreeMap<Box<str>, TaskSample> {
        let mut tasks: Vec<_> = self.tasks.get(&queue).into_iter().flatten().collect();
        tasks.sort_by_key(|(_, task)| Reverse(task.run.total()));
        tasks.into_iter().take(SAMPLED_TASKS_MAX).map(|(name, task)| (name.clone(), task.clone())).collect()
    }

    pub(crate) fn forget(&mut self, queue: QueueNumber) {
        self.latencies.remove(&queue);
        self.tasks.remove(&queue);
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

    /// Records the end of a job's run, also for its task. `row` has the job's new state, unless it is queued again.
    pub(in crate::job) fn note_run(&mut self, row: &DeliveryRow, ready_at: Timestamp, now: Timestamp) {
        self.note_finished(row, ready_at, now);
        let queue = self.jobs.queues.get(&row.queue).filter(|queue| queue.has_named_tasks());
        let Some(queue) = queue.filter(|_| self.jobs.statistics.enabled) else { return };
        let named = row.job.as_ref().and_then(|job| job.task.as_deref()).filter(|name| queue.declares(name));
        let name = named.map_or_else(|| self.name_of(row.queue), Box::from);
        let task = self.jobs.statistics.tasks.entry(row.queue).or_default().entry(name).or_default();
        task.completed += u64::from(row.state == DeliveryState::Completed);
        task.failed += u64::from(row.state == DeliveryState::Dead);
        if row.delivery_count > 0 {
            task.wait.record(row.leased_at.since(ready_at.max(row.sent_at)));
            task.run.record(now.since(row.leased_at));
        }
    }
}
