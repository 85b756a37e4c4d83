//! The calls of plain queues, applied to a job queue.

use axum::http::Method;
use serde_json::json;

use super::{Jobs, field};
use crate::harness::{event, refused};

#[tokio::test]
async fn a_plain_message_becomes_a_job_under_the_queues_policy() {
    let jobs = Jobs::with(json!({ "policy": "short", "retry_limit": 9 })).await;
    jobs.server
        .post("/v1/queues/q:send", json!({ "events": [event("a"), event("b")], "delay": "10s" }))
        .await
        .ok();
    assert_eq!(jobs.fetch().await, json!([]));
    let all = jobs.all("q").await;
    assert_eq!(
        (field(&all, "state"), field(&all, "retry_limit")),
        (json!(["created", "cancelled"]), json!([9, 9]))
    );
    jobs.pass(10).await;
    assert_eq!(jobs.fetch().await, json!([event("a")["data"]]));
}

#[tokio::test]
async fn pausing_and_concurrency_apply_to_jobs() {
    let jobs = Jobs::with(json!({})).await;
    jobs.call("send", json!({ "jobs": [{ "data": 1 }, { "data": 2 }] })).await.ok();
    let limit = json!({ "spec": { "concurrency_max": 1 } }).to_string();
    jobs.server
        .call(Method::PATCH, "/v1/queues/q", &[("content-type", "application/json")], limit)
        .await
        .ok();
    jobs.server.post_nothing("/v1/queues/q:pause").await.ok();
    assert_eq!((jobs.fetch().await, jobs.why().await), (json!([]), json!("paused")));
    jobs.server.post_nothing("/v1/queues/q:resume").await.ok();
    assert_eq!((jobs.fetch().await, jobs.why().await), (json!([1]), json!("concurrency_full")));
}

#[tokio::test]
async fn each_kind_of_queue_refuses_the_others_changes() {
    let jobs = Jobs::with(json!({})).await;
    jobs.server.post("/v1/queues?queue_id=plain", json!({})).await.ok();
    jobs.send(json!({})).await;
    for path in ["queues/q:lease", "queues/q:purge", "jobQueues/plain:fetch"] {
        assert_eq!(
            jobs.server.post(&format!("/v1/{path}"), json!({})).await.code(),
            "unsuited_resource",
            "{path}"
        );
    }
    assert_eq!(jobs.server.delete("/v1/jobQueues/plain").await.code(), "unsuited_resource");
    assert_eq!(jobs.status().await["ready_count"], 1);
}

#[tokio::test]
async fn plain_calls_accept_a_job_queues_name_once_it_exists() {
    let jobs = Jobs::with(json!({})).await;
    assert_eq!(jobs.server.get("/v1/queues/Mail.send~v2").await.refusal(), refused(400, "invalid_field"));
    jobs.create("Mail.send~v2", json!({})).await;
    jobs.server.get("/v1/queues/Mail.send~v2").await.ok();
    let subscription = json!({ "spec": { "queue": "Mail.send~v2" } });
    jobs.server.post("/v1/subscriptions?subscription_id=s", subscription).await.ok();
    jobs.server.post("/v1/topics/default:publish", json!({ "events": [event("a")] })).await.ok();
    let fetched = jobs.call_on("Mail.send~v2", "fetch", json!({})).await.ok();
    assert_eq!(field(&fetched["jobs"], "data"), json!([event("a")["data"]]));
    let first = jobs.server.get("/v1/queues?page_size=1").await.ok();
    let rest = format!("/v1/queues?page_token={}", first["next_page_token"].as_str().expect("a token"));
    assert_eq!(jobs.server.get(&rest).await.ok()["queues"].as_array().map(Vec::len), Some(1));
}
