//! Repairs of jobs, and samples of the jobs that a release will meet.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::step::JobWorkflow;
use super::value::Time;
use crate::words::{StepKind, StepState};

/// A retry of a job from a step, or with a new payload.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobRepair {
    /// Its time.
    pub time: Time,
    /// The name of that step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_step: Option<String>,
    /// The number of steps that it discarded.
    pub discarded_count: u32,
    /// Whether it replaced the payload.
    pub input_changed: bool,
}

/// The response to `:repair`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobRepaired {
    /// The steps that it has discarded, or with `validate_only` would discard, by number.
    pub discarded: Vec<JobDiscardedStep>,
}

/// A step that a repair discards.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobDiscardedStep {
    /// Its position in the job's list.
    pub number: u32,
    /// Its kind.
    pub kind: StepKind,
    /// Its name.
    pub name: String,
    /// Which use of that kind and name it is.
    pub occurrence: u32,
    /// Its state before the repair.
    pub state: StepState,
    /// Whether it has had an effect, so that `discard` must have its name.
    pub must_be_listed: bool,
}

/// The response to `jobs:sampleWaiting`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobWaitingSample {
    /// The sampled jobs.
    pub jobs: Vec<JobWaiting>,
    /// Each version of each workflow that has queued jobs with steps.
    pub workflows: Vec<JobWaitingWorkflow>,
    /// The number of their positions. A position is a version of a workflow and a number of stored steps.
    pub position_count: u64,
    /// How many of those the sample includes.
    pub sampled_position_count: u64,
    /// The names in `queues` that no job queue has, as when a release adds one.
    pub missing: Vec<String>,
}

/// A queued job of a workflow.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobWaiting {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: Uuid,
    /// The workflow that stored its first step.
    pub workflow: JobWorkflow,
    /// The name of the step for which it is suspended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
}

/// The queued jobs of one version of a workflow.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobWaitingWorkflow {
    /// Their queue.
    pub queue: String,
    /// The workflow's name.
    pub name: String,
    /// Its version.
    pub version: u32,
    /// Their number.
    pub waiting_count: u64,
    /// How many of them are in the sample.
    pub sampled_count: u64,
}
