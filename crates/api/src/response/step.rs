//! A job's steps and signals.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::value::{Json, Time, present};
use crate::words::{StepKind, StepOutcome, StepState};

/// A step, a sleep, a wait or a signal.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobStep {
    /// Its position in the job's list, from 0.
    pub number: u32,
    /// Its kind.
    pub kind: StepKind,
    /// Its name.
    pub name: String,
    /// Which use of that kind and name it is, from 1.
    pub occurrence: u32,
    /// Its state.
    pub state: StepState,
    /// What a run returned, or the data of a wait's signal or of a pending signal.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub result: Option<Json>,
    /// When it started.
    pub start_time: Time,
    /// When it ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Time>,
    /// When a sleep ends or a wait times out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
    /// Whether the outcome of this wait has failed the job, so that its next run waits again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded: Option<bool>,
}

/// A page of a job's steps.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobStepList {
    /// The steps, in the order in which they were stored.
    pub steps: Vec<JobStep>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}

/// The response to `:step`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobStepsStored {
    /// One result for each step, in order.
    pub results: Vec<JobStepResult>,
}

/// The result for one step.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobStepResult {
    /// What became of it.
    pub outcome: StepOutcome,
    /// The step, if it was stored or found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<JobStep>,
    /// Why it was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The response to `:signal`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobSignalSent {
    /// False if the job already had a signal with this name and idempotency key.
    pub created: bool,
    /// The queue of the job that has the signal.
    pub queue: String,
    /// That job. After a redrive it is the new one.
    pub id: Uuid,
}

/// The sleep or wait of a suspended job that ends first.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobWait {
    /// `sleep` or `wait`.
    pub kind: StepKind,
    /// Its name.
    pub name: String,
    /// When it ends. A wait without a timeout has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
}
