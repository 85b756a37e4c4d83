//! Attempts, explanations, groups of failures and the overview.

use serde_json::{Value, json};

use crate::failures::BODIES;
use crate::json_schema::{
    about, answer, answer_with, array, boolean, component, each, number, string, time, uuid, words,
};

const COUNTS: [&str; 4] = ["ready_count", "delayed_count", "leased_count", "dead_letter_count"];
const MESSAGE_REASONS: [&str; 18] = [
    "blocked",
    "cancelled",
    "completed",
    "damaged",
    "dead",
    "delayed",
    "departed",
    "dropped",
    "expired",
    "gone",
    "leased",
    "moved",
    "ready",
    "retrying",
    "settled",
    "sleeping",
    "waiting_for_call",
    "waiting_for_signal",
];

pub(super) fn all() -> Vec<(&'static str, Value)> {
    let responses = [
        ("FailureList", failures()),
        ("FailuresResolved", answer(each(&["affected_count", "skipped_count"], number))),
        ("Features", answer(vec![("features", array(string()))])),
        ("MessageLocation", answer(vec![("path", about(string(), "`queues/{queue}` or `topics/{topic}`."))])),
        ("MessageWhy", message_why()),
        ("Overview", overview()),
        ("QueueWhy", queue_why()),
    ];
    BODIES.iter().map(|(name, shape)| (*name, shape.schema())).chain(responses).collect()
}

pub(super) fn attempts() -> Value {
    about(array(component("Attempt")), "The last 10 unsuccessful attempts, oldest first.")
}

fn notes() -> (&'static str, Value) {
    ("notes", about(array(string()), "Sentences about recent losses and the latest failure."))
}

fn queue_why() -> Value {
    let loss = vec![("kind", words(["dropped", "expired", "moved", "purged"])), ("count", number())];
    let loss =
        answer_with([loss, each(&["first_time", "last_time"], time)].concat(), each(&["queue"], string));
    let in_a_row = about(number(), "The number of failed attempts since the last success.");
    let failure = vec![("time", time()), ("message_id", string()), ("in_a_row", in_a_row)];
    let failure =
        about(answer_with(failure, each(&["error"], string)), "The latest failure of the last 24 hours.");
    let always = vec![
        ("why", component("Why")),
        ("sentence", about(string(), "The detail, followed by the notes.")),
        notes(),
        ("losses", about(array(loss), "The messages that left unfinished in the last 7 days.")),
    ];
    answer_with(always, vec![("last_failure", failure)])
}

fn message_why() -> Value {
    answer_with(
        vec![("reason", words(MESSAGE_REASONS)), ("sentence", string()), ("attempts", attempts())],
        vec![
            ("message_id", string()),
            ("job_id", uuid()),
            ("queue", about(string(), "Where it is stored.")),
            (
                "held_by",
                about(
                    array(answer(vec![("queue", string()), ("id", uuid()), ("name", string())])),
                    "The path to the descendant that holds it up, with the name of each call.",
                ),
            ),
            ("held_reason", about(words(MESSAGE_REASONS), "The `reason` of that descendant.")),
            (
                "redriven_as",
                about(
                    answer(vec![("queue", string()), ("id", uuid())]),
                    "The job that has replaced a failed one.",
                ),
            ),
        ],
    )
}

fn failures() -> Value {
    let message = answer_with(vec![("message_id", string()), ("time", time())], vec![("job_id", uuid())]);
    let group = vec![("error_id", string()), ("count", number()), ("messages", array(message))];
    let errors = vec![
        ("error", about(string(), "The first line of the error, with numbers and IDs masked.")),
        ("last_error", about(string(), "The latest error in full.")),
    ];
    let group = answer_with([group, each(&["first_time", "last_time"], time)].concat(), errors);
    let rest = vec![
        ("groups", about(array(group), "The 100 largest groups, the largest first.")),
        ("complete", about(boolean(), "Whether every failure was examined.")),
        ("time", about(time(), "The `end_time` that excludes later failures from a retry or delete.")),
    ];
    answer([rest, each(&["group_count", "examined_count", "dead_letter_count"], number)].concat())
}

fn overview() -> Value {
    let real = || json!({ "type": "number" });
    let item = vec![
        ("kind", words(["group", "job_queue", "queue"])),
        ("paused", boolean()),
        ("attention", array(words(["stalled", "failing", "dead_letters", "lost", "paused"]))),
        (
            "urgent",
            about(
                array(words(["stalled", "failing", "lost", "paused"])),
                "Why its work is stuck or failing now.",
            ),
        ),
        ("completed_per_minute", about(real(), "The mean over about five minutes.")),
        ("failed_per_minute", about(real(), "The same, of work that ran out of attempts.")),
        ("failed_attempts_per_minute", about(real(), "The same, of all unsuccessful attempts.")),
        ("why", component("Why")),
        notes(),
        ("trend", about(array(number()), "The backlog in up to 30 samples, followed by the current one.")),
    ];
    let waiting =
        || ("waiting_count", about(number(), "The delayed jobs that wait for a signal or a call, if any."));
    let optional = vec![
        ("topic", string()),
        ("ready_oldest_seconds", real()),
        ("blocking_job_id", about(string(), "One of its failed jobs that blocks a flow.")),
        waiting(),
    ];
    let item = [item, each(&["id", "path"], string), each(&COUNTS, number)].concat();
    let totals = answer_with(
        [each(&["queue_count", "attention_count", "urgent_count"], number), each(&COUNTS, number)].concat(),
        vec![waiting()],
    );
    let events = each(&["created_count", "completed_count", "failed_count"], number);
    let minute = answer([vec![("time", time())], events].concat());
    let page = vec![
        ("items", array(answer_with(item, optional))),
        (
            "throughput",
            about(array(minute), "Sums over `items` for each of the last 30 minutes, oldest first."),
        ),
        ("complete", about(boolean(), "Whether every queue and group was examined.")),
        ("totals", about(totals, "Sums over all that match `search` and `kind`.")),
    ];
    answer([page, each(&["matched_count", "examined_count"], number)].concat())
}
