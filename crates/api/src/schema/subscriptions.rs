//! Published events and subscriptions.

use serde_json::{Value, json};

use super::queues::{meta_input, next_page_token, queue_reference, read_only};
use crate::json_schema::{about, answer, answer_with, boolean, component, count, input, list, text, time};
use crate::limits::{EVENTS_PER_CALL_MAX, SUBSCRIPTION_ENTRIES_MAX, SUBSCRIPTION_ENTRY_BYTES_MAX};
use crate::publish::PUBLISH_NAMES;
use crate::queue::QUEUE_NAMES;
use crate::subscription::SPEC_NAMES;

pub(super) fn all() -> Vec<(&'static str, Value)> {
    let events = |of, least| ("events", list(component(of), least..=EVENTS_PER_CALL_MAX));
    let page = |field, of| answer(vec![(field, array(of)), ("next_page_token", next_page_token())]);
    vec![
        ("EventList", page("events", "StoredEvent")),
        ("PublishInput", input(PUBLISH_NAMES, vec![events("EventInput", 1)], Vec::new())),
        ("Published", answer(vec![events("StoredEvent", 0)])),
        ("StoredEvent", stored_event()),
        ("Subscription", subscription()),
        ("SubscriptionInput", subscription_input()),
        ("SubscriptionList", page("subscriptions", "Subscription")),
    ]
}

fn string() -> Value {
    json!({ "type": "string" })
}

fn array(of: &str) -> Value {
    json!({ "type": "array", "items": component(of) })
}

fn stored_event() -> Value {
    let always = vec![
        ("name", about(string(), "The environment's name, `/events/` and the uid.")),
        ("uid", about(string(), "`evt_` followed by the characters of its message id.")),
        ("meta", answer(vec![("create_time", time())])),
        ("topic", string()),
        ("admit_time", time()),
        ("event_id", about(string(), "The producer's `id`.")),
    ];
    let strings = [
        "source",
        "type",
        "subject",
        "event_time",
        "data_content_type",
        "data_schema",
        "data_base64",
        "data_url",
    ];
    let mut sometimes = strings.map(|name| (name, string())).to_vec();
    sometimes.extend([("data", json!({})), ("extensions", json!({ "type": "object" }))]);
    about(answer_with(always, sometimes), "An event as its topic stores it.")
}

fn spec() -> Vec<(&'static str, Value)> {
    let entries = || list(text(1..=SUBSCRIPTION_ENTRY_BYTES_MAX), 0..=SUBSCRIPTION_ENTRIES_MAX);
    vec![
        ("topic", about(string(), "The id or full name of the topic to read. Default: `default`.")),
        ("types", about(entries(), "One must match; a trailing `*` matches a prefix. Empty matches all.")),
        ("sources", about(entries(), "One must match exactly. Empty matches all.")),
        ("queue", about(queue_reference(), "The destination. Required for a new subscription.")),
        ("paused", about(boolean(), "Events that arrive during a pause are not delivered later.")),
    ]
}

fn subscription() -> Value {
    let status = answer(vec![
        ("observed_generation", count()),
        ("conditions", array("Condition")),
        ("pending_count", about(count(), "Matched events that have yet to be copied into the queue.")),
    ]);
    answer(vec![
        ("name", string()),
        ("uid", string()),
        ("meta", component("QueueMeta")),
        ("spec", answer(spec())),
        ("status", status),
    ])
}

fn subscription_input() -> Value {
    let may = vec![
        ("name", string()),
        ("uid", read_only()),
        ("meta", meta_input()),
        ("spec", input(SPEC_NAMES, Vec::new(), spec())),
        ("status", read_only()),
    ];
    input(QUEUE_NAMES, Vec::new(), may)
}
