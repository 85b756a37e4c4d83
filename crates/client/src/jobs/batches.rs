//! Batches: any number of jobs, called members, and a final job that runs once after them.

mod status;
mod upload;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::status::{
    FinalJob, JobBatchPage, JobBatchState, JobBatchStatus, MemberCounts, MembersAdded, MembersRetried,
};
use self::upload::{Added, Repeats, Upload};
use super::{Job, JobPage, JobQuery, Jobs, NewJob, OnParentFailure};
use crate::call::{Call, encode};
use crate::client::split_job_queue;
use crate::error::Error;
use crate::wire;

/// A member or the final job of a batch.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct BatchJob {
    /// The ID of its queue.
    pub queue: String,
    /// The job.
    #[serde(flatten)]
    pub job: NewJob,
}

impl BatchJob {
    /// Creates a job for the queue with this ID.
    pub fn new(queue: impl Into<String>, job: NewJob) -> Self {
        Self { queue: queue.into(), job }
    }
}

/// A batch to create.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NewJobBatch {
    /// The job that runs after the members. If its ID is that of a batch's final job, that batch is used.
    pub final_job: BatchJob,
    /// A name for lists, which need not be unique.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The effect on the final job of a member that does not complete. Default: [`OnParentFailure::Run`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_parent_failure: Option<OnParentFailure>,
}

impl NewJobBatch {
    /// Describes a batch without a name.
    pub fn new(final_job: BatchJob) -> Self {
        Self { final_job, name: None, on_parent_failure: None }
    }
}

/// A handle to a batch. Its methods fail with `job_not_found` once the batch is deleted with its final job.
#[derive(Clone, Debug)]
pub struct JobBatch {
    jobs: Jobs,
    /// The full name of the batch's environment, if a worker's queue selects it.
    environment: Option<String>,
    id: String,
    member: Option<Member>,
    /// Present if the server derives the IDs of new members.
    repeats: Option<Arc<Repeats>>,
}

/// The attempt under whose lease members are added.
#[derive(Clone, Debug, Serialize)]
struct Member {
    queue: String,
    id: String,
    #[serde(with = "wire::number")]
    lease_generation: u64,
}

#[derive(Deserialize)]
struct RetriedPage {
    affected_count: u64,
    skipped_count: u64,
    next_page_token: String,
}

impl Jobs {
    /// Creates a batch, [adds](JobBatch::add) any number of members, and seals it. Refused jobs are left out.
    ///
    /// ```no_run
    /// # async fn example(jobs: millpond_client::jobs::Jobs) -> Result<(), millpond_client::Error> {
    /// use millpond_client::jobs::{BatchJob, NewJob, NewJobBatch};
    ///
    /// let summary = NewJobBatch::new(BatchJob::new("summaries", NewJob::default()));
    /// let rows = (0..5_000).map(|row| BatchJob::new("rows", NewJob::json(&row).expect("a number is JSON")));
    /// let batch = jobs.send_batch(&summary, rows).await?;
    /// println!("{:?}", batch.result(None).await?.output);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`Jobs::create_batch`] and [`JobBatch::add`], after which the client tries to cancel the batch. If
    /// the final job has an [`id`](NewJob::id), the batch stays open instead, and the same call resumes it without
    /// duplicates. That keeps a short digest of each member in memory.
    pub async fn send_batch(
        &self,
        batch: &NewJobBatch,
        members: impl IntoIterator<Item = BatchJob>,
    ) -> Result<JobBatch, Error> {
        let is_resumable = batch.final_job.job.id.is_some();
        let mut upload = Upload::creating(self, batch, is_resumable.then(Arc::default));
        let sent = self.client.bounded(upload.run(members, true)).await;
        if sent.is_err() && upload.is_created() && !is_resumable {
            // The first error is the one to report. The server flags a batch that stays open.
            let _ = upload.batch.cancel().await;
        }
        sent.map(|()| self.batch(upload.batch.id))
    }

    /// Creates an open batch. Its final job waits until it is [sealed](JobBatch::seal).
    ///
    /// # Errors
    /// `job_conflict` if the final job is refused.
    pub async fn create_batch(&self, batch: &NewJobBatch) -> Result<JobBatch, Error> {
        let mut upload = Upload::creating(self, batch, None);
        upload.run([], false).await?;
        Ok(upload.batch)
    }

    /// Returns a handle to a batch, without a request.
    pub fn batch(&self, id: impl Into<String>) -> JobBatch {
        JobBatch { jobs: self.clone(), environment: None, id: id.into(), member: None, repeats: None }
    }

    /// Returns the batch of a job that was fetched from `queue`.
    pub(super) fn batch_of(&self, queue: &str, job: &Job) -> Option<JobBatch> {
        let batch = self.batch(job.batch_id.as_ref()?);
        Some(match job.lease_generation {
            Some(generation) if job.batch_counts.is_none() => batch.with_member(queue, &job.id, generation),
            _ => JobBatch { environment: split_job_queue(queue).0.map(str::to_owned), ..batch },
        })
    }

    /// Returns up to `page_size` batches, newest first. The first page has an empty token.
    pub async fn list_batches(&self, page_size: u32, page_token: &str) -> Result<JobBatchPage, Error> {
        let call = Call::get(&self.client.collection_path("jobBatches"));
        self.client
            .fetch(call.query("page_size", &page_size.to_string()).query("page_token", page_token))
            .await
    }
}

impl JobBatch {
    /// Returns the batch's ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns a handle that adds under the lease of an active member, even if the batch is sealed. A later attempt
    /// that adds the same jobs creates no duplicates. Use one such handle, or its clones, for the whole attempt. A
    /// worker's handler has it in [`ActiveJob::batch`](super::ActiveJob::batch).
    #[must_use]
    pub fn with_member(self, queue: &str, id: &str, lease_generation: u64) -> Self {
        let (environment, queue) = split_job_queue(queue);
        Self {
            environment: environment.map(str::to_owned).or(self.environment),
            member: Some(Member { queue: queue.to_owned(), id: id.to_owned(), lease_generation }),
            repeats: Some(Arc::default()),
            ..self
        }
    }

    /// Adds any number of members, in requests of up to 1,000 jobs or 4 MiB. A conflict refuses only that job.
    ///
    /// # Errors
    /// `invalid_state` if the batch is sealed or cancelled; `lease_stale` if the adding member is no longer active.
    /// The members of earlier requests stay in the batch, and [`Error::may_have_happened`] then returns `true`.
    pub async fn add(&self, members: impl IntoIterator<Item = BatchJob>) -> Result<MembersAdded, Error> {
        let mut upload = Upload::adding(self.clone());
        self.jobs.client.bounded(upload.run(members, false)).await?;
        Ok(upload.added)
    }

    /// Seals the batch, so that its final job runs once no member is pending.
    pub async fn seal(&self) -> Result<JobBatchStatus, Error> {
        Ok(self.jobs.idempotent::<Added>(self.verb("add", &json!({ "seal": true }))).await?.batch)
    }

    /// Returns the batch's state and counts.
    pub async fn status(&self) -> Result<JobBatchStatus, Error> {
        self.jobs.client.fetch(Call::get(&self.path())).await
    }

    /// Returns a page of the members that match `query`, with their outputs.
    pub async fn members(&self, query: &JobQuery) -> Result<JobPage, Error> {
        let query = JobQuery { batch_id: Some(self.id.clone()), ..query.clone() };
        self.jobs
            .client
            .fetch(Call::harmless(&format!("{}:find", self.collection("jobs"))).json(&query))
            .await
    }

    /// Retries all failed members, and resumes a final job that their failure cancelled. A final job that has been
    /// released does not run again. An interrupted retry may be partial.
    pub async fn retry(&self) -> Result<MembersRetried, Error> {
        let pages = async {
            let (mut total, mut token) = (MembersRetried::default(), String::new());
            loop {
                let call = self.verb("retry", &json!({ "page_token": token }));
                let page: RetriedPage = self.jobs.at_most_once(call).await?;
                total.retried_count += page.affected_count;
                total.skipped_count += page.skipped_count;
                token = page.next_page_token;
                if token.is_empty() {
                    return Ok(total);
                }
            }
        };
        self.jobs.client.bounded(pages).await
    }

    /// Cancels the final job and the members. None starts afterwards, but the counts of a large batch follow later.
    pub async fn cancel(&self) -> Result<JobBatchStatus, Error> {
        self.jobs.idempotent(self.verb("cancel", &json!({}))).await
    }

    /// Waits for the final job, as [`Jobs::wait`] does.
    pub async fn result(&self, timeout: Option<Duration>) -> Result<Job, Error> {
        let result = async {
            let FinalJob { mut queue, id, .. } = self.status().await?.final_job;
            if let Some(environment) = &self.environment {
                queue = format!("{environment}/jobQueues/{queue}");
            }
            self.jobs.wait(&queue, &id, timeout).await
        };
        self.jobs.client.bounded(result).await
    }

    fn collection(&self, collection: &str) -> String {
        self.jobs.client.collection_in(self.environment.as_deref(), collection)
    }

    fn path(&self) -> String {
        format!("{}/{}", self.collection("jobBatches"), encode(&self.id))
    }

    fn verb(&self, verb: &str, body: &impl Serialize) -> Call {
        Call::harmless(&format!("{}:{verb}", self.path())).json(body)
    }
}
