//! Fetches jobs and changes their states.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::worker::Identity;
use super::{AfterUnknown, Job, Jobs};
use crate::client::Client;
use crate::error::{Error, ErrorCode};
use crate::wire;

/// The maximum number of active jobs per group, across all workers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GroupLimit {
    /// The limit for jobs whose tier is not listed. At least 1.
    pub default: u32,
    /// The limits by tier.
    pub tiers: BTreeMap<String, u32>,
}

impl GroupLimit {
    /// Creates the same limit for all tiers.
    pub fn new(default: u32) -> Self {
        Self { default, tiers: BTreeMap::new() }
    }
}

/// Options for [`Jobs::fetch`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FetchOptions {
    /// The maximum number of jobs, up to 1,000. Default: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_jobs: Option<u32>,
    /// How long to wait for the first job, up to 20 s. Default: 0.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub wait: Option<Duration>,
    /// Whether to fetch deferred jobs too.
    pub ignore_start_at: bool,
    /// The lowest priority to fetch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_priority: Option<i32>,
    /// The highest priority to fetch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_priority: Option<i32>,
    /// Skips the jobs of groups that have reached this limit. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_limit: Option<GroupLimit>,
    /// Skips the jobs of these groups.
    pub ignore_groups: Vec<String>,
    /// Added to each job's expiry, so that the worker can report its own timeout. Up to 60 s. Default: 0.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub grace: Option<Duration>,
    /// Allows the queue's jobs to be settled from SQL from now on.
    pub settled_by_sql: bool,
}

/// The jobs that a [`JobWorker`](super::JobWorker) takes. The default is every job that is ready.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct JobFilters {
    /// Whether to take deferred jobs too.
    pub ignore_start_at: bool,
    /// The lowest priority to take.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_priority: Option<i32>,
    /// The highest priority to take.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_priority: Option<i32>,
    /// Skips the jobs of groups that have reached this limit. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_limit: Option<GroupLimit>,
    /// Skips the jobs of these groups.
    pub ignore_groups: Vec<String>,
}

impl From<JobFilters> for FetchOptions {
    fn from(filters: JobFilters) -> Self {
        let JobFilters { ignore_start_at, min_priority, max_priority, group_limit, ignore_groups } = filters;
        Self { ignore_start_at, min_priority, max_priority, group_limit, ignore_groups, ..Self::default() }
    }
}

/// A job whose state is to change. [`Job::target`] returns one that is fenced to a fetched attempt.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct JobTarget {
    /// The job's ID.
    pub id: String,
    /// Skips the job unless it is active under this lease.
    #[serde(with = "wire::optional_number", skip_serializing_if = "Option::is_none")]
    pub lease_generation: Option<u64>,
    /// Skips the job unless it is active with this retry count. This is no fence: after a release, a rerun of
    /// a lost job or a restore, another attempt has the same count. Workers use `lease_generation`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_count: Option<u32>,
    /// The result or error to store: any JSON of up to 1 MiB. Only for completing and failing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<Box<RawValue>>,
    /// In place of `output`, why the result cannot be stored: 1 to 1,024 bytes. Only for completing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// How long until the job may run again, up to 100 years. Only for [`Jobs::release`], and for [`Jobs::fail`],
    /// where it replaces the retry delay.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
    /// Whether a fenced failure or release aborts the job's handler, as an unfenced one does. Other changes ignore
    /// it, and so do servers before 0.4.
    #[serde(skip)]
    pub abort: bool,
    /// Whether the job runs its steps again. Only for [`Jobs::retry`] and [`Jobs::resume`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub discard_steps: bool,
    /// The names of up to 1,000 failed or timed-out steps that run again, even if they are final. Only for
    /// [`Jobs::retry`], and not with `discard_steps`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<String>,
}

impl JobTarget {
    /// Creates an unfenced target, which applies to whichever attempt is current.
    pub fn new(id: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            lease_generation: None,
            retry_count: None,
            output: None,
            output_error: None,
            delay: None,
            abort: false,
            discard_steps: false,
            steps: Vec::new(),
        }
    }
}

#[derive(Serialize)]
struct Fetch<'a> {
    include_metadata: bool,
    #[serde(flatten)]
    options: &'a FetchOptions,
    #[serde(flatten)]
    numbered: Option<Numbered<'a>>,
}

/// The fields by which a worker can abandon a fetch.
#[derive(Serialize)]
pub(super) struct Numbered<'a> {
    pub(super) worker: &'a Identity,
    pub(super) fetch_number: u64,
}

#[derive(Deserialize)]
struct Fetched {
    jobs: Vec<Job>,
}

#[derive(Serialize)]
struct Change<'a> {
    jobs: Vec<Item<'a>>,
    #[serde(flatten)]
    flags: BTreeMap<&'a str, bool>,
}

#[derive(Serialize)]
struct Item<'a> {
    #[serde(flatten)]
    job: &'a JobTarget,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    abort: bool,
}

impl<'a> Change<'a> {
    fn new(jobs: &'a [JobTarget], flag: Option<&'a str>, may_abort: bool) -> Self {
        let jobs = jobs.iter().map(|job| Item { job, abort: may_abort && job.abort }).collect();
        Self { jobs, flags: flag.map(|name| (name, true)).into_iter().collect() }
    }
}

#[derive(Deserialize)]
pub(super) struct Affected {
    pub(super) ids: Vec<String>,
}

/// Each change of state takes up to 1,000 targets and returns the IDs of the jobs that changed. Unknown jobs,
/// jobs in another state and stale leases are skipped. If a response is lost, the retry can skip jobs that the
/// first attempt changed.
impl Jobs {
    /// Leases jobs by descending priority, then in creation order or, in a fair queue, by group in turn.
    pub async fn fetch(&self, queue: &str, options: &FetchOptions) -> Result<Vec<Job>, Error> {
        let call = self.verb(queue, "fetch", &Fetch { include_metadata: true, options, numbered: None });
        let wait = options.wait.unwrap_or_default().min(crate::call::BULK_RESPONSE_TIMEOUT);
        Ok(self.at_most_once::<Fetched>(call.within(Client::long_poll_timeout(wait))).await?.jobs)
    }

    /// Sends one fetch request, without retries.
    pub(super) async fn fetch_once(
        &self,
        queue: &str,
        options: &FetchOptions,
        numbered: Option<Numbered<'_>>,
        timeout: Duration,
    ) -> Result<Vec<Job>, Error> {
        let call = self.verb(queue, "fetch", &Fetch { include_metadata: true, options, numbered });
        Ok(self.client.fetch_once::<Fetched>(call.within(timeout)).await?.jobs)
    }

    /// Sends one request that changes a job, without retries. Returns whether the job changed.
    pub(super) async fn change_once(
        &self,
        queue: &str,
        (verb, flag): (&str, Option<&str>),
        job: &JobTarget,
        timeout: Duration,
    ) -> Result<bool, Error> {
        let call = self.verb(queue, verb, &Change::new(std::slice::from_ref(job), flag, false));
        Ok(!self.client.fetch_once::<Affected>(call.within(timeout)).await?.ids.is_empty())
    }

    /// Completes active jobs.
    pub async fn complete(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "complete", jobs, None).await
    }

    /// Completes jobs that are active or still queued.
    pub async fn complete_queued(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "complete", jobs, Some("include_queued")).await
    }

    /// Fails jobs. Those with retries left are queued again.
    pub async fn fail(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "fail", jobs, None).await
    }

    /// Fails jobs and skips their remaining retries.
    pub async fn fail_terminally(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "fail", jobs, Some("terminal")).await
    }

    /// Sends heartbeats for active jobs. This does not extend `expire_in`.
    pub async fn touch(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "touch", jobs, None).await
    }

    /// Returns active jobs to the queue without using an attempt.
    pub async fn release(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "release", jobs, None).await
    }

    /// Cancels queued or active jobs.
    pub async fn cancel(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "cancel", jobs, None).await
    }

    /// Queues cancelled jobs again.
    ///
    /// # Errors
    /// `job_conflict` if that would violate the queue's policy; nothing changes.
    pub async fn resume(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "resume", jobs, None).await
    }

    /// Queues failed jobs again and raises their `retry_limit` by one.
    ///
    /// # Errors
    /// `job_conflict` if that would violate the queue's policy, and `invalid_field` if a job has no failed step with a
    /// name in [`JobTarget::steps`]; nothing changes.
    pub async fn retry(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "retry", jobs, None).await
    }

    /// Deletes jobs in any state.
    pub async fn delete(&self, queue: &str, jobs: &[JobTarget]) -> Result<Vec<String>, Error> {
        self.change(queue, "delete", jobs, None).await
    }

    async fn change(
        &self,
        queue: &str,
        verb: &str,
        jobs: &[JobTarget],
        flag: Option<&str>,
    ) -> Result<Vec<String>, Error> {
        // A retry count is not enough: a released job is fetched again with the same one.
        let is_fenced = jobs.iter().all(|job| job.lease_generation.is_some());
        let after = if is_fenced { AfterUnknown::Retry } else { AfterUnknown::Stop };
        let mut aborts = matches!(verb, "fail" | "release") && jobs.iter().any(|job| job.abort);
        loop {
            let call = self.verb(queue, verb, &Change::new(jobs, flag, aborts));
            match self.attempt::<Affected>(call, after).await.finish() {
                // Servers before 0.4 reject `abort`.
                Err(error) if aborts && error.code() == Some(&ErrorCode::UnknownField) => aborts = false,
                result => return result.map(|affected| affected.ids),
            }
        }
    }
}
