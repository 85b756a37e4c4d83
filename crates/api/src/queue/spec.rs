//! Queue settings.
//!
//! The first four fields come from Sylphx; the rest are Millpond's. Every field is optional: `None` means
//! omitted in a request and not applicable in a response.

use std::time::Duration;

use serde::{Serialize, Serializer};

use super::as_string;
use crate::duration;
use crate::name::QueueReference;

/// Settings of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QueueSpec {
    /// How long a lease lasts, 1s to 12h.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_duration")]
    pub visibility_timeout: Option<Duration>,
    /// The deliveries, or failures, after which a message is dead-lettered: 1 to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deliveries: Option<u32>,
    /// Where dead messages go instead of the queue's own dead-letter set.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_reference")]
    pub dead_letter_queue: Option<QueueReference>,
    /// How long a message is kept from when it was sent, 60s to 14d.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_duration")]
    pub retention: Option<Duration>,
    /// The action when a message reaches `max_deliveries`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_limit: Option<AtLimit>,
    /// The delay before a failed message is retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<Backoff>,
    /// The exact limit on messages leased at once; the rest wait. Use it to cap the concurrency of the work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_max: Option<u32>,
    /// Delay of messages that are sent without one, up to 12h.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_duration")]
    pub delay: Option<Duration>,
    /// How long finished messages can be looked up. Zero removes them immediately.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_duration")]
    pub finished_retention: Option<Duration>,
    /// Whether first deliveries take precedence over retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fresh_first: Option<bool>,
    /// The number of outstanding leases at which lease requests return empty. It protects memory, and is far
    /// above `concurrency_max`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leased_max: Option<u32>,
    /// What `max_deliveries` counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_counts: Option<LimitCounts>,
    /// The handling of lost leases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_lease: Option<LostLease>,
    /// The delivery order of ready messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<QueueOrder>,
}

/// The handling of a lease that expires without an ack or a nack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LostLease {
    /// Whether it uses an attempt, as a failure does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spends_attempt: Option<bool>,
    /// The consecutive lost leases after which a message is dead regardless of its attempts. Zero means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_a_row_max: Option<u32>,
    /// Whether the backoff applies before the message is ready again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backs_off: Option<bool>,
}

/// The delay before a failed message is retried: initial × factor^(failures − 1), capped at `max`, times a
/// random factor from `jitter_min` to `jitter_max`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Backoff {
    /// The delay after the first failure.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_duration")]
    pub initial: Option<Duration>,
    /// The multiplier for each further failure, at least 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub factor: Option<Thousandths>,
    /// The maximum delay.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_duration")]
    pub max: Option<Duration>,
    /// The minimum jitter factor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter_min: Option<Thousandths>,
    /// The maximum jitter factor, at least `jitter_min`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter_max: Option<Thousandths>,
}

/// A fixed-point number with three decimals: `1.5` is 1500. Floats would differ between machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Thousandths(pub u32);

impl Serialize for Thousandths {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 % 1_000 {
            0 => serializer.serialize_u32(self.0 / 1_000),
            _ => serializer.serialize_f64(f64::from(self.0) / 1_000.0),
        }
    }
}

/// The action when a message reaches `max_deliveries`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AtLimit {
    /// It moves to the dead-letter queue if one is configured, and otherwise to the queue's dead-letter set.
    DeadLetterSet,
    /// It is removed.
    Drop,
}

/// What `max_deliveries` counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LimitCounts {
    /// Leases granted.
    Deliveries,
    /// Attempts used.
    Failures,
}

/// The delivery order of ready messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueOrder {
    /// By send time, so a retried message keeps its position.
    Sent,
    /// By the time at which they became visible.
    Visible,
}

fn as_duration<S: Serializer>(duration: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
    match duration {
        Some(duration) => serializer.serialize_str(&duration::render(*duration)),
        None => serializer.serialize_none(),
    }
}

fn as_reference<S: Serializer>(reference: &Option<QueueReference>, serializer: S) -> Result<S::Ok, S::Error> {
    match reference {
        Some(reference) => as_string(reference, serializer),
        None => serializer.serialize_none(),
    }
}
