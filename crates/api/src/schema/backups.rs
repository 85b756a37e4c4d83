//! Backups.

use serde_json::{Value, json};

use crate::backup::BackupState;
use crate::json_schema::{about, answer, component, count, nullable, time, words};

pub(super) fn all() -> Vec<(&'static str, Value)> {
    vec![("BackedUpEnvironment", environment()), ("Backup", backup()), ("BackupProgress", progress())]
}

fn string() -> Value {
    json!({ "type": "string" })
}

fn backup() -> Value {
    let environments = json!({ "type": "array", "items": component("BackedUpEnvironment") });
    let fields = vec![
        ("name", about(string(), "`backups/` followed by the id.")),
        ("directory", about(string(), "The backup's directory on the server.")),
        ("state", words(BackupState::WORDS)),
        ("create_time", time()),
        ("environments", about(environments, "The environments that have been copied and verified.")),
        ("progress", nullable(component("BackupProgress"))),
        ("error", nullable(about(string(), "The cause of the failure. A failed backup is removed."))),
    ];
    about(answer(fields), "A backup. Each environment is a snapshot taken at its own point in time.")
}

fn environment() -> Value {
    answer(vec![
        ("name", about(string(), "The full resource name.")),
        ("queue_count", about(count(), "Queues, topics, groups, partitions and cursors.")),
        ("delivery_count", about(count(), "Deliveries of messages, in any state.")),
        ("bytes", about(count(), "The size in bytes.")),
    ])
}

fn progress() -> Value {
    let fields = vec![
        ("environment", about(string(), "The environment being copied.")),
        ("done_count", about(count(), "Environments copied so far.")),
        ("total_count", about(count(), "Environments to copy in total.")),
        ("pages", about(count(), "Database pages in the current environment.")),
        ("pages_left", about(count(), "Pages of the current environment still to copy.")),
    ];
    about(answer(fields), "The progress of a backup.")
}
