//! Checks the stored counters against the deliveries, and the samples against each other.

use millpond_rules::job::JobValue;
use millpond_rules::job::statistics::Throughput;
use millpond_rules::queue::DeliveryState::{Cancelled, Completed, Dead, Delayed, Leased, Ready};

use super::stored::Stored;
use crate::auditor::{Verdict, demand};

fn fields(counts: Throughput) -> [u64; 3] {
    [counts.created, counts.completed, counts.failed]
}

pub(super) fn check(stored: &Stored) -> Verdict {
    for (name, queue) in &stored.queues {
        let counters = stored.counters(queue.queue);
        let own = || stored.dump.deliveries.iter().filter(|row| row.queue == queue.queue);
        let found = [Ready, Delayed, Leased, Dead, Completed, Cancelled]
            .map(|state| own().filter(|row| row.state == state).count() as u64);
        let counted = [
            counters.ready,
            counters.delayed,
            counters.leased,
            counters.dead,
            counters.completed,
            counters.cancelled,
        ];
        demand!(found == counted, "{name} counts {counted:?}, but holds {found:?}");

        let prefix = format!("{:08x}/sample/", queue.queue.0);
        let entries = stored.entries.range(std::sync::Arc::from(&*prefix)..);
        let samples: Vec<_> = entries.take_while(|(key, _)| key.starts_with(&prefix)).collect();
        let mut sum = [0; 3];
        for (key, value) in samples.into_iter().rev() {
            let JobValue::Sample(sample) = value else { continue };
            // Samples that have outlived their retention are deleted, and take their deltas with them.
            if sample.interval.is_none() && stored.has_aged(queue.queue) {
                sum = fields(sample.totals);
                continue;
            }
            sum.iter_mut().zip(fields(sample.deltas)).for_each(|(sum, delta)| *sum += delta);
            demand!(sum == fields(sample.totals), "the deltas up to {key} add up to {sum:?}: {sample:?}");
            let totals = [counters.total_sent, counters.total_acked, counters.total_dead];
            demand!(sum.iter().zip(totals).all(|(sum, total)| *sum <= total), "{key} exceeds {counters:?}");
            let gauges = sample.gauges;
            let fits = gauges.ready + gauges.deferred <= gauges.queued
                && gauges.queued + gauges.active + gauges.failed <= gauges.total;
            demand!(fits, "the gauges of {key} do not add up: {gauges:?}");
        }
    }
    Ok(())
}

impl Stored {
    /// Returns whether a queue is old enough to have lost samples.
    fn has_aged(&self, queue: millpond_rules::id::QueueNumber) -> bool {
        let retention = millpond_rules::job::limits::SAMPLE_RETENTION_DEFAULT.duration();
        self.dump
            .queues
            .iter()
            .any(|row| row.number == queue && self.now().since(row.created_at) >= retention)
    }
}
