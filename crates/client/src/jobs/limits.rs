//! Rate limits and holds, which restrict when a queue's jobs start. A job that waits for one uses no attempt.

use std::fmt;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{JobQueue, Jobs};
use crate::error::Error;
use crate::wire;

/// The maximum number of job starts in a sliding window. Retries count as starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RateLimit {
    /// The number of starts. Range: 1 to 1,000,000.
    pub max: u32,
    /// The length of the window. Range: 1 s to 31 days.
    #[serde(with = "wire::some_duration")]
    pub per: Duration,
    /// Whether the limit applies to a job that resumes between its steps. Default: `true`.
    #[serde(default = "counted", skip_serializing_if = "Clone::clone")]
    pub count_resumes: bool,
}

fn counted() -> bool {
    true
}

impl RateLimit {
    /// Creates a limit of `max` starts in any window of the length `per`.
    pub fn new(max: u32, per: Duration) -> Self {
        Self { max, per, count_resumes: true }
    }
}

impl fmt::Display for RateLimit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.max, humantime::format_duration(self.per))
    }
}

/// The end of a hold, at most 14 days from now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub enum Hold {
    /// This long from now, on the server's clock.
    #[serde(rename = "delay", with = "wire::some_duration")]
    For(Duration),
    /// This time.
    #[serde(rename = "until", with = "wire::time")]
    Until(SystemTime),
}

/// The jobs to which a hold on a queue applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HoldScope<'a> {
    /// All jobs of the queue.
    Queue,
    /// The jobs of this group. If the queue's limit is per group, in all queues that use it.
    Group(&'a str),
    /// The jobs of all queues that use the queue's limit.
    Limit,
}

/// A group whose jobs do not start for a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HeldGroup {
    /// The group.
    pub id: String,
    /// When the hold ends.
    #[serde(with = "wire::time")]
    pub until: SystemTime,
}

/// Returns the request that sets a hold, or without one clears it.
pub(super) fn hold_body(hold: Option<Hold>) -> Value {
    hold.map_or_else(|| json!({ "clear": true }), |hold| json!(hold))
}

impl Jobs {
    /// Keeps a queue from starting jobs for a time. Active jobs continue, and a longer hold stays in effect.
    pub async fn hold(&self, queue: &str, hold: Hold) -> Result<JobQueue, Error> {
        self.set_hold(queue, HoldScope::Queue, Some(hold)).await
    }

    /// Ends a queue's hold. Succeeds if it has none.
    pub async fn clear_hold(&self, queue: &str) -> Result<JobQueue, Error> {
        self.set_hold(queue, HoldScope::Queue, None).await
    }

    /// Like [`Jobs::hold`], also for a group or the queue's limit. `None` ends that hold.
    ///
    /// # Errors
    /// `invalid_field` for [`HoldScope::Limit`] if the queue has no limit.
    pub async fn set_hold(
        &self,
        queue: &str,
        scope: HoldScope<'_>,
        hold: Option<Hold>,
    ) -> Result<JobQueue, Error> {
        let mut body = hold_body(hold);
        match scope {
            HoldScope::Queue => {}
            HoldScope::Group(group) => body["group_id"] = group.into(),
            HoldScope::Limit => body["limit"] = true.into(),
        }
        self.idempotent(self.verb(queue, "hold", &body)).await
    }
}
