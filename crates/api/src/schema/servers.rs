//! The servers that share a PostgreSQL schema.

use serde_json::{Value, json};

use super::{about, answer, answer_with, component, integer, time, words};

pub(super) fn all() -> Vec<(&'static str, Value)> {
    vec![("Server", server()), ("ServerList", list())]
}

fn server() -> Value {
    let string = || json!({ "type": "string" });
    answer(vec![
        ("server_id", about(string(), "Unique to one run of the server.")),
        ("process", about(string(), "The host name and process id.")),
        ("url", about(string(), "Where the other servers reach it.")),
        ("version", string()),
        ("role", words(["active", "standby"])),
        ("start_time", time()),
        ("heartbeat_time", time()),
    ])
}

fn list() -> Value {
    let count = || integer(0..=u32::MAX);
    let always = vec![
        ("servers", json!({ "type": "array", "items": component("Server") })),
        ("required_synchronous_standbys", about(count(), "The value of `--require-sync`.")),
    ];
    let standbys = "The number of database standbys that confirm each commit. Absent if it is unknown.";
    answer_with(always, vec![("synchronous_standbys", about(count(), standbys))])
}
