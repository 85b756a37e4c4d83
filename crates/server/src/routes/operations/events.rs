//! Operations on published events and subscriptions.

use millpond_api::ErrorCode::{self, *};
use millpond_api::json_schema::{text, topic_id, words};
use millpond_api::limits::FILTER_BYTES_MAX;

use super::parameters::GENERATED_ID;
use super::{DELETE, GET, Operation, PATCH, POST};
use crate::operation::Mount::Environment;
use crate::operation::Permission::{Manages, Reads, Sends};
use crate::routes::handlers::{events, subscriptions};

const EVENTS: &str = "events";
const SUBSCRIPTIONS: &str = "subscriptions";
const ONE: &str = "subscriptions/{subscription}";

const PUT_ERRORS: &[ErrorCode] =
    &[MissingField, QueueLimit, QueueNotFound, SubscriptionAlreadyExists, SubscriptionLimit, TopicNotFound];

pub(super) fn all() -> Vec<Operation> {
    events().into_iter().chain(subscriptions()).map(Operation::uses_engine).collect()
}

fn events() -> Vec<Operation> {
    let filter = "Terms `type`, `source`, `subject` or `event_id` with `=` or `!=`, and `topic = ID`, joined by \
        `AND`. Default topic: `default`.";
    vec![
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:publish",
            "publish",
            Sends,
            handler!(events::publish),
        )
        .named(EVENTS, "topics.publish", "Publish events")
        .description(
            "Atomic. A topic stores one event per `source` and `id` for its retention: a repeat returns the \
                 stored event. The topic `default` is created on first use.",
        )
        .ignores_key("Not stored: the request is safe to repeat.")
        .takes_events("PublishInput")
        .returns("Published")
        .codes(&[EventConflict, QueueLimit, TopicNotFound]),
        Operation::new(GET, Environment, "events", "list_events", Reads, handler!(events::list))
            .named(EVENTS, "events.list", "List a topic's events")
            .description("Oldest first. A short page is not necessarily the last.")
            .paged("1,000")
            .query("filter", text(0..=FILTER_BYTES_MAX), filter)
            .query("order_by", words(["admit_time", ""]), "The sort order.")
            .returns("EventList")
            .codes(&[TopicNotFound]),
        Operation::new(GET, Environment, "events/{event}", "get_event", Reads, handler!(events::get))
            .named(EVENTS, "events.get", "Get an event")
            .description("Finds the event in any topic.")
            .returns("StoredEvent")
            .codes(&[EventNotFound]),
    ]
}

fn subscriptions() -> Vec<Operation> {
    vec![
        Operation::new(
            GET,
            Environment,
            "subscriptions",
            "list_subscriptions",
            Reads,
            handler!(subscriptions::list),
        )
        .named(SUBSCRIPTIONS, "subscriptions.list", "List subscriptions")
        .lists()
        .returns("SubscriptionList"),
        Operation::new(
            POST,
            Environment,
            "subscriptions",
            "create_subscription",
            Manages,
            handler!(subscriptions::create),
        )
        .named(SUBSCRIPTIONS, "subscriptions.create", "Create a subscription")
        .description("From now on, each matching message of the topic is copied into the queue exactly once.")
        .query("subscription_id", topic_id(), GENERATED_ID)
        .validate_only()
        .keyed()
        .body("SubscriptionInput")
        .returns("Subscription")
        .codes(PUT_ERRORS),
        Operation::new(GET, Environment, ONE, "get_subscription", Reads, handler!(subscriptions::get))
            .named(SUBSCRIPTIONS, "subscriptions.get", "Get a subscription")
            .returns("Subscription")
            .codes(&[SubscriptionNotFound]),
        Operation::new(
            DELETE,
            Environment,
            ONE,
            "delete_subscription",
            Manages,
            handler!(subscriptions::delete),
        )
        .named(SUBSCRIPTIONS, "subscriptions.delete", "Delete a subscription")
        .description("Events that it has already matched are still delivered.")
        .deletes()
        .codes(&[SubscriptionNotFound]),
        Operation::new(
            PATCH,
            Environment,
            ONE,
            "update_subscription",
            Manages,
            handler!(subscriptions::update),
        )
        .named(SUBSCRIPTIONS, "subscriptions.update", "Update a subscription")
        .updates()
        .optional_body("SubscriptionInput")
        .returns("Subscription")
        .codes(PUT_ERRORS)
        .codes(&[SubscriptionNotFound]),
    ]
}
