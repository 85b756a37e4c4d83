//! Circuit breakers, which keep a queue's jobs from using their retries during an outage.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{JobQueue, Jobs};
use crate::error::Error;
use crate::wire;
use crate::words::words;

/// The settings of a queue's circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CircuitBreaker {
    /// The number of different jobs that open it by failing alike, with no success between.
    /// Range: 2 to 100. Default: 5.
    pub failures: u32,
    /// The longest that it stays open. Range: 1 s to 14 days. Default: 1 hour.
    #[serde(with = "wire::some_duration")]
    pub max_open: Duration,
}

impl Default for CircuitBreaker {
    fn default() -> Self {
        Self { failures: 5, max_open: Duration::from_secs(3_600) }
    }
}

words! {
    /// The state of a breaker that is not closed.
    BreakerState {
        /// Only probes start, and failures use no retry.
        Open "open",
        /// A probe has succeeded, and jobs resume gradually.
        Recovering "recovering",
        /// `max_open` has passed, so jobs run and use their retries.
        Expired "expired",
    }
}

/// The breaker of a queue, or of one of its groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Breaker {
    /// The group, unless it applies to the whole queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_id: Option<String>,
    /// Its state.
    pub state: BreakerState,
    /// The error that opened it.
    pub error: String,
    /// When it opened.
    #[serde(with = "wire::time")]
    pub open_time: SystemTime,
    /// When the next job may start as a probe.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub next_probe_time: Option<SystemTime>,
}

impl Jobs {
    /// Closes the breaker of one `group`, or without it all of a queue's breakers. Succeeds if none is open.
    pub async fn close_breaker(&self, queue: &str, group: Option<&str>) -> Result<JobQueue, Error> {
        let body = group.map_or_else(|| json!({}), |group| json!({ "group_id": group }));
        self.idempotent(self.verb(queue, "closeBreaker", &body)).await
    }
}
