//! Schemas of the custom verbs' requests and responses.

use serde_json::{Value, json};

use crate::dead_letters::{REDRIVE_NAMES, REPLAY_NAMES};
use crate::json_schema::{
    about, answer, answer_with, component, count, count_input, duration_in, input, integer, list,
    message_id_input, text, time, topic_id, words,
};
use crate::lease::{LEASE_NAMES, TOPIC_LEASE_NAMES, VISIBILITY_TIMEOUT, WAIT};
use crate::limits::{
    EVENTS_PER_CALL_MAX, LEASE_MESSAGES_MAX, LEASED_MAX, LEASES_PER_CALL_MAX, MESSAGE_IDS_PER_CALL_MAX,
    NACK_ERROR_BYTES_MAX, PEEK_MESSAGES_MAX,
};
use crate::message::{
    GROUP_PEEK_STATES, MessageState, PEEK_NAMES, PEEK_STATES, PEEK_TOKEN_BYTES_MAX, TOPIC_PEEK_NAMES,
    TOPIC_PEEK_STATES,
};
use crate::name::{self, Kind};
use crate::purge::{PURGE_NAMES, TARGETS};
use crate::queue::STARTS;
use crate::send::{DELAY, SEND_NAMES, TTL};
use crate::settle::{ACK, EXTEND, EXTEND_ENTRY, LEASE_ID, NACK, NACK_ENTRY, Names, SEND_ENTRY_NAMES, SETTLE};

type Fields = Vec<(&'static str, Value)>;

pub(super) fn all() -> Fields {
    let mut all = vec![
        ("Empty", json!({ "type": "object", "maxProperties": 0 })),
        ("Environment", answer(vec![("name", json!({ "type": "string" }))])),
        ("Health", answer(vec![("status", json!({ "const": "ok" }))])),
        ("GroupPeekInput", peek_input(PEEK_NAMES, &GROUP_PEEK_STATES, Vec::new())),
        ("PeekInput", peek_input(PEEK_NAMES, &PEEK_STATES, Vec::new())),
        ("PurgeInput", purge_input()),
        ("Purged", answer(vec![("purged_count", count())])),
        ("RedriveInput", redrive_input()),
        ("Redriven", redriven()),
        ("ReplayInput", by_time_or_id(filtered(REPLAY_NAMES, selection(), Vec::new()))),
        ("Replayed", answer(vec![("replayed_count", count())])),
        ("SendInput", send_input()),
        ("Sent", answer(vec![("message_ids", list(json!({ "type": "string" }), 0..=EVENTS_PER_CALL_MAX))])),
        ("TopicPeekInput", topic_peek_input()),
    ];
    all.extend(of_leases(&OF_QUEUE));
    all.extend(of_leases(&OF_TOPIC));
    all
}

/// Names of the components that differ between the leases of queues and those of groups.
struct Leases {
    kind: Kind,
    ack: &'static str,
    extend: &'static str,
    id: &'static str,
    id_input: &'static str,
    lease: &'static str,
    leased: &'static str,
    message: &'static str,
    nack: &'static str,
    settle: &'static str,
    settled: &'static str,
    stale: &'static str,
}

const OF_QUEUE: Leases = Leases {
    kind: Kind::Queue,
    ack: "AckInput",
    extend: "ExtendInput",
    id: "LeaseId",
    id_input: "LeaseIdInput",
    lease: "LeaseInput",
    leased: "Leased",
    message: "LeasedMessage",
    nack: "NackInput",
    settle: "SettleInput",
    settled: "Settled",
    stale: "StaleLeases",
};

const OF_TOPIC: Leases = Leases {
    kind: Kind::Topic,
    ack: "GroupAckInput",
    extend: "GroupExtendInput",
    id: "GroupLeaseId",
    id_input: "GroupLeaseIdInput",
    lease: "GroupLeaseInput",
    leased: "GroupLeased",
    message: "GroupLeasedMessage",
    nack: "GroupNackInput",
    settle: "GroupSettleInput",
    settled: "GroupSettled",
    stale: "GroupStaleLeases",
};

fn of_leases(of: &Leases) -> Fields {
    let call = |names: &Names, may: Fields| {
        let leases = list(component(of.id_input), 1..=LEASES_PER_CALL_MAX);
        let must = [("leases", leases)].into_iter().chain(of.group());
        input(names.of(of.kind), must.collect(), may)
    };
    let sends = list(component("Sent"), 0..=EVENTS_PER_CALL_MAX);
    let sends = about(sends, "The results of the sends, in request order.");
    vec![
        (of.ack, call(&ACK, Vec::new())),
        (of.extend, call(&EXTEND, vec![("visibility_timeout", timeout())])),
        (of.id, of.lease_id()),
        (of.id_input, input(LEASE_ID.of(of.kind), of.lease_id_fields(), Vec::new())),
        (of.lease, of.lease_input()),
        (
            of.leased,
            answer_with(
                vec![("messages", list(component(of.message), 0..=leased_max()))],
                vec![("stale_leases", of.stale_leases())],
            ),
        ),
        (of.message, of.leased_message()),
        (of.nack, call(&NACK, nack_fields())),
        (of.settle, of.settle_input()),
        (of.settled, answer(vec![("stale_leases", of.stale_leases()), ("sends", sends)])),
        (of.stale, answer(vec![("stale_leases", of.stale_leases())])),
    ]
}

fn leased_max() -> usize {
    usize::try_from(LEASE_MESSAGES_MAX).unwrap_or(usize::MAX)
}

impl Leases {
    fn is_of_groups(&self) -> bool {
        self.kind == Kind::Topic
    }

    /// Returns the `group` field, which every request on a topic has.
    fn group(&self) -> Option<(&'static str, Value)> {
        self.is_of_groups().then(|| ("group", about(topic_id(), "The id of the group.")))
    }

    fn lease_id_fields(&self) -> Fields {
        let mut fields = vec![("message_id", message_id_input()), ("lease_generation", count_input())];
        fields.extend(self.is_of_groups().then(|| ("delivery", count_input())));
        fields
    }

    fn lease_id(&self) -> Value {
        let mut fields = vec![("message_id", json!({ "type": "string" })), ("lease_generation", count())];
        fields.extend(self.is_of_groups().then(|| ("delivery", count())));
        about(answer(fields), "Identifies a lease. Pass it back to settle the message.")
    }

    fn stale_leases(&self) -> Value {
        about(
            list(component(self.id), 0..=LEASES_PER_CALL_MAX),
            "Leases that were no longer held, in request order.",
        )
    }

    fn lease_input(&self) -> Value {
        let messages = || integer(1..=LEASE_MESSAGES_MAX);
        let acks = list(component(self.id_input), 0..=LEASES_PER_CALL_MAX);
        let mut may = vec![
            ("max_messages", about(messages(), "The maximum number of messages. Default 1.")),
            ("min_messages", about(messages(), "Wait for this many messages. At most `max_messages`.")),
            ("max_wait", duration_in(WAIT)),
            ("visibility_timeout", timeout()),
            ("wait", duration_in(WAIT)),
            (
                "acks",
                about(
                    acks,
                    "Leases to ack first. Unless empty, it excludes `wait`. The response then has `stale_leases`.",
                ),
            ),
        ];
        if !self.is_of_groups() {
            return input(LEASE_NAMES, Vec::new(), may);
        }
        let start = words(STARTS.map(|(word, _)| word));
        may.extend([
            ("partition", about(topic_id(), "Only messages of this partition.")),
            (
                "start",
                about(start, "The start position if this request creates the group. Default `earliest`."),
            ),
            (
                "max_in_flight",
                about(
                    integer(1..=LEASED_MAX),
                    "Refuse the request if the group already holds this many leases.",
                ),
            ),
        ]);
        input(TOPIC_LEASE_NAMES, self.group().into_iter().collect(), may)
    }

    fn leased_message(&self) -> Value {
        answer(vec![
            ("message_id", json!({ "type": "string" })),
            ("event", component("Event")),
            ("lease", component(self.id)),
            (
                "delivery_count",
                about(
                    json!({ "type": "integer", "minimum": 1 }),
                    "The number of deliveries, including this one.",
                ),
            ),
            ("lease_expire_time", time()),
        ])
    }

    fn settle_input(&self) -> Value {
        let entries = |names: &Names, may: Fields| {
            list(input(names.of(self.kind), self.lease_id_fields(), may), 0..=LEASES_PER_CALL_MAX)
        };
        let acks = list(component(self.id_input), 0..=LEASES_PER_CALL_MAX);
        let nacks = entries(&NACK_ENTRY, nack_fields());
        let extends = entries(&EXTEND_ENTRY, vec![("visibility_timeout", timeout())]);
        let sends = list(send_entry(), 0..=EVENTS_PER_CALL_MAX);
        let require =
            about(words(["all"]), "Fail the whole request if any lease is stale. Implied by `sends`.");
        let may = vec![
            ("acks", about(acks, "Leases to acknowledge.")),
            ("nacks", about(nacks, "Leases to release for retry.")),
            ("extends", about(extends, "Leases to extend.")),
            ("sends", about(sends, "Messages to send in the same commit.")),
            ("require", require),
        ];
        about(
            input(SETTLE.of(self.kind), self.group().into_iter().collect(), may),
            "At least one lease or send; at most 100 leases and 100 events in total.",
        )
    }
}

/// Describes one send of a settle request, to a queue or a topic.
fn send_entry() -> Value {
    let queue = json!({ "type": "string", "pattern": name::QUEUE_REFERENCE_PATTERN });
    let topic = json!({ "type": "string", "pattern": name::TOPIC_REFERENCE_PATTERN });
    let may = vec![
        ("queue", about(queue, "The destination queue. Default: the queue or topic in the path.")),
        ("topic", about(topic, "The destination topic. Conflicts with `queue`.")),
        ("partition", about(topic_id(), "The destination partition of the topic.")),
        ("delay", duration_in(DELAY)),
        ("priority", integer(i32::MIN..=i32::MAX)),
        ("ttl", duration_in(TTL)),
    ];
    let mut schema = input(SEND_ENTRY_NAMES, vec![("events", events_input())], may);
    let given = |name: &str| json!({ "required": [name], "properties": { name: { "type": "string" } } });
    schema["not"] = json!({ "allOf": [given("queue"), { "anyOf": [given("topic"), given("partition")] }] });
    schema
}

fn timeout() -> Value {
    duration_in(VISIBILITY_TIMEOUT)
}

fn nack_fields() -> Fields {
    let error = about(
        text(1..=NACK_ERROR_BYTES_MAX),
        "Why the attempt failed. Failures are grouped by its first line.",
    );
    vec![("delay", duration_in(DELAY)), ("error", error)]
}

fn events_input() -> Value {
    list(component("EventInput"), 1..=EVENTS_PER_CALL_MAX)
}

fn send_input() -> Value {
    input(SEND_NAMES, vec![("events", events_input())], vec![("delay", duration_in(DELAY))])
}

fn peek_input(
    names: &'static [&'static str],
    states: &[(&'static str, MessageState)],
    mut may: Fields,
) -> Value {
    may.extend([
        (
            "max_messages",
            about(integer(1..=PEEK_MESSAGES_MAX), "The maximum number of messages. Default 10."),
        ),
        (
            "state",
            about(words(states.iter().map(|(word, _)| *word)), "The state to select. Default `ready`."),
        ),
        ("page_token", about(text(0..=PEEK_TOKEN_BYTES_MAX), "The `next_page_token` of the previous page.")),
    ]);
    input(names, Vec::new(), may)
}

fn topic_peek_input() -> Value {
    let partition = about(topic_id(), "The partition to read. Default: unpartitioned messages.");
    peek_input(TOPIC_PEEK_NAMES, &TOPIC_PEEK_STATES, vec![("partition", partition)])
}

/// Describes the body of a destructive call, whose filters can be omitted but not null.
fn filtered(names: &[&str], filters: Fields, options: Fields) -> Value {
    let mut schema = input(names, filters, options);
    schema.as_object_mut().map(|schema| schema.remove("required"));
    schema
}

fn purge_input() -> Value {
    let target = words(TARGETS.map(|(word, _)| word));
    let target = about(target, "The messages to remove. Default `waiting`: ready and delayed messages.");
    filtered(PURGE_NAMES, vec![("target", target)], Vec::new())
}

fn selection() -> Fields {
    let ids = list(message_id_input(), 1..=MESSAGE_IDS_PER_CALL_MAX);
    vec![
        ("start_time", about(time(), "Only messages dead-lettered at or after this time.")),
        ("end_time", about(time(), "Only messages dead-lettered before this time.")),
        ("message_ids", about(ids, "Only the messages with these ids.")),
    ]
}

fn redrive_input() -> Value {
    let destination = json!({ "type": "string", "pattern": name::QUEUE_REFERENCE_PATTERN });
    let destination = about(destination, "The destination queue. Default: each message's source queue.");
    by_time_or_id(filtered(REDRIVE_NAMES, selection(), vec![("destination", destination)]))
}

/// Makes the time range and the message IDs mutually exclusive.
fn by_time_or_id(mut schema: Value) -> Value {
    let given =
        |name: &str, kind: &str| json!({ "required": [name], "properties": { name: { "type": kind } } });
    let time = json!({ "anyOf": [given("start_time", "string"), given("end_time", "string")] });
    schema["not"] = json!({ "allOf": [given("message_ids", "array"), time] });
    schema
}

fn redriven() -> Value {
    answer(vec![
        ("redriven_count", count()),
        (
            "skipped_count",
            about(count(), "Messages not moved, for example because their source queue is gone."),
        ),
    ])
}
