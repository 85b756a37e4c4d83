//! The trace context of jobs.

use serde_json::{Map, Value, json};

use super::{Jobs, assert_refused, field};

const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[tokio::test]
async fn it_survives_a_new_payload_a_retry_a_dead_letter_and_a_redrive() {
    let jobs = Jobs::with(json!({ "retry_limit": 1 })).await;
    jobs.create("dead", json!({})).await;
    let context = json!({ "traceparent": TRACEPARENT, "x-b3-flags": "", "baggage": "user=\"é\"" });
    let id = jobs.send(json!({ "trace_context": context, "dead_letter": "dead" })).await;
    let upsert =
        json!({ "id": id, "upsert": true, "job": { "data": 2, "trace_context": { "other": "trace" } } });
    assert_eq!(jobs.call("update", upsert).await.ok()["updated_count"], 1);
    let jobs = jobs.restart(0).await;
    let fetched = async || field(&jobs.call("fetch", json!({})).await.ok()["jobs"], "trace_context");
    for _ in 0..2 {
        assert_eq!(fetched().await, json!([context]));
        assert!(jobs.settle("fail", &id).await);
    }
    assert_eq!(jobs.all("dead").await[0]["trace_context"], context);
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    assert_eq!(fetched().await, json!([context]));
}

#[tokio::test]
async fn a_message_keeps_its_trace_as_a_job_and_finds_it_by_either_id() {
    let jobs = Jobs::with(json!({})).await;
    let event = json!({ "id": "e", "type": "t", "source": "s", "data": 1, "extensions": { "traceparent": TRACEPARENT, "other": "x" } });
    jobs.server.post("/v1/queues/q:send", json!({ "events": [event] })).await.ok();
    jobs.pass(0).await;
    let job = jobs.all("q").await[0].take();
    assert_eq!(job["trace_context"], json!({ "traceparent": TRACEPARENT }));
    assert_eq!(jobs.get(&job["message_id"]).await["id"], job["id"]);
    assert!(jobs.settle("delete", &job["id"]).await);
    assert_eq!(jobs.lookup(&job["message_id"]).await.json()["code"], "job_not_found");
}

#[tokio::test]
async fn it_is_refused_beyond_its_limits_and_where_it_would_be_ignored() {
    let jobs = Jobs::with(json!({})).await;
    let many: Map<_, _> = (0..17).map(|key| (key.to_string(), Value::from(""))).collect();
    for (context, field) in [
        (json!(many), "jobs[0].trace_context"),
        (json!({ "a": 1 }), "jobs[0].trace_context.a"),
        (json!({ "a": "x".repeat(8_192) }), "trace_context"),
        (json!({ "k".repeat(65): "" }), "trace_context"),
        (json!({ "a": "\0" }), "trace_context"),
    ] {
        assert_refused(&jobs.call("send", json!({ "jobs": [{ "trace_context": context }] })).await, field);
    }
    let job = json!({ "trace_context": { "traceparent": TRACEPARENT } });
    assert_refused(
        &jobs.call("schedule", json!({ "expression": "* * * * *", "job": job })).await,
        "job.trace_context",
    );
    assert_refused(&jobs.call("update", json!({ "singleton_key": "k", "job": job })).await, "trace_context");
    assert_eq!(jobs.status().await["total_count"], 0);
}
