//! The results of the calls that create, change and remove jobs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::words::RefusalReason;

/// The result of a send.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobsSent {
    /// The result for each job, in the order of the request.
    pub results: Vec<SentJob>,
}

/// The result of sending one job.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SentJob {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: Uuid,
    /// Whether it was created.
    pub created: bool,
    /// Why it was not created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<RefusalReason>,
    /// The job with which it conflicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existing_id: Option<Uuid>,
    /// `true` if the batch to which it was offered counts it as skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<bool>,
}

/// The result of an update or an upsert.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobsUpdated {
    /// The number of jobs that were changed.
    pub updated_count: usize,
    /// The number of jobs that an upsert created.
    pub inserted_count: usize,
    /// The jobs that were changed or created.
    pub ids: Vec<Uuid>,
    /// Why an upsert created no job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<RefusalReason>,
    /// The job with which it conflicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existing_id: Option<Uuid>,
}

/// The result of a change of state.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobsAffected {
    /// The jobs to which it applied. The others were skipped.
    pub ids: Vec<Uuid>,
    /// Those whose failure used no retry because a circuit breaker is open, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refunded_ids: Option<Vec<Uuid>>,
}

/// One page of a cancellation or a retry by filter.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobsChanged {
    /// The number of jobs that were changed.
    pub affected_count: usize,
    /// The number of jobs that matched, but conflict with another or have changed since.
    pub skipped_count: usize,
    /// The token with which to continue. Empty when all jobs have been examined.
    pub next_page_token: String,
}

/// The results of combined calls.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobCallResults {
    /// One for each call, in order.
    pub results: Vec<JobCallResult>,
}

/// What a call would have returned as a request of its own.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobCallResult {
    /// The HTTP status.
    pub status: u16,
    /// The response, or a problem if the call failed.
    pub body: super::Json,
}

/// The result of a commit.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobsCommitted {
    /// The number of jobs that each step affected. For `cancel_all`, the queued jobs that will be cancelled.
    pub affected_counts: Vec<u64>,
}

/// The result of a purge.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobsPurged {
    /// The number of jobs that were deleted.
    pub deleted_count: usize,
    /// The number of jobs that changed state during the purge, or that a SQL transaction is settling.
    #[serde(default)]
    pub skipped_count: usize,
}

/// The result of a redrive, or with `validate_only` the result that it would have.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobsRedriven {
    /// The number of jobs that were moved.
    pub redriven_count: usize,
    /// The number of jobs that conflict with another in their destination.
    pub conflict_count: usize,
    /// The number of jobs that have no destination.
    pub unroutable_count: usize,
    /// The number of jobs that stay because they are suspended, wait for a FIFO key, were retried or have changed.
    #[serde(default)]
    pub skipped_count: usize,
    /// Whether the redrive stopped at its `limit`, so that more jobs may match.
    #[serde(default)]
    pub limit_reached: bool,
    /// The counts by destination.
    pub destinations: Vec<RedriveDestination>,
}

/// A redrive's counts for one queue.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RedriveDestination {
    /// The queue.
    pub queue: String,
    /// The number of jobs that were moved to it.
    pub count: usize,
    /// The number of jobs that conflict with another in it.
    pub conflict_count: usize,
}
