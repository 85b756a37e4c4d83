//! The job that is sent when another ends without completing.

use serde_json::json;

use super::steps::pick;
use super::{Jobs, assert_refused, field};

#[tokio::test]
async fn a_named_task_of_the_same_queue_handles_the_failure_with_its_own_options() {
    let jobs = Jobs::with(json!({ "policy": "key_strict_fifo" })).await;
    assert_refused(
        &jobs.call("send", json!({ "jobs": [{ "singleton_key": "k", "on_failure": "q" }] })).await,
        "on_failure",
    );
    let options = json!({ "on_failure": "q", "on_failure_task": "undo", "retry_limit": 0 });
    let queue = json!({ "queue": "q", "options": options, "tasks": { "undo": { "expire_in": "7s" } } });
    jobs.server.post("/v1/jobs:declare", json!({ "mode": "apply", "queues": [queue] })).await.ok();
    let data = |task| json!({ "args": [{ "task": "pay" }], "task": task });
    let id = jobs.send(json!({ "data": data("pay"), "singleton_key": "k", "priority": 5 })).await;
    jobs.finish_next("fail", "declined").await;

    let jobs = jobs.restart(1).await;
    let copy = jobs.finish_next("fail", "again").await;
    assert_eq!(pick(&copy, "data priority expire_in"), json!([data("undo"), 0, "7s"]));
    assert_eq!(pick(&copy["source"], "id reason output"), json!([id, "failed", "declined"]));
    assert_eq!(jobs.status().await["total_count"], 2, "the handler's own failure sends nothing");
    jobs.server.delete("/v1/jobQueues/q").await.ok();
}

#[tokio::test]
async fn each_end_sends_a_job_that_no_policy_refuses_unless_a_newer_job_does_the_work() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("failures", json!({ "policy": "exclusive" })).await;
    let debounced = json!({ "on_failure": "failures", "singleton_key": "k", "debounce_delay": "0s" });
    let superseded = jobs.send(debounced.clone()).await;
    jobs.finish_next("fail", "once").await;
    let id = jobs.send(debounced).await;
    assert_eq!(jobs.get(&superseded).await["state"], "cancelled");
    for verb in ["cancel", "resume", "cancel"] {
        assert!(jobs.settle(verb, &id).await);
    }
    let copies = jobs.all("failures").await;
    assert_eq!(field(&copies, "state"), json!(["created", "created"]));
    assert_eq!(field(&field(&copies, "source"), "id"), json!([id, id]));
}

#[tokio::test]
async fn a_declaration_creates_the_queue_which_is_then_in_use() {
    let jobs = Jobs::with(json!({})).await;
    assert_refused(&jobs.call("send", json!({ "jobs": [{ "on_failure": "undo" }] })).await, "on_failure");
    let queue = json!({ "queue": "q", "options": { "on_failure": "undo" } });
    jobs.server.post("/v1/jobs:declare", json!({ "mode": "apply", "queues": [queue] })).await.ok();
    assert_eq!(jobs.server.delete("/v1/jobQueues/undo").await.json()["code"], "invalid_state");
}
