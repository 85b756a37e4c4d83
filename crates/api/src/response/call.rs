//! The calls that a job makes, and their children.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::job::JobName;
use super::value::{Json, Time, present};
use crate::words::ChildState;

/// The progress of a call.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobCall {
    /// The number of its children.
    pub total: u32,
    /// The children that a worker has sent since it last opened the call.
    pub started: u32,
    /// The children that completed.
    pub completed: u32,
    /// The children that ended otherwise.
    pub failed: u32,
    /// `true` if its children are never cancelled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detached: Option<bool>,
    /// The child at position 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child: Option<JobName>,
    /// Why an output was not kept. The worker then fails the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The call that created a job.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobCaller {
    /// The parent's queue.
    pub queue: String,
    /// The parent.
    pub id: Uuid,
    /// The call's name.
    pub name: String,
    /// The number of the job's ancestors.
    pub depth: u32,
}

/// The outcome of a call's child.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobChild {
    /// Its position in the call, from 0.
    pub index: u32,
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: Uuid,
    /// How it ended, unless it is pending.
    pub state: ChildState,
    /// Its result or error.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub output: Option<Json>,
    /// Why its output was not kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// `true` if its result is an explicit null. It then has no `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub null_output: Option<bool>,
    /// `true` if the call did not create it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existing: Option<bool>,
    /// When it was created.
    pub start_time: Time,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Time>,
}

/// A page of a call's children.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobChildList {
    /// The children, by position.
    pub children: Vec<JobChild>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}
