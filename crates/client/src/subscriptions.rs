//! Subscriptions, which copy a topic's matching events into a queue.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::queue::{Condition, QueueMeta};
use crate::request::{DeleteQueue, New, QueueQuery, Update};
use crate::wire;

/// A subscription to create.
pub type NewSubscription = New<SubscriptionSpec>;
/// A change to a subscription.
pub type SubscriptionUpdate = Update<SubscriptionSpec>;

/// A subscription's filter and destination. In a request, `None` keeps the default or the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SubscriptionSpec {
    /// The topic to read. Default: `default`. It cannot be changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The event types to match; empty matches all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub types: Option<Vec<String>>,
    /// The sources to match; empty matches all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<String>>,
    /// The queue that receives the events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Whether matching is paused. Events published meanwhile are skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

/// A subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Subscription {
    /// `{environment}/subscriptions/{id}`.
    pub name: String,
    /// A unique ID that is never reused.
    pub uid: String,
    /// The resource's metadata.
    pub meta: QueueMeta,
    /// The filter and destination.
    pub spec: SubscriptionSpec,
    /// The current status.
    pub status: SubscriptionStatus,
}

impl Subscription {
    /// Returns the last part of the name.
    pub fn id(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or_default()
    }
}

/// A subscription's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SubscriptionStatus {
    /// The generation that this status describes.
    #[serde(with = "wire::number")]
    pub observed_generation: u64,
    /// Health conditions.
    pub conditions: Vec<Condition>,
    /// The number of matched events that have yet to be copied into the queue.
    #[serde(with = "wire::number")]
    pub pending_count: u64,
}

/// A page of subscriptions.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SubscriptionPage {
    /// The subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// The token of the next page; empty on the last.
    pub next_page_token: String,
}

/// Subscription management. Subscriptions are given by ID or full name.
impl Client {
    /// Creates a subscription. It receives the events that are published from now on.
    ///
    /// # Errors
    /// `subscription_already_exists`, `subscription_limit`, `topic_not_found`, `queue_not_found`.
    pub async fn create_subscription(&self, new: &NewSubscription) -> Result<Subscription, Error> {
        let (call, body) = new.to_call(&self.collection_path("subscriptions"), "subscription_id");
        self.fetch(call.json(&body)).await
    }

    /// Returns a page of the environment's subscriptions.
    ///
    /// # Errors
    /// `page_token_invalid`.
    pub async fn list_subscriptions(&self, query: &QueueQuery) -> Result<SubscriptionPage, Error> {
        self.fetch(query.to_call(&self.collection_path("subscriptions"))).await
    }

    /// Returns a subscription.
    ///
    /// # Errors
    /// `subscription_not_found`.
    pub async fn get_subscription(&self, subscription: &str) -> Result<Subscription, Error> {
        self.fetch(Call::get(&self.member_path("subscriptions", subscription))).await
    }

    /// Updates a subscription. The change applies to later events.
    ///
    /// # Errors
    /// `subscription_not_found`, `queue_not_found`, `etag_mismatch`.
    pub async fn update_subscription(
        &self,
        subscription: &str,
        update: &SubscriptionUpdate,
    ) -> Result<Subscription, Error> {
        self.fetch(update.to_call(&self.member_path("subscriptions", subscription))).await
    }

    /// Deletes a subscription. The messages in its queue remain.
    ///
    /// # Errors
    /// `subscription_not_found`, `etag_mismatch`.
    pub async fn delete_subscription(&self, subscription: &str, how: &DeleteQueue) -> Result<(), Error> {
        self.fetch::<Value>(how.to_call(&self.member_path("subscriptions", subscription))).await.map(drop)
    }
}
