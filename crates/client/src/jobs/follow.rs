//! Follows jobs live. A viewer that passes its last event's ID misses no stored chunk and gets none twice.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::{JobState, JobWait, Jobs};
use crate::call::Call;
use crate::client::{Client, split_job_queue};
use crate::error::Error;
use crate::wire;
use crate::words::words;

/// A job to follow.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct FollowedJob {
    /// The ID or full name of its queue.
    pub queue: String,
    /// Its ID.
    pub id: String,
    /// The ID of the last event received. Default: the start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

impl FollowedJob {
    /// Follows a job from its start.
    pub fn new(queue: &str, id: impl Into<String>) -> Self {
        Self { queue: queue.to_owned(), id: id.into(), after: None }
    }
}

words! {
    /// The type of a job's event.
    JobEventType {
        /// The state of an unfinished job.
        State "state",
        /// Its place among the ready jobs.
        Position "position",
        /// Its progress.
        Progress "progress",
        /// A value that its handler emitted.
        Chunk "chunk",
        /// Withdraws earlier chunks.
        Discard "discard",
        /// Stands for chunks that were not stored.
        Gap "gap",
        /// Its end.
        Result "result",
    }
}

words! {
    /// Why chunks were not stored.
    GapReason {
        /// The worker's buffer or the server's disk was full.
        Dropped "dropped",
        /// The stream was full.
        Limit "limit",
    }
}

/// What a poll has found for one job.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobNews {
    /// The job's position in the request, from 0.
    pub index: usize,
    /// Its next events, in order.
    pub events: Vec<JobEvent>,
    /// `true` if no event follows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub done: bool,
    /// Why it cannot be followed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<FollowError>,
}

/// An error that concerns one job of a poll.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FollowError {
    /// `job_not_found`, or `invalid_field` for its `after`.
    pub code: String,
    /// A description.
    pub detail: String,
}

/// An event of a job. Each optional field names the types that have it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobEvent {
    /// Its type.
    #[serde(rename = "type")]
    pub kind: JobEventType,
    /// The cursor to pass as `after`.
    pub id: String,
    /// `state` and `result`: the job's state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<JobState>,
    /// `state` and `result`: its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<super::JobStatus>,
    /// `state` and `result`: its task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// `state`: the number of the attempt that runs or is next, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    /// `state`: what the job is suspended for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<JobWait>,
    /// `state`: when a deferred job becomes ready.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub start_at: Option<SystemTime>,
    /// `position`: the number of ready jobs before it, up to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ahead: Option<u32>,
    /// `position`: `true` if there may be more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub capped: bool,
    /// `position`: `true` if the order is an estimate, as in a fair queue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub estimated: bool,
    /// `position`: when it would start at the queue's recent rate.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub start_time: Option<SystemTime>,
    /// `progress`: the latest value.
    #[serde(default, deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<RawValue>>,
    /// `chunk`: the value that the handler emitted.
    #[serde(default, deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// `chunk` and `discard`: the number of the run, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<u32>,
    /// `chunk`: the name by which a `discard` withdraws it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// `chunk`: the name of its step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// `discard`: the sources whose chunks to remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<String>,
    /// `discard`: `true` to remove all chunks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    /// `gap`: why chunks were not stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<GapReason>,
    /// `result`: the job's result or error.
    #[serde(default, deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub output: Option<Box<RawValue>>,
    /// `result`: why its worker could not store the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
}

#[derive(Deserialize)]
struct Followed {
    jobs: Vec<JobNews>,
}

impl Jobs {
    /// Waits for up to `wait`, at most 20 s, until one of up to 1,000 jobs has an event. Returns the jobs that have news.
    /// A server that is stopping or short of connections returns early, so pause before repeating an empty poll.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the queues' names select different environments.
    pub async fn follow(&self, jobs: &[FollowedJob], wait: Duration) -> Result<Vec<JobNews>, Error> {
        let path_of = |queue: &str| self.client.collection_in(split_job_queue(queue).0, "jobs");
        let path = path_of(jobs.first().map_or("", |job| job.queue.as_str()));
        if let Some(other) = jobs.iter().find(|job| path_of(&job.queue) != path) {
            return Err(Error::InvalidArgument {
                field: "queue",
                value: other.queue.clone(),
                expected: "a name that selects the same environment as the first job's",
            });
        }
        let jobs: Vec<_> = jobs
            .iter()
            .map(|job| FollowedJob { queue: split_job_queue(&job.queue).1.to_owned(), ..job.clone() })
            .collect();
        let body = json!({ "jobs": jobs, "wait": wire::render_duration(wait) });
        let call =
            Call::harmless(&format!("{path}:follow")).json(&body).within(Client::long_poll_timeout(wait));
        Ok(self.idempotent::<Followed>(call).await?.jobs)
    }
}
