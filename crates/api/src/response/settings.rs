//! The options of a job: those in effect, and those that a schedule sends.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::value::{Json, Span, Time, present};

/// The options in effect for a job, or their defaults on a queue.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobSettings {
    /// The number of retries after the first attempt.
    pub retry_limit: u32,
    /// The delay before a retry.
    pub retry_delay: Span,
    /// Whether the delay doubles with each retry, unless `retry_factor_permille` is set.
    pub retry_backoff: bool,
    /// The longest delay with backoff.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_delay_max: Option<Span>,
    /// How long an attempt may take.
    pub expire_in: Span,
    /// How long a job may wait after its start time.
    pub retention: Span,
    /// How long a finished job is kept; `0s` keeps it.
    pub delete_after: Span,
    /// The same for a failed or cancelled job, if that differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete_failed_after: Option<Span>,
    /// The longest time between heartbeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Span>,
    /// The job queue that receives a copy of a failed job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// The factor by which the delay grows with each retry, in thousandths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_factor_permille: Option<u32>,
    /// The job queue that receives a copy when the job ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_complete: Option<String>,
    /// The job queue that receives a copy when the job fails for good, is cancelled or expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<String>,
    /// Replaces the `task` in that copy's payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure_task: Option<String>,
    /// `true` if a missed heartbeat reruns the job without using an attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rerun_lost: Option<bool>,
    /// What each start uses of its queue's `limit`. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cost: Option<u64>,
}

/// A job's concurrency key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobGroup {
    /// The group, such as a tenant.
    pub id: String,
    /// Selects a limit in a fetch's `group_limit.tiers`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<String>,
}

/// A schedule's job, in the form in which it was sent. `Some(None)` is a null that clears an option of the queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "its schema is that of the request, which documents each field")]
pub struct JobTemplate {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<Time>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub data: Option<Json>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub singleton_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub throttle: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub debounce: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup_window: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<JobGroup>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_limit: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_delay: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_backoff: Option<bool>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub retry_delay_max: Option<Option<Span>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_in: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Span>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete_after: Option<Span>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub delete_failed_after: Option<Option<Span>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Option<Span>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<Option<String>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub retry_factor_permille: Option<Option<u32>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub on_complete: Option<Option<String>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Option<String>>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub on_failure_task: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rerun_lost: Option<bool>,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub cost: Option<Option<u64>>,
}
