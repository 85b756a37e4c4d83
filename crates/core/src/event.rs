//! Commands that publish events and manage subscriptions, with their outcomes.

use millpond_rules as inner;

use crate::boxed;
use crate::outcome::Rejection;

pub use millpond_rules::topic::event::{
    DeleteSubscription, EventCommand, NewEvent, Publish, Published, PutSubscription, SubscriptionSpec,
    SubscriptionView,
};

/// The result of an `EventCommand`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EventOutcome {
    /// The subscription no longer exists.
    Deleted,
    /// The ID of the topic that holds the message.
    Located(Box<str>),
    /// The stored events, in request order.
    Published(Vec<Published>),
    /// The command was rejected and changed nothing.
    Rejected(EventRejection),
    /// The original outcome for a repeated idempotency key.
    Repeated(Box<EventOutcome>),
    /// A subscription's current state or, with `validate_only`, the state it would have.
    Subscription(SubscriptionView),
    /// All subscriptions.
    Subscriptions(Vec<SubscriptionView>),
}

/// The reason an `EventCommand` was rejected.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EventRejection {
    /// A reason that queue commands share.
    Common(Rejection),
    /// The event at this index has the identity of an earlier event but a different digest.
    EventConflict(usize),
    /// A subscription with this ID already exists.
    SubscriptionAlreadyExists(Box<str>),
    /// The environment already has this many subscriptions, which is the limit.
    SubscriptionLimit(usize),
    /// No subscription has this ID.
    SubscriptionNotFound(Box<str>),
    /// The store cannot keep subscriptions.
    Unsupported,
}

impl From<EventRejection> for EventOutcome {
    fn from(rejection: EventRejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<inner::Outcome> for EventOutcome {
    fn from(own: inner::Outcome) -> Self {
        match own {
            inner::Outcome::Done => Self::Deleted,
            inner::Outcome::Event(inner::EventOutcome::Located(topic)) => Self::Located(topic),
            inner::Outcome::Event(inner::EventOutcome::Published(events)) => Self::Published(events),
            inner::Outcome::Event(inner::EventOutcome::Subscription(view)) => Self::Subscription(view),
            inner::Outcome::Event(inner::EventOutcome::Subscriptions(views)) => Self::Subscriptions(views),
            inner::Outcome::Rejected(rejection) => Self::Rejected(rejection.into()),
            inner::Outcome::Repeated(first) => Self::Repeated(boxed(*first)),
            other => unreachable!("an event command returned {other:?}"),
        }
    }
}

impl From<inner::Rejection> for EventRejection {
    fn from(own: inner::Rejection) -> Self {
        match own {
            inner::Rejection::EventConflict(own) => Self::EventConflict(own),
            inner::Rejection::SubscriptionAlreadyExists(own) => Self::SubscriptionAlreadyExists(own),
            inner::Rejection::SubscriptionLimit(own) => Self::SubscriptionLimit(own),
            inner::Rejection::SubscriptionNotFound(own) => Self::SubscriptionNotFound(own),
            inner::Rejection::Unsupported => Self::Unsupported,
            other => Self::Common(other.into()),
        }
    }
}
