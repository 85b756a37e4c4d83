//! Job queues.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::declaration::JobDeclaration;
use super::limit::{Breaker, CircuitBreaker, HeldGroup};
use super::sample::Sample;
use super::settings::JobSettings;
use super::value::{Span, Time};
use super::why::Why;
use crate::words::Policy;

/// A job queue.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobQueue {
    /// Its full name, which includes its environment.
    pub name: String,
    /// Its name within its environment.
    pub id: String,
    /// A unique ID that is never reused, even if a queue is recreated with the same name.
    pub uid: String,
    /// On PostgreSQL, distinguishes the server's database from its copies. It changes when PostgreSQL restarts or fails over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database_id: Option<String>,
    /// When it was created.
    pub create_time: Time,
    /// When it was last changed.
    pub update_time: Time,
    /// Its settings.
    pub spec: JobQueueSpec,
    /// What workers have declared for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declaration: Option<JobDeclaration>,
    /// The events to which it is subscribed.
    pub events: Vec<String>,
    /// The `events`, and when it first and last subscribed.
    pub subscriptions: Vec<JobSubscription>,
    /// Its counts and state.
    pub status: JobQueueStatus,
}

/// A job queue's settings, and the default options of its jobs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobQueueSpec {
    /// The restriction on jobs that share a key.
    pub policy: Policy,
    /// Present if it serves its groups in turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
    /// The jobs that a group starts per turn, by tier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier_weights: Option<BTreeMap<String, u32>>,
    /// The default options of its jobs.
    #[serde(flatten)]
    pub settings: JobSettings,
    /// The most active jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_max: Option<u32>,
    /// The limit on the starts of all jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<JobRateLimit>,
    /// The limit on the starts of each group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_rate_limit: Option<JobRateLimit>,
    /// The named limit that its jobs share with other queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// The settings of its circuit breaker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circuit_breaker: Option<CircuitBreaker>,
    /// The backlog above which the queue warns; 0 means 10,000.
    pub warning_size: u64,
    /// Data for clients.
    pub annotations: BTreeMap<String, String>,
}

/// A limit on the starts of jobs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobRateLimit {
    /// The most jobs that start in any window.
    pub max: u32,
    /// The length of the window.
    pub per: Span,
    /// False if the limit does not apply to a job that resumes between its steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count_resumes: Option<bool>,
}

/// A job queue's subscription to an event.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobSubscription {
    /// The event's name.
    pub event: String,
    /// When the queue first subscribed.
    pub create_time: Time,
    /// When it last subscribed.
    pub update_time: Time,
}

/// A job queue's exact counts and its state.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobQueueStatus {
    /// The jobs that are created or in retry.
    pub queued_count: u64,
    /// The queued jobs that wait for their start time.
    pub deferred_count: u64,
    /// The queued jobs that wait for a parent.
    pub blocked_count: u64,
    /// The other queued jobs.
    pub ready_count: u64,
    /// The active jobs.
    pub active_count: u64,
    /// The completed jobs.
    pub completed_count: u64,
    /// The cancelled jobs.
    pub cancelled_count: u64,
    /// The failed jobs.
    pub failed_count: u64,
    /// The failed jobs that have been redriven, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redriven_count: Option<u64>,
    /// The deferred jobs that wait for a signal or a call, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_count: Option<u64>,
    /// All jobs.
    pub total_count: u64,
    /// The longest wait among the ready jobs at the head of the queue.
    pub ready_oldest_seconds: f64,
    /// Whether it is paused.
    pub paused: bool,
    /// When it was paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_time: Option<Time>,
    /// The end of its hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_until: Option<Time>,
    /// The end of its limit's hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_held_until: Option<Time>,
    /// Its first 100 held groups, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_groups: Option<Vec<HeldGroup>>,
    /// Its circuit breakers that are not closed, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub breakers: Option<Vec<Breaker>>,
    /// Whether `queued_count` exceeds the warning size.
    pub backlog_warning: bool,
    /// The first 1,000 keys with an active job, if the policy allows one.
    pub active_keys: Vec<String>,
    /// Why its jobs are, or are not, starting.
    pub why: Why,
    /// The latest sample of its statistics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_sample: Option<Sample>,
}

/// A page of job queues.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobQueueList {
    /// The queues, sorted by ID.
    pub job_queues: Vec<JobQueue>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}

/// A page of the keys that failed jobs block.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlockedKeyList {
    /// The keys.
    pub keys: Vec<String>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}

/// A page of the groups that have queued or active jobs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobGroupList {
    /// The groups, the largest backlog first.
    pub groups: Vec<JobGroupStatus>,
    /// Whether the queue has over 100,000 groups, so that only the first by ID were compared.
    pub truncated: bool,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}

/// The jobs of one group in a queue.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobGroupStatus {
    /// The group.
    pub id: String,
    /// The jobs that are created or in retry.
    pub queued_count: u64,
    /// The queued jobs whose start time has come and that wait for no parent.
    pub ready_count: u64,
    /// The active jobs.
    pub active_count: u64,
    /// The longest wait among its next ready jobs, if it has any and that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_oldest_seconds: Option<f64>,
}
