//! Adds to the streams of `fixtures/record/streams.sh`, and follows them.

use serde_json::{Value, json};

use super::jobs::Queue;
use super::run::Run;
use crate::contents::{Opening, assert_contains};
use crate::server::Server;

/// Returns a finished job's events after a cursor, which is null for the start.
pub(super) fn events(queue: &Queue, name: &str, after: &Value) -> Value {
    let job = json!({"queue": queue.1, "id": queue.job(name)["id"], "after": after});
    queue.0.post("jobs:follow", &json!({"jobs": [job]}))["jobs"][0]["events"].take()
}

fn end(run: Run) {
    // The release has used the first number of a held lease.
    run.report(json!({"number": 2, "chunks": [{"data": "new", "step": {"name": "ending"}}]}));
    run.complete();
}

pub(super) fn assert_continue(server: &Server, opening: Opening) {
    let [retried, active] = ["stream-retried", "stream-active"].map(|name| Queue(server, name));
    let discarded = json!([
        {"data": "größe", "step": "opening"},
        {"data": "draft", "source": "2"},
        {"type": "discard", "sources": ["2"]},
        {"data": "new", "run": 2},
        {"type": "result"},
    ]);
    end(Run::fetch(&retried, "retried"));
    assert_contains(&events(&retried, "retried", &Value::Null), &discarded);
    let unseen = events(&retried, "retried", &server.expected["cursor"]);
    assert_contains(&unseen, &discarded.as_array().unwrap()[2..].into());

    let expected = if opening.keeps_leases() {
        end(Run::held(&active, "streaming"));
        json!([{"data": "größe"}, {"data": "draft"}, {"data": "new", "run": 1}, {"type": "result"}])
    } else {
        end(Run::fetch(&active, "active"));
        discarded
    };
    assert_contains(&events(&active, "active", &Value::Null), &expected);
}
