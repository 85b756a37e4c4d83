//! The servers that share a PostgreSQL schema.

use serde_json::{Value, json};

use crate::json_schema::{about, answer, answer_with, component, integer, time, words};

pub(super) fn all() -> Vec<(&'static str, Value)> {
    vec![("Server", server()), ("ServerList", list())]
}

fn server() -> Value {
    let string = || json!({ "type": "string" });
    answer(vec![
        ("server_id", about(string(), "Unique to one run of the server.")),
        ("process", about(string(), "The host name and process id.")),
        ("url", about(string(), "Where the other servers reach it: `relay:ID` if through the database.")),
        ("version", string()),
        (
            "state",
            about(
                words(["active", "joining", "forwarding", "overdue"]),
                "`joining` waits for its environments, `forwarding` is an attached server or dashboard that is not the owner, and `overdue` has missed a heartbeat.",
            ),
        ),
        (
            "open_environments",
            about(integer(0..=u32::MAX), "The number of environments that it has in memory."),
        ),
        ("start_time", time()),
        ("heartbeat_time", time()),
    ])
}

fn list() -> Value {
    let count = || integer(0..=u32::MAX);
    let always = vec![
        ("servers", json!({ "type": "array", "items": component("Server") })),
        ("environment", about(json!({ "type": "string" }), "The environment that `owner_id` refers to.")),
        ("required_synchronous_standbys", about(count(), "The value of `--require-sync`.")),
    ];
    let standbys = "The number of database standbys that confirm each commit. Absent if it is unknown.";
    let owner =
        about(json!({ "type": "string" }), "The id of the environment's owner. Absent if it has none.");
    let paused = about(json!({ "type": "boolean" }), "Present if the server was started with `--paused`.");
    answer_with(
        always,
        vec![("owner_id", owner), ("paused", paused), ("synchronous_standbys", about(count(), standbys))],
    )
}
