//! The progress and logs of an active job. Every report is fenced by the lease generation.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::work::Affected;
use super::{AfterUnknown, Jobs};
use crate::error::Error;
use crate::wire;

/// Progress and log lines to store. Handlers use [`ActiveJob`](super::ActiveJob), which combines them.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct JobReport {
    /// The job's ID.
    pub id: String,
    /// The lease of the attempt that reports.
    #[serde(with = "wire::number")]
    pub lease_generation: u64,
    /// Makes retries safe: the server ignores a report unless its number is the highest of its lease so far.
    /// At least 1. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// Replaces the job's progress: any JSON but `null`, of up to 4,096 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<RawValue>>,
    /// Up to 1,000 lines to append. The server truncates each at 4,096 bytes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logs: Vec<String>,
    /// The number of lines that the caller has dropped since its previous report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dropped_count: Option<u32>,
    /// Up to 1,000 chunks to append to the job's stream. They need `number`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub chunks: Vec<NewChunk>,
}

/// A value for a job's viewers. The job's next run discards it.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NewChunk {
    /// Any JSON of up to 64 KiB.
    pub data: Box<RawValue>,
}

impl NewChunk {
    /// Creates a chunk.
    pub fn new(data: Box<RawValue>) -> Self {
        Self { data }
    }
}

impl JobReport {
    /// Creates an empty report for one attempt.
    pub fn new(id: impl Into<String>, lease_generation: u64) -> Self {
        Self {
            id: id.into(),
            lease_generation,
            number: None,
            progress: None,
            logs: Vec::new(),
            dropped_count: None,
            chunks: Vec::new(),
        }
    }
}

/// A line of a job's log. The server keeps the newest 1,000 lines or 64 KiB, over all attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogLine {
    /// When the server received it.
    #[serde(with = "wire::time")]
    pub time: SystemTime,
    /// The number of the attempt that wrote it.
    pub attempt: u64,
    /// The text.
    pub text: String,
}

impl Jobs {
    /// Stores progress and log lines, and returns whether the lease was still held. This is not a heartbeat.
    ///
    /// A report is still stored after another client has aborted the attempt, until the job starts again. It is not
    /// stored after an expiry or the worker's own settlement.
    pub async fn report(&self, queue: &str, report: &JobReport) -> Result<bool, Error> {
        let after = if report.number.is_some() { AfterUnknown::Retry } else { AfterUnknown::Stop };
        let affected: Affected = self.attempt(self.verb(queue, "report", report), after).await.finish()?;
        Ok(!affected.ids.is_empty())
    }

    /// Like [`Jobs::report`], without retries.
    pub(super) async fn report_once(
        &self,
        queue: &str,
        report: &JobReport,
        timeout: Duration,
    ) -> Result<bool, Error> {
        let call = self.verb(queue, "report", report).within(timeout);
        Ok(!self.client.fetch_once::<Affected>(call).await?.ids.is_empty())
    }
}
