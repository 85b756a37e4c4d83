//! The steps that a job has stored, and the signals for which it waits.

use std::time::SystemTime;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::{AfterUnknown, JobCall, Jobs};
use crate::call::Call;
use crate::error::Error;
use crate::wire;
use crate::words::words;

words! {
    /// The kind of a step.
    StepKind {
        /// Code that has run.
        Run "run",
        /// A wait for a time.
        Sleep "sleep",
        /// A wait for a signal.
        Wait "wait",
        /// A signal that was sent to the job.
        Signal "signal",
        /// A wait for the jobs that it sends.
        Call "call",
    }
}

words! {
    /// The state of a step.
    StepState {
        /// It has run, slept, received its signal or been received.
        Completed "completed",
        /// It has not ended.
        Pending "pending",
        /// No signal came before the deadline.
        TimedOut "timed_out",
        /// It is a run that threw an error.
        Failed "failed",
        /// It is a sleep or a wait that the handler no longer wants.
        Cancelled "cancelled",
    }
}

/// A step, a sleep, a wait or a signal.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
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
    /// Whether the job's next run repeats it instead of getting its outcome.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
    /// What a run returned, or the data of a wait's signal or of a pending signal.
    #[serde(default, deserialize_with = "keep_null", skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// When it started.
    #[serde(with = "wire::time")]
    pub start_time: SystemTime,
    /// When it ended.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub end_time: Option<SystemTime>,
    /// When a sleep ends, a wait times out or a run is tried again.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub deadline: Option<SystemTime>,
    /// The position at which the handler received its outcome, from 1, or 0 if it has not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<u32>,
    /// Data that only workers interpret.
    #[serde(default, deserialize_with = "keep_null", skip_serializing_if = "Option::is_none")]
    pub replay: Option<Box<RawValue>>,
    /// What the last try of a run threw.
    #[serde(default, deserialize_with = "keep_null", skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<RawValue>>,
    /// How often a run has been tried, if it has ever failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tries: Option<u32>,
    /// How many of those tries count as no retry, because a circuit breaker was open or a manual retry followed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tries_refunded: Option<u32>,
    /// Whether it is a failure that only a manual retry can supersede.
    #[serde(rename = "final", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
    /// When a wait's signal was sent.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub signal_time: Option<SystemTime>,
    /// The number of a wait's signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal_number: Option<u32>,
    /// The progress of a call. With one child, its `result` is that child's outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<JobCall>,
    /// Whether a workflow's run may omit it, because a manual retry has named a step that came before it.
    #[serde(rename = "optional", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_optional: bool,
    /// Whether it is a pending signal that a worker's schema has refused.
    #[serde(rename = "refused", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_refused: bool,
}

/// The workflow that stored a job's first step. The job goes only to workers that run at least this version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobWorkflow {
    /// The name of its task.
    pub name: String,
    /// Its version at that time.
    pub version: u32,
}

fn keep_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

/// The sleep, wait or retry delay of a suspended job that ends first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobWait {
    /// A sleep, a wait, or a run that waits for its next try.
    pub kind: StepKind,
    /// Its name.
    pub name: String,
    /// When it ends. A wait without a timeout has none.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub deadline: Option<SystemTime>,
    /// The name of a workflow's sleep beside it, if that ends first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sleep: Option<String>,
}

/// A signal to send.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NewSignal {
    /// The name for which the job waits: 1 to 255 bytes.
    pub name: String,
    /// What the wait returns: any JSON of up to 1 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// Skips the signal if the job has one with this name and key. Default: a new key for each call.
    pub idempotency_key: Option<String>,
}

impl NewSignal {
    /// Creates a signal without data.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), data: None, idempotency_key: None }
    }
}

/// The result of [`Jobs::send_signal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SentSignal {
    /// False if the job already had a signal with this name and idempotency key.
    pub created: bool,
    /// The queue of the job that has the signal.
    pub queue: String,
    /// That job. After a redrive it is the new one.
    pub id: String,
}

#[derive(Deserialize)]
struct Page {
    steps: Vec<JobStep>,
    next_page_token: String,
}

impl Jobs {
    /// Sends a signal, which is kept until the job waits for its name. A finished job refuses it with `invalid_state`.
    pub async fn send_signal(&self, queue: &str, id: &str, signal: &NewSignal) -> Result<SentSignal, Error> {
        let mut keyed = signal.clone();
        keyed.idempotency_key.get_or_insert_with(crate::new_idempotency_key);
        let call = Call::harmless(&format!("{}:signal", self.job_path(queue, id))).json(&keyed);
        let mut sent: SentSignal = self.attempt(call, AfterUnknown::Retry).await.finish()?;
        // Only an earlier attempt of this call can have used a new key.
        sent.created |= signal.idempotency_key.is_none();
        Ok(sent)
    }

    /// Returns a job's steps and signals, in the order in which they were stored.
    pub async fn steps(&self, queue: &str, id: &str) -> Result<Vec<JobStep>, Error> {
        let first = Call::get(&format!("{}/steps", self.job_path(queue, id)));
        // `fetch_all` would not keep the exact text of the results.
        let pages = async {
            let (mut steps, mut call) = (Vec::new(), first.clone());
            loop {
                let page: Page = self.client.fetch(call).await?;
                steps.extend(page.steps);
                if page.next_page_token.is_empty() {
                    return Ok(steps);
                }
                call = first.clone().query("page_token", &page.next_page_token);
            }
        };
        self.client.bounded(pages).await
    }
}
