//! The explanation in a queue's status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::value::Time;

/// Why messages are, or are not, being delivered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Why {
    /// A machine-readable reason, such as `empty`, `paused`, `all_delayed` or `leased_limit`.
    pub reason: String,
    /// A human-readable explanation.
    pub detail: String,
    /// When the reason began to apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// When it will stop applying, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
}
