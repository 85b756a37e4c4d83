//! Flows, their parents' outputs, and trace context.

use serde_json::json;

use crate::jobs::{QUEUE, send, server, show};
use crate::process::binary;

#[test]
fn a_flow_is_listed_and_a_child_reads_its_parents_outputs() {
    let (_directory, server) = server(&[]);
    server.run(&["job-queue", "create", "last"]).done();
    let flow = json!([
        { "ref": "good", "queue": QUEUE, "data": 0 },
        { "ref": "bad", "queue": QUEUE, "data": 1, "retry_limit": 0 },
        { "ref": "sum", "queue": "last", "depends_on": ["good", "bad"], "on_parent_failure": "run" },
    ]);
    let sent = server.feed(&["job", "flow", "-"], &flow.to_string()).done();
    let flow = sent.lines().next().and_then(|line| line.strip_prefix("sent flow ")).unwrap();
    send(&server, &["0"]);
    let refs = |more: &[&str]| -> Vec<_> {
        server
            .json("job-list", &[&["--flow", flow], more].concat())
            .iter()
            .map(|job| job["ref"].clone())
            .collect()
    };
    assert_eq!(refs(&[]), ["good", "bad", "sum"]);
    assert_eq!(refs(&[QUEUE]), ["good", "bad"]);
    assert_eq!(refs(&["--state", "blocked"]), ["sum"]);
    let table = server.run(&["job", "list", "--flow", flow]).done();
    assert!(table.lines().any(|line| line.starts_with("sum") && line.contains("blocked")), "{table}");

    assert_eq!(server.run(&["work", QUEUE, "--drain", "--exec", "echo 42; exit $(cat)"]).code, Some(4));
    let child = server.json_one("job-list", &["last"]);
    let id = child["message_id"].as_str().unwrap();
    let page = server.run(&["job", "show", "last", id]).done();
    assert!([flow, " sum\n", " run\n"].iter().all(|part| page.contains(part)), "{page}");
    let mut parents = server.json("job-parents", &["last", id]);
    parents.sort_by_key(|parent| parent["ref"].to_string());
    assert_eq!(json!([parents[0]["state"], parents[1]["output"]]), json!(["failed", 42]));

    assert_eq!(server.run(&["work", "last", "--drain", "--", binary(), "job", "parents"]).code, Some(0));
    let output = server.json_one("job-show", &["last", id])["output"].to_string();
    assert!(output.contains("completed  42"), "{output}");
}

#[test]
fn trace_context_is_sent_shown_and_exported() {
    let (_directory, server) = server(&[]);
    let id =
        send(&server, &["--trace-context", "traceparent=00-aa-bb-01", "--trace-context", "tracestate=a=1"]);
    let without_state = send(&server, &["--trace-context", "traceparent=00-cc-dd-01"]);
    assert_eq!(
        show(&server, &id)["trace_context"],
        json!({ "traceparent": "00-aa-bb-01", "tracestate": "a=1" })
    );
    assert!(server.run(&["job", "show", QUEUE, &id]).done().contains("traceparent=00-aa-bb-01"));
    let script = r#"echo "$TRACEPARENT|$TRACESTATE|$MILLPOND_EXTENSION_TRACEPARENT""#;
    let mut worker = server.command(&["job", "work", QUEUE, "--drain", "--exec", script]);
    assert!(crate::process::run(worker.env("TRACESTATE", "outer=1")).status.success());
    assert_eq!(show(&server, &id)["output"], "00-aa-bb-01|a=1|00-aa-bb-01");
    assert_eq!(show(&server, &without_state)["output"], "00-cc-dd-01||00-cc-dd-01");
}

#[test]
fn trace_context_is_only_for_new_jobs() {
    let (_directory, server) = server(&[]);
    let (id, trace) = (send(&server, &[]), "--trace-context=traceparent=00-aa-bb-01");
    for words in [&["schedule", "set", QUEUE, "* * * * *", trace][..], &["job", "update", QUEUE, &id, trace]]
    {
        let ran = server.run(words);
        assert!(ran.code == Some(2) && ran.stderr.contains("--trace-context"), "{ran:?}");
    }
    let upserted = server.json_one("job-update", &[QUEUE, "--singleton-key", "k", "--upsert", trace]);
    assert_eq!(
        show(&server, upserted["ids"][0].as_str().unwrap())["trace_context"]["traceparent"],
        "00-aa-bb-01"
    );
}
