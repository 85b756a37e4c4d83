//! Reads jobs, and purges or redrives those that match a filter.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::{Job, JobState, Jobs, StepKind};
use crate::call::{BULK_RESPONSE_TIMEOUT, Call, encode};
use crate::diagnosis::MessageDiagnosis;
use crate::error::Error;
use crate::wire;
use crate::words::words;

words! {
    /// The jobs that a search returns first.
    JobOrder {
        /// Creation order.
        Oldest "oldest",
        /// Reverse creation order.
        Newest "newest",
        /// Finished jobs only, the latest to finish first.
        LastFinished "last_finished",
    }
}

/// The filters and page of a search. A job must match every filter that is set.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct JobQuery {
    /// Only these jobs: 1 to 1,000 IDs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
    /// Only jobs of this task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// Whether to leave out the jobs that calls have sent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exclude_children: bool,
    /// Only jobs with this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub singleton_key: Option<String>,
    /// Only jobs that were sent with this deduplication key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedup_key: Option<String>,
    /// Only jobs of this group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_id: Option<String>,
    /// Only jobs of this flow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow_id: Option<String>,
    /// Only members of this batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_id: Option<String>,
    /// Only jobs in these states. Default: all states.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub states: Vec<JobState>,
    /// Only jobs that are suspended for these kinds of step. Default: any job.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting_for: Vec<StepKind>,
    /// Only jobs whose payload contains this JSON, as with PostgreSQL's `@>`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// Only jobs with this text in their payload, output, keys or group, in any case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Only jobs created at or after this time.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub created_after: Option<SystemTime>,
    /// Only jobs created before this time.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub created_before: Option<SystemTime>,
    /// Only jobs that finished at or after this time.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub finished_after: Option<SystemTime>,
    /// Only jobs that finished before this time.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub finished_before: Option<SystemTime>,
    /// The order. Default: oldest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<JobOrder>,
    /// Only jobs that follow the job with this ID in the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// The maximum number of jobs, 1 to 1,000. Default: 50.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_size: Option<u32>,
    /// The `next_page_token` of the previous page.
    pub page_token: String,
}

/// One page of jobs. A short or empty page is not necessarily the last.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct JobPage {
    /// The jobs, in the query's order.
    pub jobs: Vec<Job>,
    /// The token for the next page; empty on the last page.
    pub next_page_token: String,
}

/// The dead letters to redrive and their destination.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct JobRedrive {
    /// The ID of the queue for the new jobs. Default: each job's source queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    /// Only dead letters from the queue with this ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_queue: Option<String>,
    /// Only jobs whose payload contains this JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// Only jobs that arrived before this time.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub created_before: Option<SystemTime>,
    /// Only these jobs: 1 to 1,000 IDs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
    /// The maximum number of jobs to move, oldest first. Range: 1 to 100,000. Default: 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// Drops the options that were given when a task's job was sent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reset_options: bool,
    /// Reports the result without changing anything.
    pub validate_only: bool,
}

/// The result of a redrive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobsRedriven {
    /// The number of jobs moved.
    pub redriven_count: u64,
    /// Where they were moved.
    pub destinations: Vec<RedriveDestination>,
    /// The number of jobs that were skipped because they have no destination.
    pub unroutable_count: u64,
    /// The number of jobs that their destination's policy refused. They fail in place.
    pub conflict_count: u64,
}

/// The result of a redrive, with the matching jobs that it left. A server before 0.5.0 does not report those.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RedriveReport {
    /// The jobs that it moved or tried to move.
    #[serde(flatten)]
    pub result: JobsRedriven,
    /// The number of jobs that stay because they are suspended, wait for a FIFO key, were retried or have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_count: Option<u64>,
    /// Whether it stopped at its `limit`, so that more jobs may match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_reached: Option<bool>,
}

/// The jobs that a redrive moved to one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RedriveDestination {
    /// The ID of the queue.
    pub queue: String,
    /// The number of jobs moved.
    pub count: u64,
    /// The number of jobs that this queue's policy refused.
    pub conflict_count: u64,
}

/// The result of a purge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PurgeReport {
    /// The number of jobs that were deleted.
    pub deleted_count: u64,
    /// The number of jobs that changed state meanwhile, or that a SQL transaction is settling.
    #[serde(default)]
    pub skipped_count: u64,
}

impl Jobs {
    /// Returns a job by its UUID or its message ID.
    ///
    /// # Errors
    /// `job_not_found`.
    pub async fn get(&self, queue: &str, id: &str) -> Result<Job, Error> {
        self.client.fetch(Call::get(&self.job_path(queue, id))).await
    }

    /// Explains what became of a job. It succeeds even if the job is gone.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn diagnose(&self, queue: &str, id: &str) -> Result<MessageDiagnosis, Error> {
        self.client.fetch(Call::get(&format!("{}:why", self.job_path(queue, id)))).await
    }

    /// Returns a page of the jobs that match `query`.
    ///
    /// # Errors
    /// `page_token_invalid`; `job_not_found` if the job named by `after` no longer exists.
    pub async fn find(&self, queue: &str, query: &JobQuery) -> Result<JobPage, Error> {
        self.client.fetch(self.verb(queue, "find", query)).await
    }

    /// As [`Jobs::find`], in every job queue. The query can have up to 10 `ids`, and no `after`.
    ///
    /// # Errors
    /// `page_token_invalid`.
    pub async fn find_all(&self, query: &JobQuery) -> Result<JobPage, Error> {
        self.client.fetch(self.environment_verb("find", query)).await
    }

    /// Deletes all jobs in these states and returns their number. An interrupted purge may be partial.
    pub async fn purge(&self, queue: &str, states: &[JobState]) -> Result<u64, Error> {
        Ok(self.purge_with_report(queue, states).await?.deleted_count)
    }

    /// As [`Jobs::purge`], and also reports the jobs that it skipped.
    pub async fn purge_with_report(&self, queue: &str, states: &[JobState]) -> Result<PurgeReport, Error> {
        let call = self.verb(queue, "purge", &json!({ "states": states })).within(BULK_RESPONSE_TIMEOUT);
        self.at_most_once(call).await
    }

    /// Replaces the queued jobs of a dead-letter queue with new jobs. An interrupted redrive may be partial.
    pub async fn redrive(&self, queue: &str, redrive: &JobRedrive) -> Result<JobsRedriven, Error> {
        Ok(self.redrive_with_report(queue, redrive).await?.result)
    }

    /// As [`Jobs::redrive`], and also reports the matching jobs that remain.
    pub async fn redrive_with_report(
        &self,
        queue: &str,
        redrive: &JobRedrive,
    ) -> Result<RedriveReport, Error> {
        self.at_most_once(self.verb(queue, "redrive", redrive).within(BULK_RESPONSE_TIMEOUT)).await
    }

    pub(super) fn job_path(&self, queue: &str, id: &str) -> String {
        format!("{}/jobs/{}", self.path(queue), encode(id))
    }
}
