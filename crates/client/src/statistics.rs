//! The statistics history of a queue, job queue or consumer group.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::wire;
use crate::words::words;

words! {
    /// How the counts of the samples in a bucket are merged. Deltas and histograms are always added up.
    Aggregate {
        /// The highest count.
        Max "max",
        /// The lowest count.
        Min "min",
        /// The mean.
        Avg "avg",
    }
}

/// The range and resolution of a statistics request.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct StatisticsQuery {
    /// Only samples taken at or after this time.
    pub from: Option<SystemTime>,
    /// Only samples taken at or before this time.
    pub to: Option<SystemTime>,
    /// The maximum number of samples or buckets. Range: 1 to 100,000. Default: 1,000.
    pub limit: Option<u32>,
    /// Merges samples into buckets of this length. Default: no merging.
    pub bucket: Option<Duration>,
    /// Without `bucket`, chooses a length that gives at most this many buckets.
    pub max_points: Option<u32>,
    /// How a bucket's counts are merged. Default: [`Aggregate::Max`].
    pub aggregate: Option<Aggregate>,
    /// The percentiles of the wait and run times to compute, such as 50 and 99.9.
    pub percentiles: Vec<f64>,
}

/// The counts at one time, and the activity since the previous sample.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sample {
    /// When the sample was taken, or the start of its bucket.
    #[serde(with = "wire::time")]
    pub time: SystemTime,
    /// The number waiting for delivery, including deferred ones.
    pub queued_count: u64,
    /// The number waiting for their start time.
    pub deferred_count: u64,
    /// The number available for delivery.
    pub ready_count: u64,
    /// The number in flight.
    pub active_count: u64,
    /// The number of failed jobs or dead letters.
    pub failed_count: u64,
    /// The number in all states.
    pub total_count: u64,
    /// How long the oldest ready one had waited, in seconds. Groups do not track it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_oldest_seconds: Option<f64>,
    /// Whether the backlog exceeded the queue's warning size.
    pub backlog_warning: bool,
    /// The number created since the previous sample.
    pub created_delta: u64,
    /// The number completed since the previous sample.
    pub completed_delta: u64,
    /// The number that failed since the previous sample.
    pub failed_delta: u64,
    /// The seconds since the previous sample, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delta_seconds: Option<f64>,
    /// A histogram of wait times, in logarithmic bins.
    pub wait_bins: Vec<u64>,
    /// A histogram of run times, in logarithmic bins.
    pub run_bins: Vec<u64>,
    /// The requested percentiles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub percentiles: Vec<Percentile>,
}

/// A percentile estimated from a sample's histograms.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Percentile {
    /// The percentile, such as 99.9.
    pub p: f64,
    /// The wait time in seconds, unless the histogram is empty.
    pub wait_seconds: Option<f64>,
    /// The run time in seconds, unless the histogram is empty.
    pub run_seconds: Option<f64>,
}

#[derive(Deserialize)]
struct Samples {
    samples: Vec<Sample>,
}

/// Statistics. The server takes a sample in each minute in which the counts changed.
impl Client {
    /// Returns the samples of a queue or job queue, newest first.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn statistics(&self, queue: &str, query: &StatisticsQuery) -> Result<Vec<Sample>, Error> {
        self.statistics_at(&self.queue_path(queue), query).await
    }

    /// Returns the samples of a consumer group, newest first.
    ///
    /// # Errors
    /// `topic_not_found`, `group_not_found`.
    pub async fn group_statistics(
        &self,
        topic: &str,
        group: &str,
        query: &StatisticsQuery,
    ) -> Result<Vec<Sample>, Error> {
        self.statistics_at(&self.group_path(topic, group), query).await
    }

    async fn statistics_at(&self, path: &str, query: &StatisticsQuery) -> Result<Vec<Sample>, Error> {
        let percentiles: Vec<String> = query.percentiles.iter().map(f64::to_string).collect();
        let parameters = [
            ("from", query.from.map(wire::time::render)),
            ("to", query.to.map(wire::time::render)),
            ("limit", query.limit.map(|limit| limit.to_string())),
            ("bucket", query.bucket.map(wire::render_duration)),
            ("max_points", query.max_points.map(|points| points.to_string())),
            ("aggregate", query.aggregate.as_ref().map(Aggregate::to_string)),
            ("percentiles", (!percentiles.is_empty()).then(|| percentiles.join(","))),
        ];
        let mut call = Call::get(&format!("{path}/statistics"));
        for (name, value) in parameters {
            call = call.query_option(name, value.as_deref());
        }
        Ok(self.fetch::<Samples>(call).await?.samples)
    }
}
