//! Request parameters and options.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::call::{BULK_RESPONSE_TIMEOUT, Call};
use crate::event::Event;
use crate::message::Lease;
use crate::queue::QueueSpec;
use crate::topic::{GroupSpec, TopicSpec};
use crate::wire;

/// A queue to create. The ID is 1 to 63 characters from `a-z`, `0-9` and `-`, and cannot start or end with
/// `-`.
pub type NewQueue = New<QueueSpec>;
/// A topic to create. The ID is 1 to 255 characters from `A-Z`, `a-z`, `0-9`, `_` and `-`.
pub type NewTopic = New<TopicSpec>;
/// A consumer group to create. The ID follows the rules for topics.
pub type NewGroup = New<GroupSpec>;

/// An update to a queue.
pub type QueueUpdate = Update<QueueSpec>;
/// An update to a topic.
pub type TopicUpdate = Update<TopicSpec>;
/// An update to a consumer group.
pub type GroupUpdate = Update<GroupSpec>;

/// A queue, topic or group to create.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct New<Spec> {
    /// The resource's ID.
    pub id: String,
    /// The policies. Unset fields take their defaults.
    pub spec: Spec,
    /// A human-readable name.
    pub display_name: Option<String>,
    /// Key-value pairs that list filters can match.
    pub labels: BTreeMap<String, String>,
    /// Key-value pairs for tools to store their own data.
    pub annotations: BTreeMap<String, String>,
    /// Validates the request without applying it. Default: `false`.
    pub validate_only: bool,
}

impl<Spec: Default> New<Spec> {
    /// Returns a request with the given ID and default policies.
    pub fn named(id: impl Into<String>) -> Self {
        Self { id: id.into(), ..Self::default() }
    }
}

impl<Spec: Serialize> New<Spec> {
    /// Returns the create request and, separately, its body.
    pub(crate) fn to_call(&self, collection: &str, id_parameter: &str) -> (Call, Value) {
        let mut meta = json!({});
        if let Some(name) = &self.display_name {
            meta["display_name"] = json!(name);
        }
        if !self.labels.is_empty() {
            meta["labels"] = json!(self.labels);
        }
        if !self.annotations.is_empty() {
            meta["annotations"] = json!(self.annotations);
        }
        let call = Call::change(Method::POST, collection)
            .query(id_parameter, &self.id)
            .query_flag("validate_only", self.validate_only);
        (call, json!({ "spec": self.spec, "meta": meta }))
    }
}

/// Options for listing queues, topics, groups or partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueQuery {
    /// The maximum number of results, up to 1,000. Default: 50.
    pub page_size: Option<u32>,
    /// The previous page's `next_page_token`; empty for the first page.
    pub page_token: String,
    /// An AIP-160 filter, such as `labels.team = "mail" AND paused = true`. Default: no filter.
    pub filter: String,
    /// The sort order: `name` (default) or `name desc`.
    pub order_by: String,
}

impl QueueQuery {
    pub(crate) fn to_call(&self, collection: &str) -> Call {
        fn given(text: &str) -> Option<&str> {
            (!text.is_empty()).then_some(text)
        }
        Call::get(collection)
            .query_option("page_size", self.page_size.map(|size| size.to_string()).as_deref())
            .query_option("page_token", given(&self.page_token))
            .query_option("filter", given(&self.filter))
            .query_option("order_by", given(&self.order_by))
    }
}

/// An update to a queue, topic or group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Update<Spec> {
    /// The new policies. `update_mask` determines which fields apply.
    pub spec: Spec,
    /// Replaces all labels.
    pub labels: Option<BTreeMap<String, String>>,
    /// Replaces all annotations.
    pub annotations: Option<BTreeMap<String, String>>,
    /// Replaces the display name. An empty string clears it.
    pub display_name: Option<String>,
    /// The fields to update, such as `spec.backoff`. A listed field that is unset is reset to its default.
    /// Default: every field that is set.
    pub update_mask: Option<Vec<String>>,
    /// Fails with `etag_mismatch` unless the resource has this etag. Default: no check.
    pub etag: Option<String>,
    /// Creates the resource if it does not exist. Default: `false`.
    pub allow_missing: bool,
    /// Validates the request without applying it. Default: `false`.
    pub validate_only: bool,
}

impl<Spec: Serialize> Update<Spec> {
    pub(crate) fn to_call(&self, path: &str) -> Call {
        let mut body = json!({});
        let spec = json!(self.spec);
        if spec.as_object().is_some_and(|fields| !fields.is_empty()) {
            body["spec"] = spec;
        }
        for (name, value) in [
            ("labels", self.labels.as_ref().map(|labels| json!(labels))),
            ("annotations", self.annotations.as_ref().map(|annotations| json!(annotations))),
            ("display_name", self.display_name.as_ref().map(|name| json!(name))),
        ] {
            if let Some(value) = value {
                body["meta"][name] = value;
            }
        }
        let mask = self.update_mask.as_ref().map(|fields| fields.join(","));
        Call::change(Method::PATCH, path)
            .query_option("update_mask", mask.as_deref())
            .query_option("etag", self.etag.as_deref())
            .query_flag("allow_missing", self.allow_missing)
            .query_flag("validate_only", self.validate_only)
            .json(&body)
    }
}

/// Options for deleting a queue, topic or group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteQueue {
    /// Fails with `etag_mismatch` unless the resource has this etag. Default: no check.
    pub etag: Option<String>,
    /// Succeeds even if the resource does not exist. Default: `false`.
    pub allow_missing: bool,
    /// Deletes a queue even if it is another queue's dead-letter queue. Queues only. Default: `false`.
    pub force: bool,
    /// Validates the request without applying it. Default: `false`.
    pub validate_only: bool,
}

impl DeleteQueue {
    pub(crate) fn to_call(&self, path: &str) -> Call {
        Call::change(Method::DELETE, path)
            .query_option("etag", self.etag.as_deref())
            .query_flag("allow_missing", self.allow_missing)
            .query_flag("force", self.force)
            .query_flag("validate_only", self.validate_only)
            .within(BULK_RESPONSE_TIMEOUT)
    }
}

/// Options for sending messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SendOptions {
    /// The delay before the messages become visible. Range: 0 to 12 h. Default: the queue's delay.
    pub delay: Option<Duration>,
    /// The priority. Higher values are delivered first. Default: 0.
    pub priority: Option<i32>,
    /// The time to live, capped by the queue's retention. Range: 1 s to 14 days. Default: the retention.
    pub ttl: Option<Duration>,
    /// A key of 1 to 255 bytes that makes the send safe to repeat. A repeat returns the first response for up
    /// to 24 hours. Default: a generated key, kept for ten minutes unless the retries could take longer.
    pub idempotency_key: Option<String>,
}

/// Options for leasing messages. The default leases one message without waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseOptions {
    /// The maximum number of messages. Range: 1 to 100. Default: 1.
    pub max_messages: u32,
    /// The number of messages to wait for. Range: 1 to `max_messages`. Default: 1.
    pub min_messages: u32,
    /// The lease duration. Range: 1 s to 12 h. Default: the queue's visibility timeout.
    pub visibility_timeout: Option<Duration>,
    /// How long to long-poll for messages. Range: 0 to 20 s. Default: 0.
    pub wait: Duration,
    /// How long to keep waiting for `min_messages` once one message is available. Range: 0 to 20 s. Default:
    /// the rest of `wait`.
    pub max_wait: Option<Duration>,
}

impl Default for LeaseOptions {
    fn default() -> Self {
        Self {
            max_messages: 1,
            min_messages: 1,
            visibility_timeout: None,
            wait: Duration::ZERO,
            max_wait: None,
        }
    }
}

/// Settlements and sends to apply in one commit.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Settle {
    /// The leases to acknowledge.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub acks: Vec<Lease>,
    /// The leases to nack.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nacks: Vec<SettleNack>,
    /// The leases to extend.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extends: Vec<SettleExtend>,
    /// The messages to send.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sends: Vec<SettleSend>,
    /// Rejects the whole request with `lease_stale` if any lease is stale. Implied if there are sends.
    /// Default: `false`.
    #[serde(rename = "require", serialize_with = "require_all", skip_serializing_if = "std::ops::Not::not")]
    pub require_all: bool,
}

fn require_all<S: serde::Serializer>(_: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str("all")
}

/// A nack within a [`Settle`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SettleNack {
    /// The lease to nack.
    #[serde(flatten)]
    pub lease: Lease,
    /// The delay before the retry. Range: 0 to 12 h. Default: the queue's backoff.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
}

/// A lease extension within a [`Settle`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SettleExtend {
    /// The lease to extend.
    #[serde(flatten)]
    pub lease: Lease,
    /// The new lease duration, from now. Range: 1 s to 12 h. Default: the queue's visibility timeout.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub visibility_timeout: Option<Duration>,
}

/// A send within a [`Settle`].
#[derive(Clone, Debug, Default, Serialize)]
pub struct SettleSend {
    /// The destination queue. Default: the queue or topic being settled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The destination topic, instead of `queue`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The partition of the destination topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// The events to send.
    pub events: Vec<Event>,
    /// The delay before the messages become visible. Range: 0 to 12 h. Default: the queue's delay.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub delay: Option<Duration>,
    /// The priority. Higher values are delivered first. Default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// The time to live, capped by the queue's retention. Range: 1 s to 14 days. Default: the retention.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Duration>,
}

/// The response to a [`Settle`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Settled {
    /// The leases that were skipped because they were no longer held.
    #[serde(default)]
    pub stale_leases: Vec<Lease>,
    /// The message IDs for each send, in request order.
    #[serde(default)]
    pub sends: Vec<SentIds>,
}

/// The result of one send within a [`Settle`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct SentIds {
    /// The message IDs, in the order of the events.
    pub message_ids: Vec<String>,
}

/// Options for listing dead letters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterQuery {
    /// The maximum number of results, up to 100. Default: 50.
    pub page_size: Option<u32>,
    /// The previous page's `next_page_token`; empty for the first page.
    pub page_token: String,
    /// Selects messages dead-lettered at or after this time.
    pub start_time: Option<SystemTime>,
    /// Selects messages dead-lettered before this time.
    pub end_time: Option<SystemTime>,
}

impl DeadLetterQuery {
    /// Returns the request for the queue or group at `path`.
    pub(crate) fn to_call(&self, path: &str) -> Call {
        let token = (!self.page_token.is_empty()).then_some(self.page_token.as_str());
        Call::get(&format!("{path}/dead-letters"))
            .query_option("page_size", self.page_size.map(|size| size.to_string()).as_deref())
            .query_option("page_token", token)
            .query_option("start_time", self.start_time.map(wire::time::render).as_deref())
            .query_option("end_time", self.end_time.map(wire::time::render).as_deref())
    }
}

/// The dead letters to replay or redrive. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Selection {
    /// Selects messages dead-lettered at or after this time.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub start_time: Option<SystemTime>,
    /// Selects messages dead-lettered before this time.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub end_time: Option<SystemTime>,
    /// Selects 1 to 100 messages by ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_ids: Option<Vec<String>>,
}

/// The result of a redrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redriven {
    /// The number of messages moved.
    #[serde(with = "wire::number")]
    pub redriven_count: u64,
    /// The number of messages skipped because they have no source queue or it was deleted.
    #[serde(with = "wire::number")]
    pub skipped_count: u64,
}

/// The messages that a purge deletes. Current leases remain valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PurgeTarget {
    /// Ready and delayed messages, and dead letters.
    All,
    /// Dead letters only.
    DeadLetters,
    /// Ready and delayed messages.
    #[default]
    Waiting,
}
