//! The queue resource: metadata, policies and status.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::wire;

/// A queue as returned by the server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Queue {
    /// `orgs/{org}/projects/{project}/envs/{env}/queues/{queue}`.
    pub name: String,
    /// A unique ID that is never reused, even if the queue is recreated with the same name.
    pub uid: String,
    /// The resource's metadata.
    pub meta: QueueMeta,
    /// The policies, with defaults filled in.
    pub spec: QueueSpec,
    /// Message counts and health.
    pub status: QueueStatus,
}

impl Queue {
    /// Returns the queue's ID, the last segment of its name.
    pub fn id(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or(&self.name)
    }
}

/// The metadata of a queue, topic or group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueMeta {
    /// A version number, incremented whenever the spec changes.
    #[serde(with = "wire::number")]
    pub generation: u64,
    /// A tag for conditional updates. It changes whenever the resource does.
    pub etag: String,
    /// When the resource was created.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// When the resource was last updated.
    #[serde(with = "wire::time")]
    pub update_time: SystemTime,
    /// A human-readable name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// Key-value pairs that list filters can match.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Key-value pairs for tools to store their own data.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
}

/// The policies of a queue. On creation, `None` selects the default. See also `docs/reference/queues.md`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueSpec {
    /// The lease duration, unless a lease request overrides it. Range: 1 s to 12 h. Default: 30 s.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub visibility_timeout: Option<Duration>,
    /// The maximum number of attempts per message. Range: 1 to 100. Default: 5.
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
    /// What happens to a message that is out of attempts if there is no `dead_letter_queue`:
    /// `dead_letter_set` (default) or `drop`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_limit: Option<String>,
    /// A queue in the same environment that receives messages that are out of attempts. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_queue: Option<String>,
    /// Whether ready messages are ordered by when they became `visible` (default) or were `sent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    /// Whether to deliver new messages before retries. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fresh_first: Option<bool>,
    /// The maximum number of messages in flight across all workers, enforced exactly. Range: 1 to 1,000,000.
    /// Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_max: Option<u32>,
    /// A cap on concurrent leases that bounds server memory. Range: 1 to 1,000,000. Default: 100,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leased_max: Option<u32>,
    /// How long a message is kept after it is sent. Range: 60 s to 14 days. Default: 4 days.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub retention: Option<Duration>,
    /// How long an acknowledged message is kept. Range: 0 to 14 days. Default: 0.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub finished_retention: Option<Duration>,
    /// The delay for sends that specify none. Range: 0 to 12 h, and less than `retention`. Default: 0.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
    /// Fields that are newer than this client.
    #[serde(flatten)]
    pub others: BTreeMap<String, Value>,
}

/// The policy for leases that expire without an ack or nack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LostLease {
    /// Whether an expired lease counts as a failed attempt. Default: `true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spends_attempt: Option<bool>,
    /// The number of consecutive expired leases after which a message is out of attempts. Range: 0 to 100.
    /// Default: 0, meaning no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_a_row_max: Option<u32>,
    /// Whether backoff applies, as it does after a nack. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backs_off: Option<bool>,
}

/// Exponential backoff: `initial` × `factor`^(failures − 1), capped at `max`, then multiplied by jitter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backoff {
    /// The delay after the first failure. Range: 0 to 24 h. Default: 1 s, or `max` if that is lower.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub initial: Option<Duration>,
    /// The multiplier for each further failure. Range: 1 to 100. Default: 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub factor: Option<serde_json::Number>,
    /// The maximum delay before jitter. Range: `initial` to 24 h. Default: 1 h, or `initial` if that is
    /// higher.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub max: Option<Duration>,
    /// The lowest random multiplier. Range: 0 to `jitter_max`. Default: 1, or `jitter_max` if that is lower.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter_min: Option<serde_json::Number>,
    /// The highest random multiplier. Range: 0.001 to 10. Default: 1, or `jitter_min` if that is higher.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter_max: Option<serde_json::Number>,
}

/// The status of a queue. Counts are exact, with read-your-writes consistency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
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
    /// The number of messages waiting for a delay or backoff to end.
    #[serde(with = "wire::number")]
    pub delayed_count: u64,
    /// The number of messages in the dead-letter set.
    #[serde(with = "wire::number")]
    pub dead_letter_count: u64,
    /// The number of acknowledged messages still retained.
    #[serde(with = "wire::number")]
    pub finished_count: u64,
    /// Whether delivery is paused.
    pub paused: bool,
    /// Why messages are or are not being delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<Why>,
}

impl QueueStatus {
    /// Returns the number of ready, delayed and leased messages.
    pub fn unfinished_count(&self) -> u64 {
        self.ready_count + self.delayed_count + self.leased_count
    }
}

/// One aspect of a queue's health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// `Ready`, `Reconciling` or `Stalled`.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// A machine-readable reason.
    pub reason: String,
    /// A human-readable explanation.
    pub message: String,
    /// When the status last changed.
    #[serde(with = "wire::time")]
    pub last_transition_time: SystemTime,
}

/// A diagnosis of why messages are or are not being delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Why {
    /// A machine-readable reason, such as `empty` or `paused`.
    pub reason: String,
    /// A human-readable explanation.
    pub detail: String,
    /// When the condition began, if known.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub since: Option<SystemTime>,
    /// When the condition will end, if known.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub until: Option<SystemTime>,
}

/// One page of queues.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueuePage {
    /// The queues on this page.
    pub queues: Vec<Queue>,
    /// The token for the next page; empty on the last page.
    #[serde(default)]
    pub next_page_token: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_keeps_fields_that_are_newer_than_the_client() {
        let text = r#"{"visibility_timeout":"1.5s","backoff":{"initial":"1s","factor":2},"keys":{"order":"strict"}}"#;
        let spec: QueueSpec = serde_json::from_str(text).expect("a spec");
        assert_eq!(spec.visibility_timeout, Some(Duration::from_millis(1_500)));
        assert_eq!(serde_json::to_string(&spec).expect("json"), text);
    }
}
