//! The state of a batch, and the results of changing it.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::jobs::{JobState, OnParentFailure, Refusal};
use crate::wire;
use crate::words::words;

words! {
    /// The state of a batch.
    JobBatchState {
        /// Not yet sealed.
        Open "open",
        /// Sealed, with a pending member.
        Running "running",
        /// Sealed, with no pending member.
        Finished "finished",
        /// Cancelled with its members and its final job.
        Cancelled "cancelled",
    }
}

/// A batch as returned by the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobBatchStatus {
    /// Its ID.
    pub id: String,
    /// Its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its state.
    pub state: JobBatchState,
    /// When it was created.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// When it was last sealed or cancelled, or its counts changed.
    #[serde(with = "wire::time")]
    pub update_time: SystemTime,
    /// The effect on the final job of a member that does not complete.
    pub on_parent_failure: OnParentFailure,
    /// Its members.
    pub counts: MemberCounts,
    /// The job that runs after them.
    pub final_job: FinalJob,
}

/// The members of a batch, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberCounts {
    /// The sum of the other counts, except `skipped`.
    pub total: u64,
    /// The queued and active jobs.
    pub pending: u64,
    /// The jobs that completed.
    pub completed: u64,
    /// The jobs that are out of retries.
    pub failed: u64,
    /// The jobs that were cancelled.
    pub cancelled: u64,
    /// The jobs that were deleted or expired while they were pending.
    pub deleted: u64,
    /// The jobs that were offered to a batch, but that an ID, a key or a policy refused.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// The final job of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FinalJob {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: String,
    /// Its state.
    pub state: JobState,
    /// Whether it waits for the batch.
    pub blocked: bool,
}

/// One page of batches.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct JobBatchPage {
    /// The batches, newest first.
    pub batches: Vec<JobBatchStatus>,
    /// The token for the next page; empty on the last page.
    pub next_page_token: String,
}

/// The result of adding members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MembersAdded {
    /// The number of jobs added, including those that an earlier attempt added.
    pub added_count: u64,
    /// The number of jobs that were not added because they conflict with another.
    pub refused_count: u64,
    /// The first of those conflicts.
    pub first_refusal: Option<Refusal>,
}

/// The result of retrying a batch's failed members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MembersRetried {
    /// The number of jobs that were queued again.
    pub retried_count: u64,
    /// The number of jobs that conflict with another, or changed meanwhile.
    pub skipped_count: u64,
}
