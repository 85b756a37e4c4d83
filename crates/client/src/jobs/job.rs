//! A stored job.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    JobCaller, JobGroup, JobTarget, JobWait, JobWorkflow, LogLine, MemberCounts, OnParentFailure, Policy,
};
use crate::diagnosis::Attempt;
use crate::wire;
use crate::words::words;

words! {
    /// The state of a job.
    JobState {
        /// Queued for its first attempt.
        Created "created",
        /// Queued for another attempt.
        Retry "retry",
        /// Fetched by a worker.
        Active "active",
        /// Finished successfully.
        Completed "completed",
        /// Cancelled; it can be resumed.
        Cancelled "cancelled",
        /// Out of retries.
        Failed "failed",
    }
}

words! {
    /// Where a job stands. Unlike its state, this divides the queued jobs by what they wait for.
    JobStatus {
        /// Due, and waiting for a worker.
        Ready "ready",
        /// Waiting for a time.
        Deferred "deferred",
        /// Waiting for a signal or a call.
        Waiting "waiting",
        /// Waiting for a parent.
        Blocked "blocked",
        /// Fetched by a worker.
        Active "active",
        /// Finished successfully.
        Completed "completed",
        /// Failed for good.
        Failed "failed",
        /// Cancelled.
        Cancelled "cancelled",
    }
}

words! {
    /// The reason for which a job was copied to its `on_failure` queue.
    FailureReason {
        /// It failed for good.
        Failed "failed",
        /// It was cancelled.
        Cancelled "cancelled",
        /// Its retention ended while it was queued.
        Expired "expired",
    }
}

impl JobState {
    /// Returns whether the state is completed, cancelled or failed.
    pub fn is_finished(&self) -> bool {
        matches!(self, Self::Completed | Self::Cancelled | Self::Failed)
    }
}

/// The [options](super::JobOptions) of a job or a queue, with defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobSettings {
    /// The number of retries after the first attempt.
    pub retry_limit: u32,
    /// The delay before a retry.
    #[serde(with = "wire::some_duration")]
    pub retry_delay: Duration,
    /// Whether the delay doubles with each retry.
    pub retry_backoff: bool,
    /// The longest delay with backoff.
    #[serde(default, with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub retry_delay_max: Option<Duration>,
    /// How long an attempt may take.
    #[serde(with = "wire::some_duration")]
    pub expire_in: Duration,
    /// How long a job may wait after its start time.
    #[serde(with = "wire::some_duration")]
    pub retention: Duration,
    /// How long a finished job is kept; 0 means forever.
    #[serde(with = "wire::some_duration")]
    pub delete_after: Duration,
    /// The same for a failed or cancelled job, if that differs.
    #[serde(default, with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delete_failed_after: Option<Duration>,
    /// The longest time between heartbeats.
    #[serde(default, with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Duration>,
    /// The job queue that receives a copy of a failed job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<String>,
    /// The factor by which the delay grows with each retry, in thousandths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_factor_permille: Option<u32>,
    /// The job queue that receives a copy of a job when it finishes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_complete: Option<String>,
    /// The job queue that receives a copy when the job fails for good, is cancelled or expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<String>,
    /// Replaces the `task` in that copy's payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure_task: Option<String>,
    /// Whether a missed heartbeat queues the job again without using an attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rerun_lost: bool,
    /// What each start uses of the queue's [`Limit`](super::Limit). `None` counts as 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cost: Option<u64>,
}

/// A step that has started, and is not stored yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunningStep {
    /// Its name.
    pub name: String,
    /// Which use of that name it is, from 1.
    pub occurrence: u32,
    /// When it started.
    #[serde(with = "wire::time")]
    pub start_time: SystemTime,
}

/// A job as returned by the server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Job {
    /// The job's UUID.
    pub id: String,
    /// The ID of its queue.
    pub queue: String,
    /// The current state.
    pub state: JobState,
    /// The current status. A server before 0.6.0 omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<JobStatus>,
    /// The task that its payload names, if that is declared, and otherwise its queue. A server before 0.6.0 omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The steps that its worker has been running for over a second.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running_steps: Vec<RunningStep>,
    /// When it first started, if it has been suspended since.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub first_start_time: Option<SystemTime>,
    /// The payload exactly as it was sent, or `null`.
    pub data: Box<RawValue>,
    /// Higher priorities are fetched first.
    pub priority: i32,
    /// The number of retries that have started.
    pub retry_count: u32,
    /// The concurrency key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<JobGroup>,
    /// The fencing token of the current attempt, while the job is active.
    #[serde(default, with = "wire::optional_number", skip_serializing_if = "Option::is_none")]
    pub lease_generation: Option<u64>,
    /// The `host:pid` of the worker that holds an active job, if it identified itself. A fetched job has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The ID under which the message API shows this job.
    pub message_id: String,
    /// The policy of its queue.
    pub policy: Policy,
    /// The options in effect.
    #[serde(flatten)]
    pub settings: JobSettings,
    /// The key to which the policy and throttling apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub singleton_key: Option<String>,
    /// The start of its throttle window.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub throttle_time: Option<SystemTime>,
    /// The key for which other jobs are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup_key: Option<String>,
    /// The end of its deduplication window.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub dedup_until: Option<SystemTime>,
    /// When the job was sent.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// When the job may start.
    #[serde(with = "wire::time")]
    pub start_at: SystemTime,
    /// When the job is deleted if it is still queued.
    #[serde(with = "wire::time")]
    pub keep_until: SystemTime,
    /// When the latest attempt started.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub start_time: Option<SystemTime>,
    /// When the latest heartbeat arrived.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub heartbeat_time: Option<SystemTime>,
    /// When the job was completed, was cancelled or failed.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub finish_time: Option<SystemTime>,
    /// Whether it waits for parents in a flow, or for its batch.
    pub blocked: bool,
    /// Whether other jobs of a flow wait for it.
    pub blocking: bool,
    /// The number of parents that it still waits for.
    pub pending_dependencies: u32,
    /// The ID of its flow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow_id: Option<String>,
    /// Its name in its flow.
    #[serde(rename = "ref", skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// The effect of a parent that does not complete, unless it blocks the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_parent_failure: Option<OnParentFailure>,
    /// The batch of which it is a member or the final job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_id: Option<String>,
    /// The members of that batch, if it is the final job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_counts: Option<MemberCounts>,
    /// The call that created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<JobCaller>,
    /// Its sender's trace context.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub trace_context: BTreeMap<String, String>,
    /// The number of its stored steps, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_count: Option<u32>,
    /// The workflow that stored its first step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow: Option<JobWorkflow>,
    /// The time of the first of its consecutive runs that did not repeat its stored steps.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub departure_time: Option<SystemTime>,
    /// Its last 10 retries from a step or with a new payload, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repairs: Vec<super::JobRepair>,
    /// Its workers' first 5 distinct warnings about its use of steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Its `retry_limit` before manual retries and steps raised it, if they have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub original_retry_limit: Option<u32>,
    /// The number of chunks in its stream, including discarded ones, if it has a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunk_count: Option<u32>,
    /// What it waits for while it is suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<JobWait>,
    /// The result or error of the latest attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<Box<RawValue>>,
    /// Why a completed job has no output, if its worker could not store it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// For a dead letter, the job that failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<JobSource>,
    /// For a dead letter or a redriven job, the ID of the first job in the chain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root_id: Option<String>,
    /// Its last 10 unsuccessful attempts, oldest first. Only [`Jobs::get`](super::Jobs::get) returns them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
    /// The progress that was last reported, in any attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<RawValue>>,
    /// Its latest log lines, oldest first. Only [`Jobs::get`](super::Jobs::get) and
    /// [`Jobs::wait`](super::Jobs::wait) return them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logs: Vec<LogLine>,
    /// The number of lines that were dropped from `logs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logs_dropped_count: Option<u64>,
}

impl Job {
    /// Returns a target for this job. If the job is active, the target is fenced to the current attempt. It
    /// [aborts](JobTarget::abort) the handler if the job names its [`worker`](Self::worker).
    pub fn target(&self) -> JobTarget {
        JobTarget {
            lease_generation: self.lease_generation,
            abort: self.worker.is_some(),
            ..JobTarget::new(&self.id)
        }
    }
}

/// The job of which a dead letter or a notification is a copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobSource {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: String,
    /// When it was sent.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// Its final state, in a notification. A dead letter has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<JobState>,
    /// Why it did not complete, in a copy for `on_failure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<FailureReason>,
    /// The number of retries it used.
    pub retry_count: u32,
    /// The error of its last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<Box<RawValue>>,
    /// Why it completed without an output, in a notification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
}
