//! The queue resource. Topics, groups and partitions have the same shape with fewer settings and counts,
//! selected by [`Kind`](crate::name::Kind).
//!
//! Parsing yields a [`QueueBody`] without defaults, so an update can detect omitted fields. Output-only
//! fields (`uid`, `status`, timestamps, generation) are ignored, so a client can send back what it read.

mod list;
mod read;
mod spec;
mod status;
mod update;

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

use crate::name::ResourceName;
use crate::time;

pub use list::{LIST_PARAMETERS, ListQueuesRequest, render_queues};
pub(crate) use read::{
    AT_LIMIT, BACKOFF_NAMES, GROUP_NAMES, LIMIT_COUNTS, LOST_LEASE_NAMES, META_NAMES, QUEUE_NAMES,
    QUEUE_ORDER, STARTS, check_key, spec_names,
};
pub use read::{QueueBody, Start};
pub use spec::{AtLimit, Backoff, LimitCounts, LostLease, QueueOrder, QueueSpec, Thousandths};
pub use status::{Condition, ConditionStatus, QueueStatus};
pub use update::{Naming, QueueUpdate, UpdateMask};

/// The queue resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Queue {
    /// `orgs/{o}/projects/{p}/envs/{e}/queues/{q}`, or that of a topic, a group or a partition.
    #[serde(serialize_with = "as_string")]
    pub name: ResourceName,
    /// A unique ID that is never reused, even if a queue is recreated with the same name.
    pub uid: String,
    /// The metadata.
    pub meta: QueueMeta,
    /// The settings, with defaults filled in.
    pub spec: QueueSpec,
    /// The current state and counts.
    pub status: QueueStatus,
}

/// A resource's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct QueueMeta {
    /// Incremented whenever the spec changes.
    #[serde(serialize_with = "as_string")]
    pub generation: u64,
    /// A version tag that changes whenever the resource does.
    pub etag: String,
    /// When it was created, in Unix milliseconds.
    #[serde(serialize_with = "as_time")]
    pub create_time: i64,
    /// When it was last changed, in Unix milliseconds.
    #[serde(serialize_with = "as_time")]
    pub update_time: i64,
    /// A human-readable name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// Key-value pairs that list filters can select on.
    pub labels: BTreeMap<String, String>,
    /// Free-form key-value pairs for tools.
    pub annotations: BTreeMap<String, String>,
}

impl Queue {
    /// Renders the resource as JSON.
    pub fn render(&self) -> String {
        serde_json::to_string(self).expect("strings, numbers and maps with string keys serialize")
    }
}

/// Serializes a 64-bit integer or a name as a JSON string.
pub(crate) fn as_string<T: ToString, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&value.to_string())
}

pub(crate) fn as_time<S: Serializer>(millis: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&time::render(*millis))
}
