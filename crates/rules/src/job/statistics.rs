//! Samples of queue statistics, their latency histograms, and downsampling.

pub(crate) mod sample;
pub(crate) mod state;

use std::collections::BTreeMap;
use std::f64::consts::{LN_2, SQRT_2};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Span;
use crate::time::Timestamp;

/// The number of bins in a histogram.
pub const BINS: usize = 48;
/// The upper edge of the first bin, in seconds.
const FIRST_EDGE: f64 = 0.01;

/// A histogram of durations. Bin 0 is below 10 ms, each later bin is √2 times as wide as the one before, and the
/// last has no upper edge. Trailing empty bins are not stored.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Bins(Vec<u64>);

impl Bins {
    /// Counts one duration.
    pub fn record(&mut self, duration: Duration) {
        // The formula is pg-boss's, so values on an edge round into the same bin.
        let position = (duration.as_secs_f64().max(0.001).ln() - FIRST_EDGE.ln()) / (LN_2 / 2.0);
        self.add_to(((position.floor() + 1.0) as usize).min(BINS - 1), 1);
    }

    fn add_to(&mut self, bin: usize, count: u64) {
        self.0.resize(self.0.len().max(bin + 1), 0);
        if let Some(own) = self.0.get_mut(bin) {
            *own += count;
        }
    }

    fn add(&mut self, other: &Self) {
        other.0.iter().enumerate().for_each(|(bin, count)| self.add_to(bin, *count));
    }

    fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns all 48 counts.
    #[must_use]
    pub fn counts(&self) -> Vec<u64> {
        self.0.iter().copied().chain(std::iter::repeat(0)).take(BINS).collect()
    }

    /// Returns a percentile (1 to 100) in seconds, interpolated geometrically, or `None` if the histogram is empty.
    #[must_use]
    pub fn percentile(&self, percent: f64) -> Option<f64> {
        let target = percent / 100.0 * self.total() as f64;
        let mut seen = 0.0;
        for (bin, count) in self.0.iter().enumerate().filter(|(_, count)| **count > 0) {
            let count = *count as f64;
            if seen + count >= target {
                let within = if bin == BINS - 1 { 0.0 } else { (target - seen) / count };
                let steps = if bin == 0 { 0.0 } else { (bin - 1) as f64 + within };
                return Some(FIRST_EDGE * SQRT_2.powf(steps));
            }
            seen += count;
        }
        None
    }
}

/// Counts of messages at one time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gauges {
    /// Deferred, blocked or ready.
    pub queued: u64,
    /// Waiting only for their start time.
    pub deferred: u64,
    /// Due.
    pub ready: u64,
    /// Leased.
    pub active: u64,
    /// Out of attempts and still stored.
    pub failed: u64,
    /// Stored in any state.
    pub total: u64,
}

/// Counts of events.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Throughput {
    /// Messages sent.
    pub created: u64,
    /// Messages completed.
    pub completed: u64,
    /// Messages that ran out of attempts.
    pub failed: u64,
}

/// A queue's statistics at one time, and for the interval since its previous sample.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sample {
    /// When it was taken, or the start of its bucket.
    pub at: Timestamp,
    /// The counts at that time.
    pub gauges: Gauges,
    /// How long the oldest ready message had waited.
    pub ready_oldest: Span,
    /// Whether more messages were queued than the queue's warning size, which is 10,000 by default.
    pub backlog_warning: bool,
    /// The events in the interval.
    pub deltas: Throughput,
    /// The events since the queue was created. The next sample subtracts them, so a crash loses no counts.
    pub totals: Throughput,
    /// The length of the interval. `None` for the first sample, and after a gap of more than two hours.
    pub interval: Option<Span>,
    /// How long the runs that ended in the interval had waited. Outside tasks, an attempt that is retried does not count.
    pub wait: Bins,
    /// How long they ran.
    pub run: Bins,
    /// The same for the 50 tasks with the most runs, in a queue whose payloads name their tasks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tasks: BTreeMap<Box<str>, TaskSample>,
}

/// The runs of one task that ended in an interval.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TaskSample {
    /// The number that completed their job.
    pub completed: u64,
    /// The number that failed it for good.
    pub failed: u64,
    /// How long they had waited.
    pub wait: Bins,
    /// How long they ran.
    pub run: Bins,
}

impl Sample {
    /// Returns it with the outcomes and times of one task of this queue. Its other counts stay the queue's.
    #[must_use]
    pub fn of_task(&self, queue: &str, task: &str) -> Self {
        if self.tasks.is_empty() && task == queue {
            return self.clone();
        }
        let TaskSample { completed, failed, wait, run } = self.tasks.get(task).cloned().unwrap_or_default();
        Self {
            deltas: Throughput { completed, failed, ..self.deltas },
            wait,
            run,
            tasks: BTreeMap::new(),
            ..*self
        }
    }

    /// Returns the approximate size of its tasks in memory.
    pub(in crate::job) fn tasks_bytes(&self) -> usize {
        let bins = |task: &TaskSample| (task.wait.0.len() + task.run.0.len()) * size_of::<u64>();
        self.tasks.iter().map(|(name, task)| size_of::<TaskSample>() + name.len() + bins(task)).sum()
    }
}

/// How the gauges in a bucket are combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Aggregate {
    /// The rounded mean.
    Average,
    /// The highest value.
    Max,
    /// The lowest value.
    Min,
}

/// Merges samples into buckets that are aligned to the Unix epoch, newest first. Deltas, intervals and histograms
/// are summed, and `ready_oldest` is the largest.
#[must_use]
pub fn downsample(samples: &[Arc<Sample>], width: Span, aggregate: Aggregate) -> Vec<Sample> {
    let mut buckets: BTreeMap<Timestamp, Vec<&Sample>> = BTreeMap::new();
    for sample in samples {
        buckets.entry(sample.at.floor(width.duration())).or_default().push(sample);
    }
    buckets.into_iter().rev().map(|(at, samples)| merge(at, &samples, aggregate)).collect()
}

fn merge(at: Timestamp, samples: &[&Sample], aggregate: Aggregate) -> Sample {
    let gauge = |field: fn(&Gauges) -> u64| {
        let values = samples.iter().map(|sample| field(&sample.gauges));
        let count = samples.len() as u64;
        match aggregate {
            Aggregate::Average => (values.sum::<u64>() + count / 2) / count,
            Aggregate::Max => values.max().unwrap_or_default(),
            Aggregate::Min => values.min().unwrap_or_default(),
        }
    };
    let gauges = Gauges {
        queued: gauge(|sample| sample.queued),
        deferred: gauge(|sample| sample.deferred),
        ready: gauge(|sample| sample.ready),
        active: gauge(|sample| sample.active),
        failed: gauge(|sample| sample.failed),
        total: gauge(|sample| sample.total),
    };
    let totals = samples.first().map(|newest| newest.totals).unwrap_or_default();
    let mut merged = Sample { at, gauges, totals, ..Sample::default() };
    for sample in samples {
        merged.ready_oldest = merged.ready_oldest.max(sample.ready_oldest);
        merged.backlog_warning |= sample.backlog_warning;
        merged.deltas.created += sample.deltas.created;
        merged.deltas.completed += sample.deltas.completed;
        merged.deltas.failed += sample.deltas.failed;
        if let Some(interval) = sample.interval {
            merged.interval.get_or_insert_default().0 += interval.0;
        }
        merged.wait.add(&sample.wait);
        merged.run.add(&sample.run);
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_on_an_edge_round_as_in_pg_boss() {
        let edges = [(0, 0), (9, 0), (10, 1), (20, 2), (40, 4), (640, 13), (5_120, 18), (83_886_080, 47)];
        for (millis, bin) in edges {
            let mut bins = Bins::default();
            bins.record(Duration::from_millis(millis));
            assert_eq!(bins.counts().iter().position(|count| *count == 1), Some(bin), "{millis} ms");
        }
    }

    #[test]
    fn percentiles_interpolate_within_a_bin() {
        let mut bins = Bins::default();
        assert_eq!(bins.percentile(50.0), None);
        [(0, 10), (5, 10), (10, 5), (47, 1)].into_iter().for_each(|(bin, count)| bins.add_to(bin, count));
        for (percent, seconds) in
            [(38.4, 0.01), (50.0, 0.044_382_779), (90.0, 0.286_408_023), (100.0, 83_886.08)]
        {
            let found = bins.percentile(percent).expect("not empty");
            assert!((found / seconds - 1.0).abs() < 1e-7, "p{percent} is {found}");
        }
    }

    #[test]
    fn a_bucket_sums_deltas_and_aggregates_gauges() {
        let sample = |at, ready| {
            let mut sample =
                Sample { at: Timestamp::from_millis(at), ready_oldest: Span(ready), ..Sample::default() };
            sample.gauges.ready = ready;
            sample.deltas.created = 2;
            sample.interval = Some(Span(10));
            sample.run.record(Duration::ZERO);
            Arc::new(sample)
        };
        let samples = [sample(2_000, 9), sample(1_999, 4), sample(1_000, 1)];
        for (aggregate, ready) in [(Aggregate::Max, 4), (Aggregate::Min, 1), (Aggregate::Average, 3)] {
            let buckets = downsample(&samples, Span(1_000), aggregate);
            let [newest, older] = &buckets[..] else { panic!("{buckets:?}") };
            assert_eq!(
                (newest.at.as_millis(), older.at.as_millis(), older.gauges.ready),
                (2_000, 1_000, ready)
            );
            assert_eq!(
                (older.deltas.created, older.interval, older.ready_oldest),
                (4, Some(Span(20)), Span(4))
            );
            assert_eq!(older.run.counts()[0], 2);
        }
    }
}
