//! Named limits, holds and circuit breakers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::value::{Span, Time};
use crate::words::BreakerState;

/// A rate and a concurrency that job queues share.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Limit {
    /// Its name within its environment.
    pub name: String,
    /// The highest total cost of the starts in any window. Without a rate, it is 10^12 per second.
    pub max: u64,
    /// The length of the window.
    pub per: Span,
    /// Whether each group has its own window.
    pub per_group: bool,
    /// Whether it applies to a job that resumes between its steps.
    pub count_resumes: bool,
    /// The most active jobs in all its queues.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The same for each group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_concurrency: Option<u32>,
    /// With either, its active jobs, including aborted ones whose handlers are still stopping.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active: Option<u64>,
    /// The queues that use it.
    pub queues: Vec<String>,
    /// The total cost in its window, or with `per_group` in the fullest one.
    pub used: u64,
    /// With `per_group`, the 10 fullest of its first 1,000 groups, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<LimitGroup>>,
    /// The end of its hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_until: Option<Time>,
    /// Its first 100 held groups, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_groups: Option<Vec<HeldGroup>>,
}

/// An environment's limits.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LimitList {
    /// The limits, sorted by name.
    pub limits: Vec<Limit>,
}

/// One group's use of a limit.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LimitGroup {
    /// The group.
    pub id: String,
    /// The total cost in its window.
    pub used: u64,
}

/// A group whose jobs do not start.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HeldGroup {
    /// The group.
    pub id: String,
    /// The end of its hold.
    pub until: Time,
}

/// The settings of a queue's circuit breaker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CircuitBreaker {
    /// The jobs that must fail alike in a row.
    pub failures: u32,
    /// The longest time that it stays open.
    pub max_open: Span,
}

/// A circuit breaker that has opened and has not closed yet.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Breaker {
    /// The group that it covers. Absent if it covers the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_id: Option<String>,
    /// Its state.
    pub state: BreakerState,
    /// Its latest error. Empty once that job is deleted.
    pub error: String,
    /// When it opened.
    pub open_time: Time,
    /// When it next lets a job through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_probe_time: Option<Time>,
}
