//! Sums the recent samples of an overview's queues by minute. It reads nothing that their trends do not.

use std::sync::Arc;
use std::time::Duration;

use crate::job::statistics::{Sample, Throughput};
use crate::time::Timestamp;

const MINUTE: Duration = Duration::from_secs(60);
const MINUTES: i64 = 30;

/// Returns the start and the events of each recent minute, oldest first. The current one is omitted until it has a
/// sample, because it would look like a drop to zero.
pub(super) fn by_minute(queues: &[Vec<Arc<Sample>>], now: Timestamp) -> Vec<(Timestamp, Throughput)> {
    let current = now.floor(MINUTE);
    let skipped = i64::from(queues.iter().flatten().all(|sample| sample.at < current));
    let starts = (skipped..skipped + MINUTES).rev().map(|ago| current.as_millis() - ago * 60_000);
    let sum = |start: Timestamp| {
        let mut sum = Throughput::default();
        for sample in queues.iter().flatten().filter(|sample| sample.at.floor(MINUTE) == start) {
            sum.created += sample.deltas.created;
            sum.completed += sample.deltas.completed;
            sum.failed += sample.deltas.failed;
        }
        (start, sum)
    };
    starts.filter(|start| *start >= 0).map(Timestamp::from_millis).map(sum).collect()
}
