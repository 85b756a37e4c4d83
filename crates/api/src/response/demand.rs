//! The figure by which workers are scaled.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The work that queues could be running: what is active, plus what pauses and limits would let start.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Demand {
    /// The sum over `queues`.
    pub demand: u64,
    /// The demand of each queue or group that exists, by name.
    pub queues: BTreeMap<String, u64>,
    /// The names that do not exist. That is no error, because a queue may be created by its first send.
    pub missing: Vec<String>,
}
