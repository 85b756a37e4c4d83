//! The message resource.

use serde_json::{Value, json};

use super::queues::next_page_token;
use crate::json_schema::{about, answer, answer_with, component, count, integer, list, time, words};
use crate::limits::{DEAD_LETTERS_PAGE_MAX, PEEK_MESSAGES_MAX};

/// The reasons for dead-lettering a message.
const DEATHS: [&str; 6] =
    ["attempts_spent", "cancelled", "deduplicated", "leases_lost", "queue_deleted", "refused"];

pub(super) fn all() -> Vec<(&'static str, Value)> {
    let messages =
        |name: &str, most: u32| list(component(name), 0..=usize::try_from(most).unwrap_or(usize::MAX));
    let dead = |name| {
        answer(vec![
            ("messages", messages(name, DEAD_LETTERS_PAGE_MAX)),
            ("next_page_token", next_page_token()),
        ])
    };
    let peeked = |name| {
        let token = about(json!({ "type": "string" }), "The token of the next page. Omitted on the last.");
        answer_with(vec![("messages", messages(name, PEEK_MESSAGES_MAX))], vec![("next_page_token", token)])
    };
    vec![
        ("DeadLetterList", dead("Message")),
        ("GroupDeadLetterList", dead("GroupMessage")),
        ("GroupMessage", message(&["topic", "group"])),
        ("GroupMessageList", peeked("GroupMessage")),
        ("Message", message(&["queue"])),
        ("MessageList", peeked("Message")),
        ("TopicMessage", topic_message()),
        ("TopicMessageList", peeked("TopicMessage")),
    ]
}

/// Describes a message. `homes` are the fields that name the resource holding it.
fn message(homes: &[&'static str]) -> Value {
    let number = || json!({ "type": "integer", "minimum": 0 });
    let string = || json!({ "type": "string" });
    let mut always = vec![
        ("message_id", string()),
        ("state", words(["cancelled", "completed", "dead", "delayed", "leased", "ready"])),
        ("event", component("Event")),
        ("priority", integer(i32::MIN..=i32::MAX)),
        ("delivery_count", about(number(), "The number of deliveries.")),
        ("failure_count", about(number(), "The number of failed attempts.")),
        ("lost_lease_count", about(number(), "The number of consecutive leases that expired.")),
        ("send_time", time()),
        ("expire_time", about(time(), "When the message expires, unless it is leased at that time.")),
        ("size_bytes", about(count(), "Bytes of attributes and data.")),
    ];
    let sometimes = vec![
        ("visible_time", about(time(), "When a waiting message becomes available.")),
        ("lease_expire_time", about(time(), "When the current lease expires.")),
        ("dead_letter_time", about(time(), "When the message was dead-lettered or cancelled.")),
        ("dead_letter_reason", words(DEATHS)),
        ("dead_letter_queue", about(string(), "The full name of the queue or group that dead-lettered it.")),
        ("finish_time", about(time(), "When the message was completed.")),
        ("attempts", super::evidence::attempts()),
    ];
    let home = |name| (name, about(string(), &format!("The full name of the message's {name}.")));
    always.extend(homes.iter().copied().map(home));
    answer_with(always, sometimes)
}

fn topic_message() -> Value {
    let string = || json!({ "type": "string" });
    let always = vec![
        ("message_id", string()),
        ("topic", about(string(), "The full name of the message's topic.")),
        ("state", words(["delayed", "ready"])),
        ("event", component("Event")),
        ("send_time", time()),
        ("expire_time", about(time(), "When the message expires.")),
        ("size_bytes", about(count(), "Bytes of attributes and data.")),
    ];
    answer_with(
        always,
        vec![("visible_time", about(time(), "When a waiting message becomes available to groups."))],
    )
}
