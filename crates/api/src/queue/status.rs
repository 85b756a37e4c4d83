//! Queue status. Output only.

use serde::{Serialize, Serializer};

use super::{as_string, as_time};
use crate::response::Why;

/// A queue's state and counts. The counts are exact and include the caller's own writes. Fields that do not
/// apply to a topic, group or partition are omitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct QueueStatus {
    /// The generation of the spec that is in effect.
    #[serde(serialize_with = "as_string")]
    pub observed_generation: u64,
    /// Conditions, by type.
    pub conditions: Vec<Condition>,
    /// Messages available to lease. For a topic or partition, the visible messages.
    #[serde(serialize_with = "as_string")]
    pub ready_count: u64,
    /// Leased messages.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_optional_count")]
    pub leased_count: Option<u64>,
    /// Messages whose delay has not ended.
    #[serde(serialize_with = "as_string")]
    pub delayed_count: u64,
    /// Messages out of attempts.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_optional_count")]
    pub dead_letter_count: Option<u64>,
    /// Settled messages that are still kept.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_optional_count")]
    pub finished_count: Option<u64>,
    /// Whether delivery is paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// The reason that no messages are being delivered, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<Why>,
}

/// One aspect of a queue's health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Condition {
    /// `Ready`, `Reconciling` or `Stalled`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether it holds.
    pub status: ConditionStatus,
    /// A machine-readable reason.
    pub reason: String,
    /// A human-readable explanation.
    pub message: String,
    /// When the status last changed, in Unix milliseconds.
    #[serde(serialize_with = "as_time")]
    pub last_transition_time: i64,
}

/// Whether a condition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum ConditionStatus {
    /// The condition does not hold.
    False,
    /// The condition holds.
    True,
    /// The condition has not been evaluated yet.
    Unknown,
}

fn as_optional_count<S: Serializer>(count: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    match count {
        Some(count) => as_string(count, serializer),
        None => serializer.serialize_none(),
    }
}
