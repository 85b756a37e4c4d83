//! Judges whether a queue's work is stuck or failing now, as opposed to having failed earlier.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;
use std::sync::Arc;
use std::time::Duration;

use super::health::FAILING_FROM;
use crate::apply::RuleResult;
use crate::evidence::{Attention, LossKind, Rates};
use crate::id::QueueNumber;
use crate::job::limits::SAMPLE_INTERVAL;
use crate::job::statistics::Sample;
use crate::job::transaction::Transaction;
use crate::job::{JobKey, JobValue, JobWhy, Policy};
use crate::queue::CountersRow;
use crate::queue::state::QueueState;
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// The period that rates cover, and for which a failure or a loss is urgent.
const WINDOW: Duration = Duration::from_mins(5);
/// The precision with which the times of failed attempts are kept.
const ATTEMPTS_INTERVAL: Duration = Duration::from_secs(10);
/// The share of finished work, in percent, whose failure is urgent.
const FAILING_PERCENT: u64 = 10;
/// The most queues whose samples, and whose keys, are read to judge them.
const SUSPECTS_MAX: usize = 200;
/// The most job queues that are checked for stuck and for redriven jobs.
const JOB_QUEUES_MAX: usize = 1_000;
/// The number of samples in a trend.
const TREND_SAMPLES: usize = 30;

/// What only stored data shows.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Further reasons why queues are urgent.
    pub(super) urgent: BTreeSet<(QueueNumber, Attention)>,
    pub(super) jobs: BTreeMap<QueueNumber, JobFindings>,
}

/// What decides whether a job queue needs attention, besides its counters.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct JobFindings {
    /// Whether a job waits for a parent that will not complete by itself.
    pub(super) is_stuck: bool,
    /// The failed jobs that a redrive has replaced.
    pub(super) redriven: u64,
    /// The jobs that wait for a signal or a call.
    pub(super) waiting: u64,
}

impl Core {
    /// Iterates over the reasons why a queue needs attention now, given those of the last day.
    pub(super) fn urgency(
        &self,
        queue: &QueueState,
        counters: &CountersRow,
        attention: &[Attention],
        findings: &Findings,
        stamp: &Stamp,
    ) -> impl Iterator<Item = Attention> {
        let number = queue.number();
        let has = |reason| attention.contains(&reason);
        let is_abandoned = counters.leased > 0
            && self.missing_worker(self.jobs.holders.in_queue(number), stamp.now).is_some();
        let mut losses = self.evidence.get(&number).into_iter().flat_map(|row| &row.losses);
        // A dead letter that was moved is not lost, and counts towards the failure rate.
        let is_losing = losses.any(|loss| {
            matches!(loss.kind, LossKind::Dropped | LossKind::Expired)
                && stamp.now.since(loss.last_at) < WINDOW
        });
        let is_failing = self.has_just_failed(number, stamp) || self.has_open_breaker(number, stamp.now);
        let reasons = [
            (Attention::Stalled, has(Attention::Stalled) || is_abandoned),
            (Attention::Failing, has(Attention::Failing) && is_failing),
            (Attention::Lost, is_losing),
            (Attention::Paused, has(Attention::Paused) && counters.ready > 0),
        ];
        let applies = move |(reason, is_known)| {
            (is_known || findings.urgent.contains(&(number, reason))).then_some(reason)
        };
        reasons.into_iter().filter_map(applies)
    }

    pub(super) fn count_failed_attempt(&mut self, queue: QueueNumber, at: Timestamp) {
        let counts = self.jobs.statistics.failed_attempts.entry(queue).or_default();
        counts.retain(|own, _| at.since(*own) < WINDOW + SAMPLE_INTERVAL);
        *counts.entry(at.floor(ATTEMPTS_INTERVAL)).or_default() += 1;
    }

    fn has_just_failed(&self, queue: QueueNumber, stamp: &Stamp) -> bool {
        let last = self.evidence.get(&queue).and_then(|row| row.last_failure.as_ref());
        last.is_some_and(|last| stamp.now.since(last.at) < WINDOW)
    }

    /// Returns what a queue has finished since its last sample before the window. `samples` are the newest first.
    pub(super) fn rates(&self, queue: &QueueState, samples: &[Arc<Sample>], stamp: &Stamp) -> Rates {
        let (since, completed, failed) =
            match (samples.iter().find(|own| stamp.now.since(own.at) >= WINDOW), samples.last()) {
                (Some(own), _) => (own.at, own.totals.completed, own.totals.failed),
                (None, Some(own)) if samples.len() == TREND_SAMPLES => {
                    (own.at, own.totals.completed, own.totals.failed)
                }
                (None, Some(first)) => (
                    queue.row.created_at,
                    first.totals.completed.saturating_sub(first.deltas.completed),
                    first.totals.failed.saturating_sub(first.deltas.failed),
                ),
                (None, None) => {
                    let opened =
                        self.jobs.statistics.opened_with.get(&queue.number()).copied().unwrap_or_default();
                    (queue.row.created_at, opened.completed, opened.failed)
                }
            };
        let totals = self.throughput(queue);
        let completed = totals.completed.saturating_sub(completed);
        let failed = totals.failed.saturating_sub(failed);
        // A change is sampled within one interval, so nothing has happened between an older sample and this.
        let period = stamp.now.since(since).clamp(SAMPLE_INTERVAL, WINDOW + SAMPLE_INTERVAL);
        let attempts = self.jobs.statistics.failed_attempts.get(&queue.number()).into_iter().flatten();
        let attempts =
            attempts.filter(|(at, _)| stamp.now.since(**at) < period.max(WINDOW)).map(|(_, count)| count);
        Rates { period, completed, failed, failed_attempts: failed.max(attempts.sum()) }
    }
}

impl Rates {
    /// Returns whether much work runs out of attempts, or most attempts fail.
    fn is_failing(self) -> bool {
        let Self { completed, failed, failed_attempts, .. } = self;
        failed >= FAILING_FROM && failed * 100 >= (completed + failed) * FAILING_PERCENT
            || failed_attempts >= FAILING_FROM && failed_attempts > completed
    }
}

impl Transaction<'_> {
    /// Returns the samples of a queue's trend, newest first.
    pub(super) fn recent_samples(&mut self, queue: QueueNumber) -> RuleResult<Vec<Arc<Sample>>> {
        let prefix = JobKey::new(queue, "sample", "");
        let samples = self.scan(Included(&prefix), &prefix.end(), TREND_SAMPLES)?;
        let sample = |(_, value)| if let JobValue::Sample(sample) = value { Some(sample) } else { None };
        Ok(samples.into_iter().filter_map(sample).collect())
    }

    /// Finds the queues with a high failure rate, a blocked key, or stuck or redriven jobs.
    pub(super) fn findings(&mut self) -> RuleResult<Findings> {
        let core = self.core;
        let stamp = self.stamp;
        let failed = core.readers().filter(|queue| core.has_just_failed(queue.number(), stamp));
        let failing = self.each(failed.take(SUSPECTS_MAX), |transaction, queue| {
            let is_failing =
                core.rates(queue, &transaction.recent_samples(queue.number())?, stamp).is_failing();
            Ok(is_failing.then(|| (queue.number(), Attention::Failing)))
        });
        let ordered = core.jobs.queues.values().filter(|row| row.policy == Policy::KeyStrictFifo);
        let suspects = ordered.filter_map(|row| core.queues.get(&row.queue));
        let suspects = suspects.filter(|queue| queue.counters.dead > 0 && queue.counters.ready > 0);
        let blocked = self.each(suspects.take(SUSPECTS_MAX), |transaction, queue| {
            let is_blocked =
                matches!(transaction.why_keys_wait(queue.number())?, Some(JobWhy::KeyBlocked(..)));
            Ok(is_blocked.then(|| (queue.number(), Attention::Stalled)))
        });
        let job_queues = core.jobs.queues.keys().filter_map(|number| core.queues.get(number));
        let suspects = job_queues.filter(|queue| queue.counters.dead + queue.counters.delayed > 0);
        let jobs = self.each(suspects.take(JOB_QUEUES_MAX), |transaction, queue| {
            let number = queue.number();
            let redriven = transaction.count_redriven(queue.number());
            let waiting = transaction.count_waiting(number);
            let is_stuck = queue.counters.delayed > 0 && transaction.first_stuck(number)?.is_some();
            Ok((number, JobFindings { is_stuck, redriven: redriven?, waiting: waiting? }))
        });
        let urgent = failing?.into_iter().chain(blocked?).flatten().collect();
        Ok(Findings { urgent, jobs: jobs?.into_iter().collect() })
    }
}
