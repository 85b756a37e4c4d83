//! The result of a report, and the events that a job's viewers get.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::step::JobWait;
use super::value::{Json, Time, present};
use crate::words::{GapReason, JobEventType, JobState, JobStatus};

/// The result of a report.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobReported {
    /// The job, if it is still active under the lease.
    pub ids: Vec<Uuid>,
    /// `true` if its stream has reached a limit, and takes no more chunks of this run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream_full: Option<bool>,
}

/// The result of a poll for events.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobsFollowed {
    /// The jobs that have news, in the order of the request.
    pub jobs: Vec<JobNews>,
}

/// What a poll has found for one job.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobNews {
    /// The job's position in the request, from 0.
    pub index: usize,
    /// Its next events, in order.
    pub events: Vec<JobEvent>,
    /// `true` if no event follows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub done: Option<bool>,
    /// Why it cannot be followed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<FollowError>,
}

/// An error that concerns one job of a poll.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FollowError {
    /// `job_not_found`, `credential_scope`, or `invalid_field` for its `after`.
    pub code: String,
    /// A description.
    pub detail: String,
}

/// An event of a job. Each optional field names the types that have it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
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
    pub status: Option<JobStatus>,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<Time>,
    /// `position`: the number of ready jobs before it, up to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ahead: Option<u32>,
    /// `position`: `true` if there may be more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capped: Option<bool>,
    /// `position`: `true` if the order is an estimate, as in a fair queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimated: Option<bool>,
    /// `position`: when it would start at the queue's recent rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// `progress`: the latest value, or `null` once the job starts over.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub progress: Option<Json>,
    /// `chunk`: the value that the handler emitted.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub data: Option<Json>,
    /// `chunk` and `discard`: the number of the run, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<u32>,
    /// `chunk` and `gap`: the name by which a `discard` withdraws it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// `chunk`: the name of its step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// `discard`: the sources whose chunks to remove.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<String>>,
    /// `discard`: `true` to remove all chunks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub all: Option<bool>,
    /// `gap`: why chunks were not stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<GapReason>,
    /// `result`: the job's result or error.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub output: Option<Json>,
    /// `result`: why its worker could not store the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// `result`: `true` if it is an explicit null. It then has no `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub null_output: Option<bool>,
}

impl JobEvent {
    /// Creates an event without its optional fields.
    pub fn new(kind: JobEventType, id: String) -> Self {
        Self {
            kind,
            id,
            state: None,
            status: None,
            task: None,
            attempt: None,
            waiting_for: None,
            start_at: None,
            ahead: None,
            capped: None,
            estimated: None,
            start_time: None,
            progress: None,
            data: None,
            run: None,
            source: None,
            step: None,
            sources: None,
            all: None,
            reason: None,
            output: None,
            output_error: None,
            null_output: None,
        }
    }
}
