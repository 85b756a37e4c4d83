//! Commands that publish events and manage subscriptions, with their outcomes.
//!
//! An event is a message in a topic that is deduplicated by its producer's identity. A subscription copies a
//! topic's matching messages into a queue. The arguments are non-exhaustive: use the constructors, then set the
//! public fields.

use std::sync::Arc;

use crate::command::Idempotency;
use crate::id::MessageId;
use crate::queue::MessageContent;
use crate::record::SubscriptionRow;

/// A request about events or subscriptions.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EventCommand {
    /// Deletes a subscription. Messages that it has already matched are still delivered.
    DeleteSubscription(DeleteSubscription),
    /// Reads the subscription with this ID.
    GetSubscription(Box<str>),
    /// Lists all subscriptions, ordered by ID.
    ListSubscriptions,
    /// Finds the topic that holds a message.
    Locate(MessageId),
    /// Publishes events atomically.
    Publish(Publish),
    /// Creates or replaces a subscription.
    PutSubscription(PutSubscription),
}

impl EventCommand {
    /// Returns its idempotency key. A validate-only command neither uses up its key nor replays an earlier outcome.
    pub(crate) fn idempotency(&self) -> Option<&Idempotency> {
        match self {
            Self::DeleteSubscription(delete) if !delete.validate_only => delete.idempotency.as_ref(),
            Self::PutSubscription(put) if !put.validate_only => put.idempotency.as_ref(),
            _ => None,
        }
    }
}

/// Arguments of [`EventCommand::Publish`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Publish {
    /// The ID of an existing topic.
    pub topic: Box<str>,
    /// The events, 1 to 100.
    pub events: Vec<NewEvent>,
}

impl Publish {
    /// Creates the arguments.
    #[must_use]
    pub fn new(topic: impl Into<Box<str>>, events: Vec<NewEvent>) -> Self {
        Self { topic: topic.into(), events }
    }
}

/// An event to publish.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct NewEvent {
    /// The attributes and payload. Subscriptions match the `type` and `source` attributes.
    pub content: Arc<MessageContent>,
    /// A collision-resistant hash of the event's `source` and `id`. A topic stores one event per identity.
    pub identity: u128,
    /// A hash of the payload. Repeating an identity with a different digest is a conflict.
    pub digest: u128,
}

impl NewEvent {
    /// Creates an event.
    #[must_use]
    pub fn new(content: Arc<MessageContent>, identity: u128, digest: u128) -> Self {
        Self { content, identity, digest }
    }
}

/// The messages that a subscription matches, and their destination.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SubscriptionSpec {
    /// The ID of the topic to read, including all its partitions.
    pub topic: Box<str>,
    /// The name of the destination queue.
    pub queue: Box<str>,
    /// Up to 64 event types, of which one must match. A trailing `*` matches a prefix. Default: all types.
    pub types: Vec<Box<str>>,
    /// Up to 64 sources, of which one must match exactly. Default: all sources.
    pub sources: Vec<Box<str>>,
    /// Whether matching is paused. Messages that arrive meanwhile are not delivered later. Default: `false`.
    pub paused: bool,
}

impl SubscriptionSpec {
    /// Creates a spec that matches every message of `topic`.
    #[must_use]
    pub fn new(topic: impl Into<Box<str>>, queue: impl Into<Box<str>>) -> Self {
        Self {
            topic: topic.into(),
            queue: queue.into(),
            types: Vec::new(),
            sources: Vec::new(),
            paused: false,
        }
    }
}

/// Arguments of [`EventCommand::PutSubscription`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PutSubscription {
    /// The ID: 1 to 255 of `A-Z`, `a-z`, `0-9`, `_` and `-`.
    pub id: Box<str>,
    /// The filter and destination.
    pub spec: SubscriptionSpec,
    /// Labels, annotations and display name as JSON, opaque to the core; at most 16 KiB.
    pub annotations: Box<str>,
    /// The etag of the subscription to replace. Default: `None`, which creates a new one.
    pub replaces: Option<Box<str>>,
    /// Validates the command without applying it.
    pub validate_only: bool,
    /// Makes the command safe to retry.
    pub idempotency: Option<Idempotency>,
}

impl PutSubscription {
    /// Creates the arguments for a new subscription.
    #[must_use]
    pub fn new(id: impl Into<Box<str>>, spec: SubscriptionSpec) -> Self {
        let annotations = "{}".into();
        Self { id: id.into(), spec, annotations, replaces: None, validate_only: false, idempotency: None }
    }
}

/// Arguments of [`EventCommand::DeleteSubscription`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DeleteSubscription {
    /// The subscription's ID.
    pub id: Box<str>,
    /// If set, rejects the command unless the subscription has this etag.
    pub etag: Option<Box<str>>,
    /// Succeeds even if the subscription does not exist.
    pub allow_missing: bool,
    /// Validates the command without applying it.
    pub validate_only: bool,
    /// Makes the command safe to retry.
    pub idempotency: Option<Idempotency>,
}

impl DeleteSubscription {
    /// Creates the arguments for an unconditional delete.
    #[must_use]
    pub fn new(id: impl Into<Box<str>>) -> Self {
        Self { id: id.into(), etag: None, allow_missing: false, validate_only: false, idempotency: None }
    }
}

/// The result of an [`EventCommand`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EventOutcome {
    /// The ID of the topic that holds the message.
    Located(Box<str>),
    /// The stored events, in request order.
    Published(Vec<Published>),
    /// A subscription's current state or, with `validate_only`, the state it would have.
    Subscription(SubscriptionView),
    /// All subscriptions.
    Subscriptions(Vec<SubscriptionView>),
}

/// A stored event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Published {
    /// The event's message in the topic.
    pub message: MessageId,
    /// Whether the topic already had this event. If so, it was neither stored nor routed again.
    pub repeated: bool,
}

/// A subscription and its status.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SubscriptionView {
    /// The subscription.
    pub row: Arc<SubscriptionRow>,
    /// Whether the destination queue has been deleted. Nothing is routed until it is created again.
    pub queue_missing: bool,
    /// The number of matched messages, of any subscription, that have yet to be copied into the queue.
    pub pending: u64,
}

impl SubscriptionView {
    /// Creates the view of a healthy subscription.
    #[must_use]
    pub fn new(row: Arc<SubscriptionRow>) -> Self {
        Self { row, queue_missing: false, pending: 0 }
    }
}
