//! Flows, and the parents and children of a job.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::batch::MemberCounts;
use super::step::JobWait;
use super::value::{Json, Time, present};
use crate::words::{JobState, OnParentFailure};

/// The result of sending a flow.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobFlow {
    /// The ID of the flow.
    pub flow_id: Uuid,
    /// The ID of each job, by its `ref`.
    pub ids: BTreeMap<String, Uuid>,
}

/// A flow.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobFlowStatus {
    /// Its ID.
    pub id: Uuid,
    /// Its stored jobs.
    pub jobs: Vec<FlowMember>,
}

/// A page of flows.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobFlowList {
    /// The flows, newest first.
    pub flows: Vec<JobFlowSummary>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}

/// The progress of a flow.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobFlowSummary {
    /// Its ID.
    pub id: Uuid,
    /// The `ref` of its last stored job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The queue of that job.
    pub queue: String,
    /// When it was created.
    pub create_time: Time,
    /// Its stored jobs.
    pub counts: MemberCounts,
}

/// A job in a flow.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FlowMember {
    /// Its name in the flow.
    #[serde(rename = "ref", skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: Uuid,
    /// Its state.
    pub state: JobState,
    /// Its status. A server before 0.6.0 omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<crate::words::JobStatus>,
    /// Whether it waits for a parent.
    pub blocked: bool,
    /// When it may start, if that is in the future.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_at: Option<Time>,
    /// What it waits for while it is suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<JobWait>,
    /// The `ref` of each stored parent.
    pub depends_on: Vec<String>,
    /// The effect of a parent that does not complete.
    pub on_parent_failure: OnParentFailure,
}

/// A job's parents or children.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobReferences {
    /// Those that are stored.
    pub jobs: Vec<RelatedJob>,
    /// The parents that completed with an output and have been deleted, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_output_count: Option<u32>,
    /// With `include_outputs`, the token for the next page. Empty on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A parent or child of a job.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RelatedJob {
    /// Its name in its flow.
    #[serde(rename = "ref", skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: Uuid,
    /// Its state.
    pub state: JobState,
    /// Its output, if the request has `include_outputs`.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub output: Option<Json>,
    /// Why its result could not be stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// `true` if its result is an explicit null. It then has no `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub null_output: Option<bool>,
}
