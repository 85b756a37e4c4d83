//! Jobs, their attempts, and lists of them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::batch::MemberCounts;
use super::call::JobCaller;
use super::settings::{JobGroup, JobSettings};
use super::step::{JobWait, JobWorkflow};
use super::value::{Generation, Json, Span, Time, present};
use crate::words::{AttemptOutcome, FailureReason, JobState, JobStatus, OnParentFailure, Policy};

/// A job.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Job {
    /// Its ID, which is unique in its queue.
    pub id: Uuid,
    /// Its queue.
    pub queue: String,
    /// Its state.
    pub state: JobState,
    /// Its status. A server before 0.6.0 omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<JobStatus>,
    /// The task that its payload names, if that is declared, and otherwise its queue. A server before 0.6.0 omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The payload. A plain message's text is a string, and its bytes are base64.
    pub data: Json,
    /// Higher priorities are fetched first.
    pub priority: i32,
    /// The number of attempts after the first.
    pub retry_count: u32,
    /// Its concurrency key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<JobGroup>,
    /// Its sender's trace context.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_context: Option<BTreeMap<String, String>>,
    /// The number of its stored steps, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_count: Option<u32>,
    /// The steps that its worker has been running for over a second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running_steps: Option<Vec<RunningStep>>,
    /// When it first started, if it has been suspended since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_start_time: Option<Time>,
    /// `true` if a repair has changed its steps. A worker then lists them even without a `step_count`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repaired: Option<bool>,
    /// The workflow that stored its first step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow: Option<JobWorkflow>,
    /// The time of the first of its consecutive runs that did not repeat its stored steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub departure_time: Option<Time>,
    /// Its last 10 retries from a step or with a new payload, oldest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repairs: Option<Vec<super::JobRepair>>,
    /// Its workers' first 5 distinct warnings about its use of steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warnings: Option<Vec<String>>,
    /// The number of chunks in its stream, including discarded ones, if it has a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunk_count: Option<u32>,
    /// Whether its parsed input is stored with its steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_input: Option<bool>,
    /// What the idempotency keys of its steps derive from, unless that is its ID. A job that is not active
    /// and has no steps may omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_scope: Option<String>,
    /// The fence of an active job's lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_generation: Option<Generation>,
    /// `true` in a fetch if this run continues an attempt, as after a suspension.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resumed: Option<bool>,
    /// The batch of which it is a member or the final job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_id: Option<Uuid>,
    /// The members of that batch, if it is the final job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_counts: Option<MemberCounts>,
    /// The call that created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<JobCaller>,
    /// Its options.
    #[serde(flatten)]
    pub settings: JobSettings,
    /// Its `retry_limit` before manual retries and steps raised it, if they have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub original_retry_limit: Option<u32>,
    /// Its ID as a message.
    pub message_id: String,
    /// The policy of its queue.
    pub policy: Policy,
    /// The key to which the policy and a throttle apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub singleton_key: Option<String>,
    /// The start of the throttle window that it takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub throttle_time: Option<Time>,
    /// The key with which no other job can be sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup_key: Option<String>,
    /// The end of its `dedup_window`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup_until: Option<Time>,
    /// What it waits for while it is suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<JobWait>,
    /// The last progress that any attempt reported.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub progress: Option<Json>,
    /// When it was created.
    pub create_time: Time,
    /// When it may start.
    pub start_at: Time,
    /// When it is deleted if it is still queued, unless it waits for a parent that can still complete.
    pub keep_until: Time,
    /// When its last attempt started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// The worker that holds an active job, if it identified itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// When its last heartbeat arrived, or else `start_time`. Absent while it is queued.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_time: Option<Time>,
    /// When it completed, failed or was cancelled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finish_time: Option<Time>,
    /// Whether it waits for a parent.
    pub blocked: bool,
    /// Whether children wait for it.
    pub blocking: bool,
    /// The number of parents that it waits for.
    pub pending_dependencies: u32,
    /// Its flow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow_id: Option<Uuid>,
    /// Its name in its flow.
    #[serde(rename = "ref", skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Absent if it is `block`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_parent_failure: Option<OnParentFailure>,
    /// The result, or the last error.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub output: Option<Json>,
    /// Why its result could not be stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// `true` if its result is an explicit null. It then has no `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub null_output: Option<bool>,
    /// The job that ended, for a dead letter or a notification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<JobSource>,
    /// The first job in its chain of dead letters and redrives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root_id: Option<Uuid>,
    /// The job that a redrive of its dead letter created. It then cannot be retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redriven_as: Option<JobName>,
    /// The newest log lines, oldest first. Lists and fetches omit them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logs: Option<Vec<LogLine>>,
    /// The log lines that were not kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logs_dropped_count: Option<u64>,
    /// The last 10 unsuccessful attempts, oldest first. Lists and fetches omit them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<Vec<Attempt>>,
    /// The first line of its last error, in the results of a search.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The fields of a job that a worker needs to run it.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct FetchedJob {
    /// Its ID, which is unique in its queue.
    pub id: Uuid,
    /// Its queue.
    pub queue: String,
    /// Its state.
    pub state: JobState,
    /// The payload. A plain message's text is a string, and its bytes are base64.
    pub data: Json,
    /// Higher priorities are fetched first.
    pub priority: i32,
    /// The number of attempts after the first.
    pub retry_count: u32,
    /// Its concurrency key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<JobGroup>,
    /// Its sender's trace context.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_context: Option<BTreeMap<String, String>>,
    /// The number of its stored steps, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_count: Option<u32>,
    /// `true` if a repair has changed its steps. A worker then lists them even without a `step_count`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repaired: Option<bool>,
    /// Whether its parsed input is stored with its steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_input: Option<bool>,
    /// What the idempotency keys of its steps derive from, unless that is its ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_scope: Option<String>,
    /// The fence of an active job's lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_generation: Option<Generation>,
    /// `true` in a fetch if this run continues an attempt, as after a suspension.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resumed: Option<bool>,
    /// The batch of which it is a member or the final job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_id: Option<Uuid>,
    /// The members of that batch, if it is the final job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_counts: Option<MemberCounts>,
    /// The call that created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<JobCaller>,
    /// The workflow that stored its first step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workflow: Option<JobWorkflow>,
    /// How long an attempt may take.
    pub expire_in: Span,
    /// The longest time between heartbeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Span>,
    /// The job that did not complete, in a copy for `on_failure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<Box<JobSource>>,
}

/// A leased job. It has all its fields only if the fetch has `include_metadata`.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(clippy::large_enum_variant, reason = "the larger variant is the usual one")]
pub enum Fetched {
    /// Without `include_metadata`.
    Brief(FetchedJob),
    /// With `include_metadata`.
    Full(Box<Job>),
}

/// The result of a fetch.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct JobsFetched {
    /// The leased jobs.
    pub jobs: Vec<Fetched>,
    /// The jobs that were completed, if the fetch has `complete`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_ids: Option<Vec<Uuid>>,
    /// With `include_limit_delay`, the least time until a rate limit admits a ready job. Absent if none waits for one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_delay: Option<Span>,
}

/// The queue and ID of a job.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobName {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: Uuid,
}

/// The job of which a dead letter or a notification is a copy.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobSource {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: Uuid,
    /// When it was created.
    pub create_time: Time,
    /// The number of its attempts after the first.
    pub retry_count: u32,
    /// The state in which it ended, for a notification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<JobState>,
    /// Why it did not complete, in a copy for `on_failure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<FailureReason>,
    /// Its result, or its last error.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub output: Option<Json>,
    /// Why its result could not be stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// `true` if its result is an explicit null. It then has no `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub null_output: Option<bool>,
    /// `true` in a copy for `on_failure` whose steps have the parsed input of that job as `source_input`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_input: Option<bool>,
}

/// A line of a job's log.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LogLine {
    /// When it arrived.
    pub time: Time,
    /// The attempt that wrote it.
    pub attempt: u32,
    /// The line, truncated at 4 KiB.
    pub text: String,
}

/// An unsuccessful attempt of a job or a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Attempt {
    /// The delivery count, which starts again after a move or replay.
    pub number: u32,
    /// A queue's id, or `topics/{topic}/groups/{group}`.
    pub queue: String,
    /// How it ended.
    pub outcome: AttemptOutcome,
    /// When it started.
    pub start_time: Time,
    /// When it ended.
    pub end_time: Time,
    /// The error that the worker reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The worker, if it identified itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// The name of the step that failed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
}

/// A page of jobs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "JobList")]
pub struct JobList<J = Job> {
    /// The jobs that match.
    pub jobs: Vec<J>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
    /// The jobs that were compared with the filters.
    pub examined_count: usize,
    /// The counts, if the search has `include_counts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counts: Option<JobCounts>,
}

/// The number of jobs in each state, in all the searched queues.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobCounts {
    /// The jobs that are created or in retry.
    pub queued: u64,
    /// The queued jobs whose start time has come and that wait for no parent.
    pub ready: u64,
    /// The queued jobs that wait for their start time. Absent if `blocked` is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deferred: Option<u64>,
    /// The deferred jobs that wait for a signal or a call, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    /// The queued jobs that wait for a parent. Absent if over 1,000 queues have deferred or blocked jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<u64>,
    /// The active jobs.
    pub active: u64,
    /// The completed jobs.
    pub completed: u64,
    /// The cancelled jobs.
    pub cancelled: u64,
    /// The failed jobs.
    pub failed: u64,
    /// All jobs.
    pub total: u64,
}

/// A step that has started, and is not stored yet.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RunningStep {
    /// Its name.
    pub name: String,
    /// Which use of that name it is, from 1.
    pub occurrence: u32,
    /// When it started.
    pub start_time: Time,
}
