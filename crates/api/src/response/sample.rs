//! Samples of a queue's statistics.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::value::Time;

/// A queue's or consumer group's statistics at one time.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Sample {
    /// When it was taken, or the time of its bucket.
    pub time: Time,
    /// The number that were queued.
    pub queued_count: u64,
    /// The number that were deferred.
    pub deferred_count: u64,
    /// The number that were ready.
    pub ready_count: u64,
    /// The number that were active.
    pub active_count: u64,
    /// The number that had failed.
    pub failed_count: u64,
    /// The number that were stored.
    pub total_count: u64,
    /// The longest wait among the ready jobs at the head of the queue. Absent for a consumer group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_oldest_seconds: Option<f64>,
    /// Whether `queued_count` exceeded the warning size.
    pub backlog_warning: bool,
    /// The number created since the previous sample.
    pub created_delta: u64,
    /// The number completed since the previous sample.
    pub completed_delta: u64,
    /// The number that ran out of attempts since the previous sample.
    pub failed_delta: u64,
    /// The time that the deltas cover. Absent after a gap of over two hours.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delta_seconds: Option<f64>,
    /// Wait times, as 48 counts: below 10 ms, then each bin √2 times as wide as the last.
    pub wait_bins: Vec<u64>,
    /// Run times, in the same bins.
    pub run_bins: Vec<u64>,
    /// The percentiles that the request names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percentiles: Option<Vec<Percentile>>,
}

/// A percentile of the wait and run times in a sample.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Percentile {
    /// The percent, from 1 to 100.
    pub p: f64,
    /// The wait time, or null if the sample has none.
    pub wait_seconds: Option<f64>,
    /// The run time, or null if the sample has none.
    pub run_seconds: Option<f64>,
}

/// The history of a queue's or consumer group's statistics.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SampleList {
    /// The samples, newest first.
    pub samples: Vec<Sample>,
}
