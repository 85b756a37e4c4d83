//! Apps, batches and alerts. The request bodies come from the tables in [`crate::app`] and [`crate::alert`].

use serde_json::{Value, json};

use crate::json_schema::{
    answer, answer_with, array, boolean, component, count, each, number, string, time, words,
};
use crate::{alert, app};

pub(super) fn all() -> Vec<(&'static str, Value)> {
    let list = |field, of| answer(vec![(field, array(component(of)))]);
    let operations =
        answer_with(vec![("count", number()), ("reset_time", time())], each(&["daily_max"], number));
    let app = vec![("queues", array(queue())), ("operations", operations)];
    let apps = [vec![("apps", array(component("AppVersion")))], app.clone()].concat();
    let leased = vec![("current_version", number()), ("messages", array(message()))];
    let responses = vec![
        ("Alert", alert()),
        ("AlertList", list("alerts", "Alert")),
        ("AlertSettings", alert_settings()),
        ("App", answer_with(app, vec![("version", component("AppVersion"))])),
        ("AppBatch", batch()),
        (
            "AppBatchLeased",
            answer_with(leased, vec![("batch", component("AppBatch")), ("timeout", string())]),
        ),
        ("AppBatchList", list("batches", "AppBatch")),
        ("AppMessagesSent", answer(vec![("message_ids", array(string()))])),
        ("AppVersion", version()),
        ("AppVersionList", list("versions", "AppVersion")),
        ("Apps", answer(apps)),
    ];
    app::BODIES
        .iter()
        .chain(&alert::BODIES)
        .map(|(name, shape)| (*name, shape.schema()))
        .chain(responses)
        .collect()
}

fn consumer() -> Value {
    let numbers = each(&["max_batch_size", "max_retries", "max_concurrency"], number);
    answer_with(
        [each(&["queue", "max_batch_timeout"], string), numbers].concat(),
        each(&["dead_letter_queue", "retry_delay", "retention"], string),
    )
}

fn version() -> Value {
    let producer = answer_with(each(&["binding", "queue"], string), each(&["delay"], string));
    let rest = vec![
        ("create_time", time()),
        ("current", boolean()),
        ("producers", array(producer)),
        ("consumers", array(consumer())),
    ];
    answer_with(
        [each(&["version", "bundle_bytes"], number), each(&["name", "digest"], string), rest].concat(),
        vec![
            ("previous_version", number()),
            ("shared", boolean()),
            ("bundle", string()),
            ("vars", json!({})),
        ],
    )
}

fn queue() -> Value {
    let counts = each(&["ready_count", "delayed_count", "in_flight_count", "dead_letter_count"], number);
    let rest =
        vec![("queue", string()), ("bindings", array(string())), ("why", words(app::WHYS.iter().copied()))];
    answer_with(
        [rest, counts].concat(),
        vec![
            ("consumer", consumer()),
            ("consumer_app", string()),
            ("oldest_ready_time", time()),
            ("last_batch", component("AppBatch")),
        ],
    )
}

fn batch() -> Value {
    let numbers = each(&["batch", "version", "delivered", "acked", "retried", "dead"], number);
    answer_with(
        [vec![("queue", string()), ("start_time", time())], numbers].concat(),
        vec![
            ("end_time", time()),
            ("outcome", words(app::OUTCOMES.iter().copied())),
            ("reason", string()),
            ("lease_generation", count()),
        ],
    )
}

fn message() -> Value {
    let body = vec![("json", json!({})), ("data_kind", words(["json", "text", "bytes"]))];
    answer_with(
        vec![("id", string()), ("send_time", time()), ("attempts", number())],
        [body, each(&["text", "bytes", "v8", "data_url"], string)].concat(),
    )
}

fn alert_settings() -> Value {
    let rule = [
        each(&["queue", "trigger", "no_worker"], string),
        each(&["backlog", "retry_depth", "failed_jobs"], number),
        each(&["breaker"], boolean),
    ]
    .concat();
    answer_with(
        vec![("emails", array(string())), ("rules", array(answer_with(Vec::new(), rule)))],
        each(&["webhook_url"], string),
    )
}

fn alert() -> Value {
    let delivery = answer_with(
        vec![
            ("channel", words(["email", "webhook"])),
            ("recipient", string()),
            ("state", words(["pending", "sent", "abandoned"])),
            ("attempts", number()),
        ],
        vec![("error", string()), ("next_time", time())],
    );
    let rest = vec![
        ("kind", words(alert::KINDS.iter().copied())),
        ("create_time", time()),
        ("deliveries", array(delivery)),
    ];
    answer([each(&["id", "subject", "message"], string), rest].concat())
}
