//! Flows: jobs that depend on each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::send::Batch;
use super::{AfterUnknown, JobState, Jobs, NewJob};
use crate::call::{Call, encode};
use crate::error::{Error, ErrorCode};
use crate::wire;
use crate::words::words;

words! {
    /// What becomes of a job when a parent fails for good, is cancelled or is deleted before it completes.
    OnParentFailure {
        /// It waits until the parent runs again and completes.
        Block "block",
        /// It is cancelled.
        Cancel "cancel",
        /// It no longer waits for that parent.
        Run "run",
    }
}

/// A job in a flow.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct FlowJob {
    /// Names the job within its flow.
    #[serde(rename = "ref")]
    pub reference: String,
    /// The ID of its queue.
    pub queue: String,
    /// The `reference` of each job that must complete first.
    pub depends_on: Vec<String>,
    /// The effect of a parent that does not complete. Default: it blocks the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_parent_failure: Option<OnParentFailure>,
    /// The job.
    #[serde(flatten)]
    pub job: NewJob,
}

impl FlowJob {
    /// Creates a job without parents.
    pub fn new(reference: impl Into<String>, queue: impl Into<String>, job: NewJob) -> Self {
        Self {
            reference: reference.into(),
            queue: queue.into(),
            depends_on: Vec::new(),
            on_parent_failure: None,
            job,
        }
    }
}

/// The result of sending a flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SentFlow {
    /// The flow's ID. Servers before 0.3 do not assign one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow_id: Option<String>,
    /// The ID of each job by its reference.
    pub ids: BTreeMap<String, String>,
}

/// The stored jobs of a flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Flow {
    /// The flow's ID.
    pub id: String,
    /// Its jobs, in creation order.
    pub jobs: Vec<FlowMember>,
}

/// A job in the list of its flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FlowMember {
    /// Its name in the flow.
    #[serde(rename = "ref", skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: String,
    /// Its state.
    pub state: JobState,
    /// Its status. A server before 0.6.0 omits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<super::JobStatus>,
    /// Whether it waits for a parent.
    pub blocked: bool,
    /// The reference of each stored parent.
    pub depends_on: Vec<String>,
    /// The effect of a parent that does not complete.
    pub on_parent_failure: OnParentFailure,
}

/// A parent or child of a job in a flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobReference {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: String,
}

/// A parent of a job, with its output.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ParentOutput {
    /// Its name in the flow, unless a server before 0.3 stored it.
    #[serde(rename = "ref", skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: String,
    /// Its state.
    pub state: JobState,
    /// Its result, or its last error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<Box<RawValue>>,
    /// Never set in a returned parent, because [`Jobs::parent_outputs`] fails instead.
    #[serde(skip_serializing)]
    output_error: Option<String>,
}

#[derive(Deserialize)]
struct Related<T> {
    jobs: Vec<T>,
    #[serde(default)]
    next_page_token: String,
    #[serde(default, with = "wire::number")]
    deleted_output_count: u64,
}

impl Related<ParentOutput> {
    /// Fails if an output is missing, because the child would otherwise compute with incomplete input.
    fn check_outputs(&self, child_id: &str) -> Result<(), Error> {
        if self.deleted_output_count > 0 {
            let reason = format!("lacks the outputs of deleted parents: {}", self.deleted_output_count);
            return Err(Error::OutputUnavailable { job_id: child_id.to_owned(), reason });
        }
        for parent in &self.jobs {
            if let Some(why) = &parent.output_error {
                return Err(Error::output_not_stored(&parent.id, why));
            }
        }
        Ok(())
    }
}

impl Jobs {
    /// Like [`Jobs::send_flow`], but returns only the jobs' IDs by reference.
    pub async fn flow(&self, jobs: &[FlowJob]) -> Result<BTreeMap<String, String>, Error> {
        Ok(self.send_flow(jobs).await?.ids)
    }

    /// Atomically sends up to 1,000 jobs that depend on each other.
    ///
    /// # Errors
    /// `job_conflict`, which names the existing job, if any job is refused; none is stored.
    pub async fn send_flow(&self, jobs: &[FlowJob]) -> Result<SentFlow, Error> {
        self.client.bounded(self.create_flow(jobs)).await
    }

    async fn create_flow(&self, jobs: &[FlowJob]) -> Result<SentFlow, Error> {
        let mut sent = jobs.to_vec();
        let mut ids = BTreeMap::new();
        for own in &mut sent {
            ids.insert(own.reference.clone(), own.job.id.get_or_insert_with(super::new_job_id).clone());
        }
        let call = self.environment_verb("flow", &Batch { jobs: &sent });
        let attempted = self.attempt::<SentFlow>(call, AfterUnknown::Retry).await;
        let is_conflict =
            attempted.result.as_ref().err().and_then(Error::code) == Some(&ErrorCode::JobConflict);
        // The retry may have conflicted with the first attempt. Flows are atomic, so any one job shows whether
        // it did. A generated ID is the best evidence, because no other request can have used it.
        if is_conflict
            && attempted.unknown.is_some()
            && let Some(witness) = jobs.iter().min_by_key(|own| own.job.id.is_some())
        {
            match self.get(&witness.queue, &ids[&witness.reference]).await {
                Ok(job) => return Ok(SentFlow { flow_id: job.flow_id, ids }),
                Err(error) if error.code() == Some(&ErrorCode::JobNotFound) => return attempted.result,
                Err(_) => {}
            }
        }
        attempted.finish().map(|flow| SentFlow { ids, ..flow })
    }

    /// Returns the jobs of a flow.
    ///
    /// # Errors
    /// `job_not_found` if none of them is stored.
    pub async fn get_flow(&self, id: &str) -> Result<Flow, Error> {
        self.client
            .fetch(Call::get(&format!("{}/{}", self.client.collection_path("jobFlows"), encode(id))))
            .await
    }

    /// Returns the jobs that a job of a flow depends on.
    pub async fn parents(&self, queue: &str, id: &str) -> Result<Vec<JobReference>, Error> {
        Ok(self.client.fetch::<Related<_>>(self.related(queue, id, "parents")).await?.jobs)
    }

    /// Returns the jobs that depend on a job of a flow.
    pub async fn children(&self, queue: &str, id: &str) -> Result<Vec<JobReference>, Error> {
        Ok(self.client.fetch::<Related<_>>(self.related(queue, id, "children")).await?.jobs)
    }

    /// Returns a job's stored parents with their outputs.
    ///
    /// # Errors
    /// [`Error::OutputUnavailable`] if a parent's output could not be stored, or was deleted with that parent. The
    /// others can still be read with [`Jobs::parents`] and [`Jobs::get`].
    pub async fn parent_outputs(&self, queue: &str, id: &str) -> Result<Vec<ParentOutput>, Error> {
        let pages = async {
            let (mut parents, mut token) = (Vec::new(), String::new());
            loop {
                let call = self.related(queue, id, "parents").query("include_outputs", "true");
                let page: Related<ParentOutput> = self.client.fetch(call.query("page_token", &token)).await?;
                page.check_outputs(id)?;
                parents.extend(page.jobs);
                token = page.next_page_token;
                if token.is_empty() {
                    return Ok(parents);
                }
            }
        };
        self.client.bounded(pages).await
    }

    fn related(&self, queue: &str, id: &str, relation: &str) -> Call {
        Call::get(&format!("{}/{relation}", self.job_path(queue, id)))
    }
}
