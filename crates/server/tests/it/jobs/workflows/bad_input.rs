//! Invalid fields of workflows are refused, and change nothing.

use serde_json::{Value, json};

use super::checkout;
use crate::jobs::calls::{children, with};
use crate::jobs::steps::fenced;
use crate::jobs::{Jobs, assert_refused};

fn named(name: &str) -> Value {
    json!({ "name": name, "version": 1 })
}

/// Returns requests about an active job, each with its verb, its invalid field and part of the error.
fn cases(job: &Value) -> Vec<(&'static str, Value, &'static str, &'static str)> {
    let step = |step: Value| json!({ "steps": [fenced(job, with(step, "name", "a"))] });
    let target = |target: Value| json!({ "jobs": [fenced(job, target)] });
    let report = |warnings: Value| fenced(job, json!({ "warnings": warnings }));
    vec![
        (
            "step",
            step(json!({ "workflow": checkout(0) })),
            "steps[0].workflow.version",
            "is 0, expected an integer from 1",
        ),
        ("step", step(json!({ "workflow": { "version": 1 } })), "steps[0].workflow.name", ""),
        ("step", step(json!({ "workflow": named(&"x".repeat(256)) })), "steps[0].workflow.name", "255"),
        ("step", step(json!({ "workflow": named("a\u{1}") })), "workflow.name", "without U+0000"),
        ("step", step(json!({ "refuse_signal": 0 })), "refuse_signal", "together with number"),
        ("step", step(json!({ "accept_signal": 0 })), "accept_signal", "together with number"),
        (
            "step",
            step(json!({ "number": 0, "refuse_signal": 1, "accept_signal": 1 })),
            "refuse_signal",
            "accept_signal",
        ),
        ("step", step(json!({ "number": 0, "accept_signal": 1, "cancel": true })), "accept_signal", "cancel"),
        ("fetch", json!({ "workflows": ["checkout"] }), "workflows[0]", "object"),
        ("fetch", json!({ "workflows": [named("a\u{1}")] }), "workflows", "without U+0000"),
        ("fetch", json!({ "workflows": vec![checkout(1); 2_001] }), "workflows", "2000"),
        ("fail", json!({ "jobs": [{ "id": job["id"], "departed": true }] }), "departed", "with a fence"),
        ("fail", target(json!({ "departed": true, "abort": true })), "departed", "without abort"),
        ("retry", target(json!({ "steps": ["a"], "discard_steps": true })), "steps", "without discard_steps"),
        ("retry", target(json!({ "steps": [""] })), "jobs[0].steps[0]", "255"),
        ("resume", target(json!({ "steps": ["a"] })), "steps", "unless the job is retried"),
        ("report", report(json!(vec!["a"; 6])), "warnings", "5"),
        ("report", report(json!(["x".repeat(501)])), "warnings[0]", "500"),
    ]
}

#[tokio::test]
async fn an_error_names_the_field_and_its_limit_and_nothing_is_stored() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.send(json!({})).await;
    let before = jobs.all("q").await;
    for (verb, body, field, part) in cases(&job) {
        let reply = jobs.call(verb, body).await;
        assert_refused(&reply, field);
        assert!(reply.json()["detail"].to_string().contains(part), "{}", reply.json());
    }
    assert_refused(
        &jobs.start_call(&job, with(children(1), "workflow", named("\u{1}"))).await,
        "workflow.name",
    );
    assert_refused(&jobs.declare(None, "apply", json!({ "workflows": ["\u{1}"] })).await, "workflows");
    for list in ["checkout", "checkout:0", "checkout:x", ":1"] {
        assert_refused(&jobs.server.get(&format!("/v1/demand?queues=q&workflows={list}")).await, "workflows");
    }
    assert_eq!(jobs.all("q").await, before);
    assert_eq!(jobs.described().await["declaration"], Value::Null);
}
