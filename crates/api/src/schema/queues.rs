//! The queue resource.

use std::time::Duration;

use serde_json::{Value, json};

use crate::json_schema::{
    about, answer, answer_with, boolean, component, count, duration_in, input, integer, list, text, time,
    words,
};
use crate::lease::VISIBILITY_TIMEOUT;
use crate::limits::{
    ANNOTATION_VALUE_BYTES_MAX, ANNOTATIONS_MAX, BACKOFF_FACTOR_THOUSANDTHS_MAX,
    BACKOFF_JITTER_THOUSANDTHS_MAX, BACKOFF_MAX, CONCURRENCY_MAX, DISPLAY_NAME_BYTES_MAX,
    FINISHED_RETENTION_MAX, LABEL_KEY_BYTES_MAX, LABEL_VALUE_BYTES_MAX, LABELS_MAX, LEASED_MAX,
    LOST_IN_A_ROW_MAX, MAX_DELIVERIES_MAX, QUEUES_PAGE_MAX, RETENTION_MAX, RETENTION_MIN,
};
use crate::name::{self, Kind};
use crate::queue::{
    AT_LIMIT, BACKOFF_NAMES, LIMIT_COUNTS, LOST_LEASE_NAMES, META_NAMES, QUEUE_NAMES, QUEUE_ORDER, spec_names,
};
use crate::send::DELAY;

type Fields = Vec<(&'static str, Value)>;

pub(super) fn all() -> Fields {
    vec![
        ("Condition", condition()),
        ("Queue", queue()),
        ("QueueInput", queue_input()),
        ("QueueList", queue_list()),
        ("QueueMeta", queue_meta()),
        ("QueueSpec", answer_with(Vec::new(), settings(answered))),
        ("QueueSpecInput", input(spec_names(Kind::Queue), Vec::new(), settings(sent))),
        ("QueueStatus", queue_status()),
    ]
}

fn queue_name() -> Value {
    json!({ "type": "string", "pattern": name::QUEUE_NAME_PATTERN })
}

pub(super) fn queue_reference() -> Value {
    json!({ "type": "string", "pattern": name::QUEUE_REFERENCE_PATTERN })
}

/// Describes an output-only field, which a client may send back and the server ignores.
pub(super) fn read_only() -> Value {
    json!({ "description": "Output only. Ignored in requests." })
}

fn queue() -> Value {
    let schema = answer(vec![
        ("name", about(queue_name(), "The full resource name.")),
        (
            "uid",
            about(
                json!({ "type": "string" }),
                "A unique id. A resource recreated with the same name gets a new one.",
            ),
        ),
        ("meta", component("QueueMeta")),
        ("spec", component("QueueSpec")),
        ("status", component("QueueStatus")),
    ]);
    about(schema, "A queue.")
}

fn queue_input() -> Value {
    let may = vec![
        ("name", about(queue_name(), "The full resource name. Must match the path and `queue_id`.")),
        ("uid", read_only()),
        ("meta", meta_input()),
        ("spec", component("QueueSpecInput")),
        ("status", read_only()),
    ];
    about(input(QUEUE_NAMES, Vec::new(), may), "A queue to create or update.")
}

fn queue_list() -> Value {
    let most = usize::try_from(QUEUES_PAGE_MAX).unwrap_or(usize::MAX);
    answer(vec![("queues", list(component("Queue"), 0..=most)), ("next_page_token", next_page_token())])
}

/// Describes the token of the next page.
pub(super) fn next_page_token() -> Value {
    about(json!({ "type": "string" }), "The token for the next page. Empty on the last page.")
}

fn strings(entries_max: usize, value_bytes_max: usize) -> Value {
    json!({
        "type": "object",
        "maxProperties": entries_max,
        "propertyNames": { "pattern": format!("^[A-Za-z0-9_./-]{{1,{LABEL_KEY_BYTES_MAX}}}$") },
        "additionalProperties": text(0..=value_bytes_max),
    })
}

/// Returns the client-settable fields of `meta`.
fn own_meta() -> Fields {
    vec![
        ("display_name", about(text(0..=DISPLAY_NAME_BYTES_MAX), "A human-readable name.")),
        ("labels", about(strings(LABELS_MAX, LABEL_VALUE_BYTES_MAX), "Key-value pairs for filtering lists.")),
        (
            "annotations",
            about(strings(ANNOTATIONS_MAX, ANNOTATION_VALUE_BYTES_MAX), "Free-form metadata for tools."),
        ),
    ]
}

pub(super) fn meta_input() -> Value {
    let etag = about(
        text(1..=LABEL_VALUE_BYTES_MAX),
        "The expected etag. The update fails if the current one differs.",
    );
    let server = ["generation", "create_time", "update_time"].map(|name| (name, read_only()));
    let may = own_meta().into_iter().chain([("etag", etag)]).chain(server).collect();
    input(META_NAMES, Vec::new(), may)
}

fn queue_meta() -> Value {
    let (mut always, mut sometimes) = (Vec::new(), Vec::new());
    for (name, schema) in own_meta() {
        if name == "display_name" { sometimes.push((name, schema)) } else { always.push((name, schema)) }
    }
    always.extend([
        ("generation", about(count(), "Increases with each change to the spec.")),
        ("etag", about(text(1..=LABEL_VALUE_BYTES_MAX), "Changes whenever the resource does.")),
        ("create_time", time()),
        ("update_time", time()),
    ]);
    answer_with(always, sometimes)
}

fn thousandths(least: u32, most: u32) -> Value {
    let [least, most] = [least, most].map(|bound| f64::from(bound) / 1_000.0);
    let decimals = "With at most three decimals.";
    json!({ "type": "number", "minimum": least, "maximum": most, "description": decimals })
}

/// A function that builds the schema of an object nested in `spec`.
pub(super) type Part = fn(&[&str], Fields) -> Value;

pub(super) fn answered(_: &[&str], fields: Fields) -> Value {
    answer_with(Vec::new(), fields)
}

pub(super) fn sent(names: &[&str], fields: Fields) -> Value {
    input(names, Vec::new(), fields)
}

pub(super) fn settings(part: Part) -> Fields {
    vec![
        ("visibility_timeout", duration_in(VISIBILITY_TIMEOUT)),
        ("max_deliveries", about(integer(1..=MAX_DELIVERIES_MAX), "The attempt limit of a message.")),
        (
            "dead_letter_queue",
            about(
                queue_reference(),
                "A queue in the same environment that receives messages that reach the limit.",
            ),
        ),
        ("retention", duration_in(RETENTION_MIN..=RETENTION_MAX)),
        (
            "at_limit",
            about(
                words(AT_LIMIT.map(|(word, _)| word)),
                "The action at the attempt limit if there is no dead-letter queue.",
            ),
        ),
        ("backoff", backoff(part)),
        (
            "concurrency_max",
            about(
                integer(1..=CONCURRENCY_MAX),
                "The maximum number of messages leased at once, enforced exactly.",
            ),
        ),
        ("delay", duration_in(DELAY)),
        ("finished_retention", duration_in(Duration::ZERO..=FINISHED_RETENTION_MAX)),
        ("fresh_first", about(boolean(), "Deliver new messages before retries.")),
        ("leased_max", about(integer(1..=LEASED_MAX), "An upper bound on leases held at once.")),
        ("limit_counts", about(words(LIMIT_COUNTS.map(|(word, _)| word)), "What `max_deliveries` counts.")),
        ("lost_lease", lost_lease(part)),
        ("order", about(words(QUEUE_ORDER.map(|(word, _)| word)), "The delivery order of ready messages.")),
    ]
}

fn backoff(part: Part) -> Value {
    let wait = || duration_in(Duration::ZERO..=BACKOFF_MAX);
    let jitter = || thousandths(0, BACKOFF_JITTER_THOUSANDTHS_MAX);
    let may = vec![
        ("initial", wait()),
        ("factor", thousandths(1_000, BACKOFF_FACTOR_THOUSANDTHS_MAX)),
        ("max", wait()),
        ("jitter_min", jitter()),
        ("jitter_max", jitter()),
    ];
    let text = "The delay after failure n: min(initial x factor^(n - 1), max), multiplied by a random \
     number from jitter_min to jitter_max.";
    about(part(BACKOFF_NAMES, may), text)
}

fn lost_lease(part: Part) -> Value {
    let may = vec![
        ("spends_attempt", boolean()),
        ("in_a_row_max", integer(0..=LOST_IN_A_ROW_MAX)),
        ("backs_off", boolean()),
    ];
    about(part(LOST_LEASE_NAMES, may), "How an expired lease is handled.")
}

fn condition() -> Value {
    answer(vec![
        ("type", json!({ "type": "string" })),
        ("status", words(["False", "True", "Unknown"])),
        ("reason", about(json!({ "type": "string" }), "A machine-readable reason.")),
        ("message", about(json!({ "type": "string" }), "A human-readable explanation.")),
        ("last_transition_time", time()),
    ])
}

fn queue_status() -> Value {
    let always = vec![
        ("observed_generation", count()),
        ("conditions", json!({ "type": "array", "items": component("Condition") })),
        ("ready_count", about(count(), "Messages available to lease.")),
        ("leased_count", about(count(), "Messages currently leased.")),
        ("delayed_count", about(count(), "Messages scheduled for later delivery.")),
        ("dead_letter_count", about(count(), "Dead-lettered messages.")),
        ("finished_count", about(count(), "Settled messages that are still retained.")),
        ("paused", boolean()),
    ];
    about(
        answer_with(always, vec![("why", component("Why"))]),
        "Exact counts, with read-your-writes consistency.",
    )
}
