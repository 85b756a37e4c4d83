//! A job's steps and signals.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::call::JobCall;
use super::value::{Json, Span, Time, present};
use crate::words::{StepKind, StepOutcome, StepState};

/// A step, a sleep, a wait, a call or a signal.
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
    /// When a sleep ends, a wait times out or a run is tried again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
    /// Whether the job's next run repeats it instead of getting its outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded: Option<bool>,
    /// The position at which the handler received its outcome, from 1, or 0 if it has not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<u32>,
    /// The greatest `order` that the handler had received when it called this. Default: the one before its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_after: Option<u32>,
    /// Data that only workers interpret.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub replay: Option<Json>,
    /// What the last try of a run threw.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub error: Option<Json>,
    /// How often a run has been tried, if it has ever failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tries: Option<u32>,
    /// The `tries` that count as no retry, because a circuit breaker was open or a manual retry followed, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tries_refunded: Option<u32>,
    /// Whether it is a failure that only a manual retry can supersede.
    #[serde(rename = "final", skip_serializing_if = "Option::is_none")]
    pub is_final: Option<bool>,
    /// When a wait's signal was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal_time: Option<Time>,
    /// The number of a wait's signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal_number: Option<u32>,
    /// The progress of a call. With one child, its `result` is that child's outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<JobCall>,
    /// `true` if a workflow's run may omit it, because a manual retry has named a step that came before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub optional: Option<bool>,
    /// `true` for a pending signal that a worker's schema has refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<bool>,
    /// `true` for a call that was kept when the job's payload was corrected, so its children are not compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_changed: Option<bool>,
}

/// The generation of a step's idempotency key.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobKeyGeneration {
    /// The step's name.
    pub name: String,
    /// Which use of that name it is.
    pub occurrence: u32,
    /// How often a repair has discarded it after it had completed.
    pub generation: u32,
}

/// The workflow that stored a job's first step.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobWorkflow {
    /// The name of its task.
    pub name: String,
    /// Its version at that time.
    pub version: u32,
}

/// A page of a job's steps.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobStepList {
    /// The steps, in the order in which they were stored.
    pub steps: Vec<JobStep>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
    /// The job's parsed input, on the first page.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub input: Option<Json>,
    /// In a copy for `on_failure`, that of the job that failed.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub source_input: Option<Json>,
    /// How long a worker waits for slow branches before it suspends the job, on the first page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linger: Option<Span>,
    /// On the first page, the `known` to pass next time if you keep the steps whose numbers are below `known_count`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known: Option<String>,
    /// The number of the first step that may still change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known_count: Option<u32>,
    /// `true` if the list starts after the steps of the request's `known`. Otherwise those are outdated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skips_known: Option<bool>,
    /// The keys that repairs have changed, including those of steps that have yet to run again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_generations: Option<Vec<JobKeyGeneration>>,
}

/// The response to `:step`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobStepsStored {
    /// One result for each step, in order.
    pub results: Vec<JobStepResult>,
    /// `true` if the server is short of connections, and has not waited. Poll for a minute before the next `wait`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_declined: Option<bool>,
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
    /// The job's retry limit, if this is a workflow's step, or one that has succeeded after it failed an attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_limit: Option<u32>,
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

/// The step of a suspended job that ends first, or for a workflow the wait or call beside such a sleep.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobWait {
    /// `sleep`, `wait`, `call`, or `run` for a step that waits for its next try.
    pub kind: StepKind,
    /// Its name.
    pub name: String,
    /// When it ends. A wait without a timeout has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
    /// The name of the sleep beside it, if that ends first. The job's `start_at` says when.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<String>,
}
