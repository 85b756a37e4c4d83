//! Messages and leases as returned by the server.

use std::time::SystemTime;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::wire;

/// A lease on one message. Pass it to ack, nack or extend.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lease {
    /// The ID of the leased message.
    pub message_id: String,
    /// The fencing token. It increases with each lease of the message and is never reused.
    #[serde(with = "wire::number")]
    pub lease_generation: u64,
    /// The delivery number, for a message leased through a consumer group.
    #[serde(default, with = "wire::optional_number", skip_serializing_if = "Option::is_none")]
    pub delivery: Option<u64>,
}

/// A message together with its lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeasedMessage {
    /// The ID returned when the message was sent.
    pub message_id: String,
    /// The message's attributes and payload.
    pub event: Event,
    /// The lease with which to settle the message.
    pub lease: Lease,
    /// The number of deliveries, including this one.
    pub delivery_count: u64,
    /// When the lease expires, by the server's clock.
    #[serde(with = "wire::time")]
    pub lease_expire_time: SystemTime,
}

/// The state of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageState {
    /// Cancelled before completion.
    Cancelled,
    /// Acknowledged, and kept for the queue's `finished_retention`.
    Completed,
    /// Out of attempts: a dead letter.
    Dead,
    /// Waiting for a delay or backoff to end.
    Delayed,
    /// Leased to a worker.
    Leased,
    /// Available for delivery.
    Ready,
    /// A state that is newer than this client.
    #[serde(other)]
    Unknown,
}

impl MessageState {
    /// Returns the state's name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            MessageState::Cancelled => "cancelled",
            MessageState::Completed => "completed",
            MessageState::Dead => "dead",
            MessageState::Delayed => "delayed",
            MessageState::Leased => "leased",
            MessageState::Ready => "ready",
            MessageState::Unknown => "unknown",
        }
    }
}

/// A read-only view of a stored message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Message {
    /// The ID returned when the message was sent.
    pub message_id: String,
    /// The queue that holds the message; empty for a topic message.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub queue: String,
    /// The topic that holds the message. Topic messages have no priority, and each group keeps its own
    /// counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The current state.
    pub state: MessageState,
    /// The message's attributes and payload.
    pub event: Event,
    /// The priority. Higher values are delivered first.
    #[serde(default)]
    pub priority: i32,
    /// The number of leases granted.
    #[serde(default)]
    pub delivery_count: u64,
    /// The number of failed attempts.
    #[serde(default)]
    pub failure_count: u64,
    /// The number of consecutive expired leases.
    #[serde(default)]
    pub lost_lease_count: u64,
    /// When the message was sent.
    #[serde(with = "wire::time")]
    pub send_time: SystemTime,
    /// When a delayed message becomes ready.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub visible_time: Option<SystemTime>,
    /// When the current lease expires.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub lease_expire_time: Option<SystemTime>,
    /// When the message expires.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub expire_time: Option<SystemTime>,
    /// When the message was dead-lettered.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub dead_letter_time: Option<SystemTime>,
    /// Why the message was dead-lettered, such as `attempts_spent` or `leases_lost`. The handler's errors are
    /// in [`MessageDetail::attempts`](crate::inspect::MessageDetail::attempts).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_reason: Option<String>,
    /// The queue in which the message ran out of attempts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_queue: Option<String>,
    /// When the message was acknowledged.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub finish_time: Option<SystemTime>,
    /// The size of the attributes and payload in bytes.
    #[serde(default, with = "wire::optional_number", skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

/// One page of messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MessagePage {
    /// The messages on this page.
    pub messages: Vec<Message>,
    /// The token for the next page; empty on the last page.
    #[serde(default)]
    pub next_page_token: String,
}

/// A message's payload, or a byte range of it.
#[derive(Clone, Debug)]
pub struct MessageData {
    /// The media type given when the message was sent.
    pub content_type: Option<String>,
    /// The requested bytes.
    pub bytes: Bytes,
}
