//! Writes and reads the history of statistics, for plain queues and groups as well as job queues.

use std::ops::Bound::Included;
use std::sync::Arc;
use std::time::Duration;

use crate::apply::{RuleResult, Stop};
use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::job::limits::{SAMPLE_INTERVAL, SAMPLE_RETENTION_MAX, SAMPLE_RETENTION_MIN};
use crate::job::request::check::{check_count, check_span};
use crate::job::statistics::{Gauges, Sample, Throughput};
use crate::job::transaction::Transaction;
use crate::job::{JobCounts, JobKey, JobOutcome, JobValue, Supervise};
use crate::queue::Role;
use crate::queue::state::QueueState;
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// After a longer gap, a sample has no interval, so that nothing computes a rate over the gap.
const INTERVAL_MAX: Duration = Duration::from_hours(2);
/// The most old samples that a new one deletes.
const PRUNED_MAX: usize = 64;
/// How long a supervise command waits for due work, which may never end on a busy server.
const SUPERVISE_WAIT_MAX: Duration = Duration::from_secs(10);

impl Core {
    pub(crate) fn supervise(
        &mut self,
        id: WaiterId,
        supervise: &Supervise,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        let retention = supervise.sample_retention;
        check_span("statistics_retention", retention, SAMPLE_RETENTION_MIN, SAMPLE_RETENTION_MAX)?;
        let queues: Vec<QueueNumber> = match &supervise.queue {
            Some(name) => vec![self.job_queue(name)?.queue],
            None => self.jobs.queues.keys().copied().collect(),
        };
        let since = self.tasks.calls.get(&id).map_or(stamp.now, |(_, at)| *at);
        if stamp.now.since(since) < SUPERVISE_WAIT_MAX && self.has_due_work(&queues, since) {
            return Err(Stop::Watch);
        }
        if supervise.sample {
            self.sample(&queues, stamp)?;
        }
        if retention.is_some() && retention != self.jobs.statistics.retention {
            self.jobs.statistics.retention = retention;
            self.batch.records.insert(RecordKey::SampleRetention);
        }
        Ok(JobOutcome::Done)
    }

    fn has_due_work(&mut self, queues: &[QueueNumber], since: Timestamp) -> bool {
        if self.is_server_paused() {
            return false;
        }
        let is_swept = self.jobs.swept_at >= since;
        if !is_swept && !self.sweeps.expiry.scanning {
            self.sweeps.expiry.next_check = Timestamp::ZERO;
        }
        !is_swept
            || self.tasks.has(Task::Expire)
            || self.tasks.has(Task::Sweep)
            || self.tasks.has(Task::Chores) && !self.space_exhausted
            || self.jobs.next_occurrence().is_some_and(|at| at <= since)
            || queues.iter().any(|queue| self.has_due_jobs(*queue, since))
    }

    /// Samples the queues that have changed, a bounded number per batch.
    pub(crate) fn sample_changed(&mut self, stamp: &Stamp) -> RuleResult<()> {
        if self.jobs.statistics.sampling.is_empty() {
            self.jobs.statistics.due_at = None;
            let changed = std::mem::take(&mut self.jobs.statistics.changed);
            self.jobs.statistics.sampling =
                changed.into_iter().flat_map(|part| self.sampled_with(part)).collect();
        }
        let share: Vec<_> = self.jobs.statistics.sampling.iter().copied().take(self.step_jobs()).collect();
        if let Err(unfinished @ (Stop::Memory(_) | Stop::Needs(_) | Stop::Watch | Stop::Yield)) =
            self.sample(&share, stamp)
        {
            return Err(unfinished);
        }
        share.iter().for_each(|queue| _ = self.jobs.statistics.sampling.remove(queue));
        if self.jobs.statistics.sampling.is_empty() { Ok(()) } else { Err(Stop::Yield) }
    }

    /// Returns the queues and groups whose counts include those of a part.
    pub(crate) fn sampled_with(&self, part: QueueNumber) -> Vec<QueueNumber> {
        let topic = match self.queues.get(&part).map(|queue| queue.row.role) {
            Some(Role::Topic) => part,
            Some(Role::Partition { topic }) => topic,
            _ => return vec![self.reader_of(part)],
        };
        let log = self.queues.get(&topic).and_then(QueueState::log);
        log.into_iter().flat_map(|log| log.family.groups.values().copied()).collect()
    }

    /// Waits until the head of each queue's ready index is cached, which gives the age of its oldest message.
    pub(crate) fn await_ready_heads(&mut self, queues: &[QueueNumber]) -> RuleResult<()> {
        let is_unread = |queue: &QueueState| queue.ready.len() == 0 && !queue.ready.is_complete();
        let unread: Vec<_> =
            queues.iter().filter(|queue| self.queues.get(queue).is_some_and(is_unread)).collect();
        unread.iter().for_each(|queue| self.refill_ready(**queue));
        if unread.is_empty() { Ok(()) } else { Err(Stop::Watch) }
    }

    fn sample(&mut self, queues: &[QueueNumber], stamp: &Stamp) -> RuleResult<()> {
        // The remaining space is for settlements, which free more. The next sample covers the gap.
        if self.space_low {
            return Ok(());
        }
        self.await_ready_heads(queues)?;
        let written = self.transact(stamp, |transaction| {
            transaction.each(queues, |transaction, queue| transaction.write_sample(*queue))
        })?;
        for (queue, _) in queues.iter().zip(written).filter(|(_, written)| *written) {
            self.jobs.statistics.latencies.remove(queue);
            self.jobs.statistics.tasks.remove(queue);
        }
        Ok(())
    }
}

impl Transaction<'_> {
    pub(crate) fn last_sample(&mut self, queue: QueueNumber) -> RuleResult<Option<Arc<Sample>>> {
        let prefix = JobKey::new(queue, "sample", "");
        Ok(self.first(Included(&prefix), &prefix.end(), 1)?.and_then(|(_, value)| sample_of(value)))
    }

    /// Returns the key of the newest sample that has outlived the retention at a time.
    fn first_outdated(&self, queue: QueueNumber, at: Timestamp) -> JobKey {
        let retention = self.core.jobs.statistics.retention().0.cast_signed();
        JobKey::sample(queue, Timestamp::from_millis(self.core.elapsed_to(at).as_millis() - retention))
    }

    /// Writes a sample, unless the queue is deleted or was sampled in this millisecond. Returns whether it did.
    fn write_sample(&mut self, number: QueueNumber) -> RuleResult<bool> {
        let core = self.core;
        let Some(queue) = core.queues.get(&number).filter(|queue| !queue.row.deleted) else {
            return Ok(false);
        };
        let blocked = if core.jobs.is_job_queue(number) {
            self.count(&JobKey::new(number, "blocked", ""))
        } else {
            Ok(0)
        };
        let last = self.last_sample(number);
        // With the exact time, the range would grow during each read, and the next attempt would miss again.
        let outdated = self.scan(
            Included(&self.first_outdated(number, self.now.floor(SAMPLE_INTERVAL))),
            &JobKey::new(number, "sample", "").end(),
            PRUNED_MAX,
        );
        let blocked = blocked?;
        let last = last?;
        let outdated = outdated?;
        if last.as_ref().is_some_and(|last| last.at >= self.now) {
            return Ok(false);
        }
        let counters = core.counters_of(queue);
        let statistics = &core.jobs.statistics;
        let counts = JobCounts::of(&counters, blocked);
        let totals = core.throughput(queue);
        let opened_with = statistics.opened_with.get(&number).copied();
        let before = last.as_ref().map(|last| last.totals).or(opened_with).unwrap_or_default();
        let (wait, run) = statistics.latencies.get(&number).cloned().unwrap_or_default();
        let sample = Sample {
            at: self.now,
            gauges: Gauges {
                queued: counts.queued(),
                deferred: counts.deferred,
                ready: counts.ready,
                active: counters.leased,
                failed: counters.dead,
                total: counters.messages(),
            },
            ready_oldest: core.ready_oldest(number, self.stamp).into(),
            backlog_warning: counts.queued() > core.warning_size(number),
            deltas: Throughput {
                created: totals.created.saturating_sub(before.created),
                completed: totals.completed.saturating_sub(before.completed),
                failed: totals.failed.saturating_sub(before.failed),
            },
            totals,
            interval: last
                .map(|last| self.now.since(last.at))
                .filter(|gap| *gap <= INTERVAL_MAX)
                .map(Into::into),
            wait,
            run,
            tasks: statistics.busiest_tasks(number),
        };
        outdated.into_iter().for_each(|(key, _)| self.put(key, None));
        self.put(JobKey::sample(number, self.now), Some(JobValue::Sample(Arc::new(sample))));
        Ok(true)
    }

    pub(crate) fn samples(
        &mut self,
        name: &str,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> RuleResult<JobOutcome> {
        let queue = self.core.existing(name)?;
        check_count("limit", limit)?;
        let until = self.first_outdated(queue, self.now).min(JobKey::sample(queue, from)).end();
        let found = self.scan(Included(&JobKey::sample(queue, to)), &until, limit)?;
        Ok(JobOutcome::Samples(found.into_iter().filter_map(|(_, value)| sample_of(value)).collect()))
    }
}

fn sample_of(value: JobValue) -> Option<Arc<Sample>> {
    if let JobValue::Sample(sample) = value { Some(sample) } else { None }
}
