//! Batches of jobs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::result::SentJob;
use super::value::Time;
use crate::words::{JobBatchState, JobState, OnParentFailure};

/// A batch: any number of jobs, and a final job that runs after them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobBatch {
    /// Its ID.
    pub id: Uuid,
    /// Its name, which need not be unique.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its state.
    pub state: JobBatchState,
    /// When it was created.
    pub create_time: Time,
    /// When it was last sealed or cancelled, or its counts changed.
    pub update_time: Time,
    /// The effect on the final job of a member that does not complete.
    pub on_parent_failure: OnParentFailure,
    /// Its members.
    pub counts: MemberCounts,
    /// The job that runs after them.
    pub final_job: FinalJob,
}

/// The members of a batch or a flow, by outcome.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MemberCounts {
    /// The sum of the other counts, except `skipped`.
    pub total: u64,
    /// The queued and active jobs.
    pub pending: u64,
    /// The jobs that completed.
    pub completed: u64,
    /// The jobs that failed for good.
    pub failed: u64,
    /// The jobs that were cancelled.
    pub cancelled: u64,
    /// The jobs of a batch that were deleted or expired while they were pending.
    pub deleted: u64,
    /// The jobs that were offered to a batch, but that an ID, a key or a policy refused. Absent if there are none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// The final job of a batch.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FinalJob {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: Uuid,
    /// Its state.
    pub state: JobState,
    /// Whether it waits for the batch.
    pub blocked: bool,
}

/// The result of creating a batch or adding to one.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobBatchAdded {
    /// The batch afterwards.
    pub batch: JobBatch,
    /// The result for each of `jobs`, in the order of the request.
    pub results: Vec<SentJob>,
}

/// A page of batches.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobBatchList {
    /// The batches, newest first.
    pub batches: Vec<JobBatch>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}
