//! Workers. The request bodies come from the tables in [`crate::worker`].

use serde_json::Value;

use super::jobs::{array, number, string};
use super::queues::next_page_token;
use super::{about, answer, answer_with, boolean, component, count, time, uuid, words};
use crate::worker::BODIES;

pub(super) fn all() -> Vec<(&'static str, Value)> {
    let ready = about(array(number()), "The positions in `queues` of the queues to fetch from.");
    let cancelled = answer(vec![
        ("number", number()),
        ("queue", string()),
        ("id", uuid()),
        ("lease_generation", count()),
        ("reason", words(["cancelled", "deleted", "failed", "released"])),
    ]);
    let responses = vec![
        ("FetchesAbandoned", answer(vec![("released_count", number())])),
        ("Worker", worker()),
        (
            "WorkerList",
            answer(vec![("workers", array(component("Worker"))), ("next_page_token", next_page_token())]),
        ),
        ("WorkerWatchResult", answer_with(vec![("ready", ready)], vec![("cancelled", array(cancelled))])),
    ];
    BODIES.iter().map(|(name, shape)| (*name, shape.schema())).chain(responses).collect()
}

fn worker() -> Value {
    let job = answer(vec![("id", uuid()), ("started_at", time())]);
    let queue = answer(vec![
        ("queue", string()),
        (
            "slots",
            about(number(), "The number of handlers that it runs at once; 0 if it does not watch the queue."),
        ),
        ("waiting", about(boolean(), "Whether it has a free slot.")),
        ("active_count", about(number(), "The number of jobs that it holds.")),
        ("jobs", about(array(job), "The oldest 100 of them.")),
    ]);
    answer(vec![
        ("id", uuid()),
        ("name", about(string(), "`HOST:PID`, as in the attempts of a job.")),
        ("host", string()),
        ("process_id", number()),
        (
            "state",
            about(
                words(["connected", "missing", "polling"]),
                "`missing`: it has stopped renewing its watch. `polling`: it fetches without a watch.",
            ),
        ),
        ("seen_at", about(time(), "When its last watch arrived.")),
        ("queues", array(queue)),
    ])
}
