//! Continues the jobs of `fixtures/record/redo-log.mjs`.

use serde_json::{Value, json};

use super::jobs::Queue;
use super::run::Run;
use super::streams::events;
use crate::contents::assert_contains;
use crate::server::Server;

pub(crate) fn assert_logged_commits_are_missing(server: &Server) {
    let queue = Queue(server, "redo");
    assert_eq!(queue.job("committed")["state"], "created");
    assert_eq!(queue.job("logged"), Value::Null);
}

pub(crate) fn assert_logged_commits_continue(server: &Server) {
    let queue = Queue(server, "redo");
    assert_contains(&queue.job("committed"), &json!({"state": "completed", "output": "logged output"}));
    let run = Run::fetch(&queue, "logged");
    assert_eq!(run.step(json!({"name": "first", "result": "new"}))["step"]["result"], "logged result");
    assert_eq!(run.approval()["result"], "logged signal");
    run.complete();
    assert_contains(
        &events(&queue, "logged", &Value::Null),
        &json!([{"data": "logged chunk"}, {"type": "result"}]),
    );
}
