//! The topic, consumer group and partition resources.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::queue::{Backoff, Condition, LostLease, QueueMeta, Why};
use crate::wire;

/// A topic as returned by the server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// `orgs/{org}/projects/{project}/envs/{env}/topics/{topic}`.
    pub name: String,
    /// A unique ID that is never reused, even if the resource is recreated with the same name.
    pub uid: String,
    /// The resource's metadata.
    pub meta: QueueMeta,
    /// The policies, with defaults filled in.
    pub spec: TopicSpec,
    /// Message counts and health.
    pub status: TopicStatus,
}

/// A partition: a separate log within a topic, with that topic's policies.
pub type Partition = Topic;

impl Topic {
    /// Returns the ID, the last segment of the name.
    pub fn id(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or(&self.name)
    }
}

/// The policies of a topic. On creation, `None` selects the default. See also `docs/reference/topics.md`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicSpec {
    /// How long a message is kept after it is sent. Range: 60 s to 14 days. Default: 7 days.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub retention: Option<Duration>,
    /// The delay for sends that specify none. Range: 0 to 12 h, and less than `retention`. Default: 0.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
    /// Fields that are newer than this client.
    #[serde(flatten)]
    pub others: BTreeMap<String, Value>,
}

/// The status of a topic. Counts are exact and cover all partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStatus {
    /// The generation of the spec in effect.
    #[serde(with = "wire::number")]
    pub observed_generation: u64,
    /// Health conditions.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The number of visible messages.
    #[serde(with = "wire::number")]
    pub ready_count: u64,
    /// The number of messages waiting for a delay to end.
    #[serde(with = "wire::number")]
    pub delayed_count: u64,
}

/// A consumer group as returned by the server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Group {
    /// `orgs/{org}/projects/{project}/envs/{env}/topics/{topic}/groups/{group}`.
    pub name: String,
    /// A unique ID that is never reused, even if the resource is recreated with the same name.
    pub uid: String,
    /// The resource's metadata.
    pub meta: QueueMeta,
    /// The policies, with defaults filled in. `at_limit` is in [`GroupSpec::others`] only if it is not the default.
    #[serde(deserialize_with = "without_default_at_limit")]
    pub spec: GroupSpec,
    /// Message counts and health.
    pub status: GroupStatus,
}

/// Keeps `others` empty for a group with default policies, as programs written for the released client expect.
fn without_default_at_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<GroupSpec, D::Error> {
    let mut spec = GroupSpec::deserialize(deserializer)?;
    spec.others.retain(|name, value| name != "at_limit" || value != "dead_letter_set");
    Ok(spec)
}

impl Group {
    /// Returns the ID, the last segment of the name.
    pub fn id(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or(&self.name)
    }
}

/// The policies of a consumer group. On creation, `None` selects the default. See also
/// `docs/reference/topics.md`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupSpec {
    /// The lease duration, unless a lease request overrides it. Range: 1 s to 12 h. Default: 60 s.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub visibility_timeout: Option<Duration>,
    /// The maximum number of attempts per message. Range: 1 to 100. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deliveries: Option<u32>,
    /// What `max_deliveries` counts: `deliveries` (default) or `failures`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_counts: Option<String>,
    /// How expired leases are handled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_lease: Option<LostLease>,
    /// The delay before a failed message is retried. Default: retry immediately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<Backoff>,
    /// Whether ready messages are ordered by when they became `visible` (default) or were `sent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    /// Whether to deliver new messages before retries. Default: `true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fresh_first: Option<bool>,
    /// The maximum number of messages in flight across all workers, enforced exactly. Range: 1 to 1,000,000.
    /// Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_max: Option<u32>,
    /// A cap on concurrent leases that bounds server memory. Range: 1 to 1,000,000. Default: 100,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leased_max: Option<u32>,
    /// Further fields. `at_limit` and `dead_letter_queue` go here, and mean what they do in a
    /// [`QueueSpec`](crate::QueueSpec).
    #[serde(flatten)]
    pub others: BTreeMap<String, Value>,
}

/// The status of a consumer group. Counts are exact, with read-your-writes consistency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The generation of the spec in effect.
    #[serde(with = "wire::number")]
    pub observed_generation: u64,
    /// Health conditions.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// The number of messages available for delivery.
    #[serde(with = "wire::number")]
    pub ready_count: u64,
    /// The number of messages in flight.
    #[serde(with = "wire::number")]
    pub leased_count: u64,
    /// The number of failed messages waiting for a retry.
    #[serde(with = "wire::number")]
    pub delayed_count: u64,
    /// Whether delivery is paused.
    pub paused: bool,
    /// Why messages are or are not being delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<Why>,
}

impl GroupStatus {
    /// Returns the number of ready, delayed and leased messages.
    pub fn unfinished_count(&self) -> u64 {
        self.ready_count + self.delayed_count + self.leased_count
    }
}

/// A consumer group whose status includes its dead letters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupDetail {
    /// `orgs/{org}/projects/{project}/envs/{env}/topics/{topic}/groups/{group}`.
    pub name: String,
    /// A unique ID that is never reused, even if the resource is recreated with the same name.
    pub uid: String,
    /// The resource's metadata.
    pub meta: QueueMeta,
    /// The policies, with defaults filled in.
    pub spec: GroupSpec,
    /// Message counts and health.
    pub status: GroupDetailStatus,
}

impl GroupDetail {
    /// Returns the ID, the last segment of the name.
    pub fn id(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or(&self.name)
    }
}

/// The status of a [`GroupDetail`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupDetailStatus {
    /// The health and the counts of unfinished messages.
    #[serde(flatten)]
    pub delivery: GroupStatus,
    /// The number of messages in the dead-letter set.
    #[serde(default, with = "wire::number")]
    pub dead_letter_count: u64,
}

/// One page of consumer groups with their dead-letter counts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupDetailPage {
    /// The groups on this page.
    pub groups: Vec<GroupDetail>,
    /// The token for the next page; empty on the last page.
    #[serde(default)]
    pub next_page_token: String,
}

/// One page of topics.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicPage {
    /// The topics on this page.
    pub topics: Vec<Topic>,
    /// The token for the next page; empty on the last page.
    #[serde(default)]
    pub next_page_token: String,
}

/// One page of consumer groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupPage {
    /// The groups on this page.
    pub groups: Vec<Group>,
    /// The token for the next page; empty on the last page.
    #[serde(default)]
    pub next_page_token: String,
}

/// One page of partitions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionPage {
    /// The partitions on this page.
    pub partitions: Vec<Partition>,
    /// The token for the next page; empty on the last page.
    #[serde(default)]
    pub next_page_token: String,
}
