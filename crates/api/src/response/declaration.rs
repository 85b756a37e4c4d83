//! What workers have declared for a job queue, and the results of declaring it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What workers have declared for a job queue. Options have the form in which they were sent.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobDeclaration {
    /// The queue's declared options.
    pub options: BTreeMap<String, Value>,
    /// The options of each named task.
    pub tasks: BTreeMap<String, BTreeMap<String, Value>>,
    /// The settings in which an operator overrides the declaration or its defaults.
    pub overrides: Vec<String>,
}

/// The result of a declaration.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct JobsDeclared {
    /// The result for each queue, in the order of the request.
    pub results: Vec<DeclaredQueue>,
}

/// The result of declaring one queue.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DeclaredQueue {
    /// The queue.
    pub queue: String,
    /// Whether it was created.
    pub created: bool,
    /// What is not as declared, for the worker's log.
    pub warnings: Vec<String>,
}
