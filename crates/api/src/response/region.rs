//! The regions of an installation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The regions that a server knows.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RegionList {
    /// Its own region, then the others by name. Empty without `--region`.
    pub regions: Vec<Region>,
}

/// A region, as one server sees it. The optional fields need `events:read` on the whole server.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Region {
    /// The name in `/r/REGION`.
    pub id: String,
    /// `local` for the server's own region, otherwise `up`, `down`, or `unknown` before the first health check.
    pub state: String,
    /// Whether the server holds its sends while it is down.
    pub defers: bool,
    /// Where its requests are forwarded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Why it is down, or why sends cannot be relocated to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The sends that wait to be relocated to it. Absent if they cannot be counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deferred_count: Option<u64>,
    /// The deferred sends that it refused, which are dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_count: Option<u64>,
    /// The deferred sends that have ever expired before they were relocated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expired_count: Option<u64>,
}
