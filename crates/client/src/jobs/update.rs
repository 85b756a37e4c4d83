//! Updates queued jobs.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{JobGroup, JobOptions, Jobs, Refusal};
use crate::error::Error;
use crate::wire;
use crate::words::words;

words! {
    /// Which of a key's queued jobs an update changes.
    Matching {
        /// The one that was created last.
        Newest "newest",
        /// The one that was created first.
        Oldest "oldest",
        /// All of them.
        All "all",
    }
}

/// Changes to a queued job. `None` keeps the current value.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct JobChanges {
    /// The new payload; JSON `null` clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// The new priority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// When the job may start. Excludes `delay`.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub start_at: Option<SystemTime>,
    /// How long from now the job may start.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
    /// The new concurrency key; `Some(None)` clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<Option<JobGroup>>,
    /// The key of the job that an upsert by ID creates. An existing job's key cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub singleton_key: Option<String>,
    /// The trace context of the job that an upsert creates. An existing job keeps its own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub trace_context: BTreeMap<String, String>,
    /// The options to change.
    #[serde(flatten)]
    pub options: JobOptions,
}

/// A selection of queued jobs and the changes to them.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct JobUpdate {
    /// Selects the job with this ID. Excludes `singleton_key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Selects jobs with this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub singleton_key: Option<String>,
    /// Which of the key's jobs to change. Default: [`Matching::Newest`].
    #[serde(rename = "match", skip_serializing_if = "Option::is_none")]
    pub matching: Option<Matching>,
    /// Whether to send a job if none matches.
    pub upsert: bool,
    /// The changes.
    pub job: JobChanges,
}

impl JobUpdate {
    /// Creates an update of the job with this ID.
    pub fn by_id(id: impl Into<String>, job: JobChanges) -> Self {
        Self { id: Some(id.into()), job, ..Self::default() }
    }

    /// Creates an update of the newest queued job with this key.
    pub fn by_key(key: impl Into<String>, job: JobChanges) -> Self {
        Self { singleton_key: Some(key.into()), job, ..Self::default() }
    }
}

/// The result of an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobsUpdated {
    /// The IDs of the jobs that were changed or created.
    pub ids: Vec<String>,
    /// The number of jobs changed.
    pub updated_count: u64,
    /// The number of jobs created by an upsert.
    pub inserted_count: u64,
    /// Why an upsert did not create a job.
    #[serde(flatten)]
    pub refusal: Option<Refusal>,
}

impl Jobs {
    /// Updates jobs that are in the state created or retry. Other jobs do not match.
    pub async fn update(&self, queue: &str, update: &JobUpdate) -> Result<JobsUpdated, Error> {
        self.at_most_once(self.verb(queue, "update", update)).await
    }
}
