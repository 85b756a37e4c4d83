//! Job queues and their management.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use hyper::Method;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Breaker, CircuitBreaker, HeldGroup, JobOptions, JobSettings, Jobs, RateLimit};
use crate::call::Call;
use crate::error::Error;
use crate::queue::Why;
use crate::statistics::Sample;
use crate::wire;
use crate::words::words;

words! {
    /// The restriction on jobs that share a singleton key. Jobs without a key count as sharing one.
    Policy {
        /// No restriction.
        Standard "standard",
        /// At most one job waits for its first attempt.
        Short "short",
        /// At most one job is active.
        Singleton "singleton",
        /// At most one job in each of the states created, retry and active.
        Stately "stately",
        /// At most one job is queued or active.
        Exclusive "exclusive",
        /// Jobs run one at a time in creation order, and a failed job blocks its key. Requires a key.
        KeyStrictFifo "key_strict_fifo",
    }
}

/// A job queue as returned by the server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobQueue {
    /// `orgs/{org}/projects/{project}/envs/{env}/jobQueues/{id}`.
    pub name: String,
    /// The last segment of the name.
    pub id: String,
    /// A unique ID that is never reused, even if the queue is recreated with the same name.
    pub uid: String,
    /// When the queue was created.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// When the queue was last updated.
    #[serde(with = "wire::time")]
    pub update_time: SystemTime,
    /// The policy and the defaults for new jobs.
    pub spec: JobQueueSpec,
    /// What workers have declared for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declaration: Option<JobDeclaration>,
    /// The events to which it is subscribed.
    pub events: Vec<String>,
    /// The same events, with the times of their subscriptions.
    #[serde(default)]
    pub subscriptions: Vec<JobSubscription>,
    /// Job counts and delivery status.
    pub status: JobQueueStatus,
}

/// What workers have declared for a job queue. Options have the names and values of the HTTP API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobDeclaration {
    /// The queue's declared options.
    pub options: BTreeMap<String, Value>,
    /// The options of each named task.
    pub tasks: BTreeMap<String, BTreeMap<String, Value>>,
    /// The settings in which an operator overrides the declaration or its defaults.
    pub overrides: Vec<String>,
}

/// A job queue's subscription to an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobSubscription {
    /// The event's name.
    pub event: String,
    /// When the queue subscribed.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// When it last subscribed again.
    #[serde(with = "wire::time")]
    pub update_time: SystemTime,
}

/// The configuration of a job queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobQueueSpec {
    /// The restriction on jobs that share a key.
    pub policy: Policy,
    /// Whether it serves its groups in turn.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fair: bool,
    /// The number of jobs that a group starts per turn, by tier.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tier_weights: BTreeMap<String, u32>,
    /// The defaults for new jobs.
    #[serde(flatten)]
    pub settings: JobSettings,
    /// The limit on job starts, across all workers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// The limit on the job starts of each group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_rate_limit: Option<RateLimit>,
    /// The name of the [`Limit`](super::Limit) that it shares with other queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// Its circuit breaker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circuit_breaker: Option<CircuitBreaker>,
    /// The maximum number of active jobs, across all workers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_max: Option<u32>,
    /// The backlog above which the queue warns; 0 means 10,000.
    pub warning_size: u32,
    /// Key-value pairs for tools to store their own data.
    pub annotations: BTreeMap<String, String>,
}

/// The status of a job queue. Counts are exact.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobQueueStatus {
    /// The number of jobs in the states created and retry.
    pub queued_count: u64,
    /// The number of queued jobs whose start time is in the future.
    pub deferred_count: u64,
    /// The number of queued jobs that wait for parents in a flow, or for a batch.
    pub blocked_count: u64,
    /// The number of queued jobs that are neither deferred nor blocked.
    pub ready_count: u64,
    /// The number of active jobs.
    pub active_count: u64,
    /// The number of completed jobs still retained.
    pub completed_count: u64,
    /// The number of cancelled jobs still retained.
    pub cancelled_count: u64,
    /// The number of failed jobs still retained.
    pub failed_count: u64,
    /// The number of those failed jobs that were redriven, and so need no attention.
    #[serde(default)]
    pub redriven_count: u64,
    /// The number of deferred jobs that wait for a signal or a call.
    #[serde(default)]
    pub waiting_count: u64,
    /// The number of jobs in all states.
    pub total_count: u64,
    /// How long the oldest ready job has waited, in seconds.
    pub ready_oldest_seconds: f64,
    /// Whether delivery is paused.
    pub paused: bool,
    /// When delivery was paused.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub pause_time: Option<SystemTime>,
    /// When the current [hold](Jobs::hold) ends.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub held_until: Option<SystemTime>,
    /// When the hold of its limit ends.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub limit_held_until: Option<SystemTime>,
    /// The first 100 held groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_groups: Vec<HeldGroup>,
    /// The circuit breakers of the queue and its groups that are not closed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub breakers: Vec<Breaker>,
    /// Whether the backlog exceeds the queue's `warning_size`.
    pub backlog_warning: bool,
    /// The first 1,000 keys with an active job, under the singleton and stately policies.
    pub active_keys: Vec<String>,
    /// Why jobs are or are not being delivered.
    pub why: Why,
    /// The latest sample of its statistics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_sample: Option<Sample>,
}

/// The configuration of a job queue to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct NewJobQueue {
    /// The policy, which an update cannot set. Default: [`Policy::Standard`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<Policy>,
    /// Whether to serve groups in turn. It needs [`Policy::Standard`], and an update cannot set it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fair: bool,
    /// With `fair`, the number of jobs that a group starts per turn, by tier. Range: 1 to 1,000. Default: 1.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tier_weights: BTreeMap<String, u32>,
    /// The defaults for its jobs.
    #[serde(flatten)]
    pub options: JobOptions,
    /// The limit on job starts, across all workers. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// The limit on the job starts of each group. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_rate_limit: Option<RateLimit>,
    /// The name of the [`Limit`](super::Limit) that it shares with other queues. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// Its circuit breaker. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circuit_breaker: Option<CircuitBreaker>,
    /// The maximum number of active jobs, across all workers. At least 1. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_max: Option<u32>,
    /// The backlog above which the queue warns. Default: 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning_size: Option<u32>,
    /// Key-value pairs for tools to store their own data.
    pub annotations: BTreeMap<String, String>,
}

/// Changes to a job queue. `None` keeps the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct JobQueueUpdate {
    /// The defaults for new jobs. Existing jobs keep their settings.
    #[serde(flatten)]
    pub options: JobOptions,
    /// The backlog above which the queue warns; 0 means 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning_size: Option<u32>,
    /// The limit on job starts, across all workers. `Some(None)` clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<Option<RateLimit>>,
    /// The limit on the job starts of each group. `Some(None)` clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_rate_limit: Option<Option<RateLimit>>,
    /// The name of the [`Limit`](super::Limit) that it shares with other queues. `Some(None)` clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<Option<String>>,
    /// Its circuit breaker. `Some(None)` clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub circuit_breaker: Option<Option<CircuitBreaker>>,
    /// The maximum number of active jobs, across all workers. `Some(None)` clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_max: Option<Option<u32>>,
    /// Fails the update unless the queue was created with this value, which cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
    /// Replaces all weights of a fair queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier_weights: Option<BTreeMap<String, u32>>,
    /// Replaces all annotations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
    /// The settings that return to their declared value, or else their default, such as `retry_limit`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reset: Vec<String>,
}

/// Options for deleting a job queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeleteJobQueue {
    /// Succeeds if the queue does not exist.
    pub allow_missing: bool,
    /// Deletes the queue even if it is another queue's dead-letter queue.
    pub force: bool,
}

/// Options for [`Jobs::supervise`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Supervise {
    /// Whether to write a sample of each job queue's statistics afterwards.
    pub sample: bool,
    /// Restricts the request to the queue with this ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Sets how long the environment keeps samples. Range: 1 to 365 days. Initially 7 days.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub statistics_retention: Option<Duration>,
}

impl Jobs {
    /// Creates a job queue. `id` has 1 to 255 letters, digits, `_`, `.`, `~` or `-`.
    ///
    /// # Errors
    /// `queue_already_exists`, also for a plain queue with this ID; `queue_limit`.
    pub async fn create_queue(&self, id: &str, queue: &NewJobQueue) -> Result<JobQueue, Error> {
        let call = Call::harmless(&self.client.collection_path("jobQueues")).query("queue_id", id);
        self.at_most_once(call.json(queue)).await
    }

    /// Returns a job queue with its counts.
    pub async fn get_queue(&self, queue: &str) -> Result<JobQueue, Error> {
        self.client.fetch(Call::get(&self.path(queue))).await
    }

    /// Returns all job queues, sorted by ID.
    pub async fn list_queues(&self) -> Result<Vec<JobQueue>, Error> {
        self.client.fetch_all(&self.client.collection_path("jobQueues"), "job_queues").await
    }

    /// Updates a job queue.
    pub async fn update_queue(&self, queue: &str, update: &JobQueueUpdate) -> Result<JobQueue, Error> {
        self.idempotent(Call::unkeyed(Method::PATCH, &self.path(queue)).json(update)).await
    }

    /// Deletes a job queue with its jobs and schedules.
    ///
    /// # Errors
    /// `invalid_state` if it is another queue's dead-letter queue.
    pub async fn delete_queue(&self, queue: &str, how: DeleteJobQueue) -> Result<(), Error> {
        let call = Call::unkeyed(Method::DELETE, &self.path(queue));
        let call = call.query_flag("allow_missing", how.allow_missing).query_flag("force", how.force);
        self.at_most_once::<IgnoredAny>(call).await.map(drop)
    }

    /// Subscribes a queue to the jobs that are [published](Jobs::publish) for `event`.
    pub async fn subscribe(&self, queue: &str, event: &str) -> Result<JobQueue, Error> {
        self.idempotent(self.verb(queue, "subscribe", &json!({ "event": event }))).await
    }

    /// Unsubscribes a queue from an event. Succeeds if it was not subscribed.
    pub async fn unsubscribe(&self, queue: &str, event: &str) -> Result<JobQueue, Error> {
        self.idempotent(self.verb(queue, "unsubscribe", &json!({ "event": event }))).await
    }

    /// Returns the keys that failed jobs block in a [`Policy::KeyStrictFifo`] queue.
    pub async fn blocked_keys(&self, queue: &str) -> Result<Vec<String>, Error> {
        self.client.fetch_all(&format!("{}/blockedKeys", self.path(queue)), "keys").await
    }

    /// Waits until the server has handled the expiry, retention and schedules that are due. The server does
    /// this work whether or not it is called.
    pub async fn supervise(&self, options: &Supervise) -> Result<(), Error> {
        self.idempotent::<IgnoredAny>(self.environment_verb("supervise", options)).await.map(drop)
    }
}
