//! Lock-free histograms of durations and counts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of buckets for durations, in nanoseconds: half a millisecond to 25 seconds.
pub const DURATION_BOUNDS: &[u64] = &[
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
    25_000_000_000,
];

/// Upper bounds of buckets for counts: 1 to 1,024, doubling.
pub const COUNT_BOUNDS: &[u64] = &[1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024];

/// A fixed-bucket histogram. Recording a value takes two atomic additions.
#[derive(Debug)]
pub struct Histogram {
    bounds: &'static [u64],
    /// One bucket per bound, plus an overflow bucket.
    buckets: Box<[AtomicU64]>,
    sum: AtomicU64,
}

/// A snapshot of a [`Histogram`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistogramReading {
    /// Upper bounds of the buckets, inclusive, ascending.
    pub bounds: &'static [u64],
    /// The non-cumulative count of each bucket, followed by the overflow count.
    pub buckets: Vec<u64>,
    /// The sum of all values. It is read after the buckets, so it may include values that they do not.
    pub sum: u64,
}

impl Histogram {
    /// Creates a histogram with the given ascending upper bounds.
    #[must_use]
    pub fn new(bounds: &'static [u64]) -> Self {
        let buckets = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self { bounds, buckets, sum: AtomicU64::new(0) }
    }

    /// Records a value.
    pub fn record(&self, value: u64) {
        let index = self.bounds.partition_point(|bound| *bound < value);
        if let Some(bucket) = self.buckets.get(index) {
            bucket.fetch_add(1, Ordering::Relaxed);
            self.sum.fetch_add(value, Ordering::Relaxed);
        }
    }

    /// Records a duration in nanoseconds.
    pub fn record_duration(&self, duration: Duration) {
        self.record(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Returns a snapshot.
    #[must_use]
    pub fn read(&self) -> HistogramReading {
        let buckets = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect();
        HistogramReading { bounds: self.bounds, buckets, sum: self.sum.load(Ordering::Relaxed) }
    }
}

impl HistogramReading {
    /// Returns the number of recorded values.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_equals_a_bound_is_within_it() {
        let histogram = Histogram::new(&[10, 20]);
        for value in [0, 10, 11, 20, 21, 1_000] {
            histogram.record(value);
        }
        let reading = histogram.read();
        assert_eq!((reading.buckets.as_slice(), reading.sum, reading.count()), (&[2, 2, 2][..], 1_062, 6));
    }

    #[test]
    fn bounds_ascend() {
        for bounds in [DURATION_BOUNDS, COUNT_BOUNDS] {
            assert!(bounds.is_sorted_by(|low, high| low < high));
        }
    }

    #[test]
    fn durations_are_nanoseconds() {
        let histogram = Histogram::new(DURATION_BOUNDS);
        histogram.record_duration(Duration::from_millis(3));
        histogram.record_duration(Duration::from_secs(60));
        let reading = histogram.read();
        let within: Vec<_> = (0..reading.buckets.len()).filter(|&at| reading.buckets[at] == 1).collect();
        assert_eq!((within, reading.sum), (vec![3, 15], 60_003_000_000));
    }
}
