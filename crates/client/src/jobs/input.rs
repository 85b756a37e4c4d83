//! The description of a job to send.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::wire;

/// Retry, expiry and retention options. A queue's options are the defaults of its jobs.
///
/// `None` keeps the default or the current value. `Some(None)` clears an option.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JobOptions {
    /// The number of retries after the first attempt. Default: 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_limit: Option<u32>,
    /// The delay before a retry. Default: 0, or 1 s with backoff.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub retry_delay: Option<Duration>,
    /// Whether the delay doubles with each retry, with jitter. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_backoff: Option<bool>,
    /// The longest delay with backoff. Default: no limit.
    #[serde(with = "wire::clearable_duration", skip_serializing_if = "Option::is_none")]
    pub retry_delay_max: Option<Option<Duration>>,
    /// How long an attempt may take. Range: 1 s to 14 days. Default: 15 minutes.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub expire_in: Option<Duration>,
    /// How long a job may wait after its start time. Range: 1 s to 100 years. Default: 14 days.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub retention: Option<Duration>,
    /// How long a finished job is kept; 0 keeps it forever. Default: 7 days.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delete_after: Option<Duration>,
    /// Replaces `delete_after` for a failed or cancelled job. Default: none.
    #[serde(with = "wire::clearable_duration", skip_serializing_if = "Option::is_none")]
    pub delete_failed_after: Option<Option<Duration>>,
    /// The longest time between heartbeats. Range: 1 s to 14 days. Default: no heartbeats are required.
    #[serde(with = "wire::clearable_duration", skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Option<Duration>>,
    /// The job queue that receives a copy of a failed job. Default: none.
    #[serde(deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<Option<String>>,
    /// Replaces `retry_backoff`: multiplies the delay by this many thousandths with each retry, with jitter.
    /// Range: 1,000 to 1,000,000. Default: none.
    #[serde(deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub retry_factor_permille: Option<Option<u32>>,
    /// The job queue that receives a copy of a job when it finishes. Default: none.
    #[serde(deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub on_complete: Option<Option<String>>,
    /// The job queue that receives a copy when the job fails for good, is cancelled or expires. Default: none.
    #[serde(deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Option<String>>,
    /// Replaces the `task` in that copy's payload. Default: none.
    #[serde(deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub on_failure_task: Option<Option<String>>,
    /// Whether a missed heartbeat queues the job again without using an attempt. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rerun_lost: Option<bool>,
    /// What each start uses of the queue's [`Limit`](super::Limit). Range: 0 to its `max`. Default: none, which counts as 1.
    #[serde(deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub cost: Option<Option<u64>>,
}

/// A job's concurrency key. Each fetch states how many jobs of one group may be active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobGroup {
    /// The group, such as a tenant: 1 to 255 bytes.
    pub id: String,
    /// Selects one of the fetch's [`tiers`](super::GroupLimit::tiers), and a fair queue's weight.
    /// Default: the fetch's default limit, and a weight of 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tier: Option<String>,
    /// Unknown fields, which are passed on for the server to accept or reject.
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

impl JobGroup {
    /// Creates a group without a tier.
    pub fn new(id: impl Into<String>) -> Self {
        Self { id: id.into(), tier: None, others: BTreeMap::new() }
    }
}

/// A job to send. The default has no payload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NewJob {
    /// A UUID that is unique in the queue. Default: a new UUIDv7 for each send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The payload: any JSON of up to 4 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// Higher priorities are fetched first. Default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// When the job may start. Excludes `delay`. Default: now.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub start_at: Option<SystemTime>,
    /// How long from now the job may start.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
    /// The key to which the queue's policy and `throttle` apply: 1 to 1,024 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub singleton_key: Option<String>,
    /// Allows one job per key in each window of this length, in whole seconds.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub throttle: Option<Duration>,
    /// Whether to defer the job to the next throttle window if the current one is taken.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub debounce: bool,
    /// Starts the job after this delay. Until it starts, another such send with its `singleton_key` replaces it and
    /// restarts the delay. Excludes `start_at`, `delay`, `throttle` and `dedup_key`.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub debounce_delay: Option<Duration>,
    /// The longest that `debounce_delay` postpones a job, from its first send. Default: no limit.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub debounce_delay_max: Option<Duration>,
    /// Refuses other jobs with this key until this job finishes, under any policy: 1 to 1,024 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup_key: Option<String>,
    /// Holds `dedup_key` for this long from the send instead, unless the job is cancelled.
    /// Range: 1 s to 100 years.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub dedup_window: Option<Duration>,
    /// The concurrency key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<JobGroup>,
    /// The sender's trace context, such as a W3C `traceparent`: at most 16 entries and 8 KiB.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub trace_context: BTreeMap<String, String>,
    /// Overrides of the queue's options.
    #[serde(flatten)]
    pub options: JobOptions,
    /// Unknown fields, which are passed on for the server to accept or reject.
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

impl NewJob {
    /// Creates a job with `data` as its payload.
    ///
    /// # Errors
    /// Fails if `data` cannot be serialized as JSON.
    pub fn json<T: Serialize + ?Sized>(data: &T) -> Result<Self, serde_json::Error> {
        Ok(Self { data: Some(to_raw_value(data)?), ..Self::default() })
    }

    /// Returns a copy that has an ID, so that a retry cannot store it twice.
    pub(super) fn identified(&self) -> Self {
        let mut job = self.clone();
        job.id.get_or_insert_with(super::new_job_id);
        job
    }
}
