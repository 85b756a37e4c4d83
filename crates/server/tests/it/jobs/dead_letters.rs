//! Dead letters, their provenance and redrive.

use axum::http::Method;
use serde_json::{Value, json};

use super::{Jobs, field};
use crate::harness::refused;

#[tokio::test]
async fn a_dead_letter_records_its_origin_through_redrives() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("Dead.letters", json!({ "retry_limit": 7 })).await;
    let data = "x".repeat(1 << 20);
    let root = jobs
        .send(json!({ "data": data, "priority": 3, "singleton_key": "k", "dead_letter": "Dead.letters" }))
        .await;
    let jobs = jobs.restart(0).await;
    jobs.fetch().await;
    jobs.call("fail", json!({ "jobs": [{ "id": root, "output": { "error": "no" } }] })).await.ok();
    let copy = jobs.all("Dead.letters").await[0].clone();
    assert_eq!(
        [&copy["data"], &copy["priority"], &copy["retry_limit"]],
        [&json!(data), &json!(3), &json!(7)]
    );
    assert_eq!(
        [&copy["source"]["id"], &copy["source"]["output"], &copy["root_id"]],
        [&root, &json!({ "error": "no" }), &root]
    );
    assert_eq!(jobs.get(&root).await["state"], "failed");

    for (validate_only, left) in [(true, 1), (false, 0)] {
        let result =
            jobs.call_on("Dead.letters", "redrive", json!({ "validate_only": validate_only })).await.ok();
        assert_eq!(result["destinations"], json!([{ "queue": "q", "count": 1, "conflict_count": 0 }]));
        assert_eq!(jobs.all("Dead.letters").await.as_array().map(Vec::len), Some(left));
    }
    let again = jobs.all("q").await[1].clone();
    assert_eq!([&again["data"], &again["root_id"], &again["source"]], [&json!(data), &root, &json!(null)]);
}

#[tokio::test]
async fn a_policy_that_refuses_a_copy_leaves_a_record() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("dead", json!({ "policy": "exclusive" })).await;
    for _ in 0..2 {
        let id = jobs.send(json!({ "dead_letter": "dead" })).await;
        jobs.call("fail", json!({ "jobs": [{ "id": id }], "terminal": true })).await.ok();
    }
    assert_eq!(field(&jobs.all("dead").await, "state"), json!(["created", "cancelled"]));

    let id = jobs.send(json!({})).await;
    assert_eq!(jobs.call("redrive", json!({})).await.ok()["unroutable_count"], 1);
    assert_eq!(jobs.call("redrive", json!({ "destination": "dead" })).await.ok()["conflict_count"], 1);
    assert_eq!(jobs.get(&id).await["output"]["reason"], "redrive_conflict");
}

#[tokio::test]
async fn a_dead_letter_queue_in_use_is_not_deleted() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("work", json!({ "dead_letter": "q" })).await;
    assert_eq!(jobs.server.delete("/v1/jobQueues/q").await.refusal(), refused(409, "invalid_state"));
    jobs.server.delete("/v1/jobQueues/q?force=true").await.ok();
}

/// Returns a server whose queue `q` has no retries and copies failed jobs to `dead`.
async fn with_dead_letters() -> Jobs {
    let jobs = Jobs::with(json!({ "retry_limit": 0, "delete_after": "1000s", "retention": "500s" })).await;
    jobs.create("dead", json!({})).await;
    let (headers, change) = ([("content-type", "application/json")], r#"{"dead_letter": "dead"}"#);
    jobs.server.call(Method::PATCH, "/v1/jobQueues/q", &headers, change).await.ok();
    jobs
}

impl Jobs {
    async fn send_failed(&self) -> Value {
        let id = self.send(json!({ "data": 1 })).await;
        assert!(self.settle("fail", &id).await);
        id
    }

    async fn redrive_all(&self) -> Value {
        self.call_on("dead", "redrive", json!({})).await.ok()["redriven_count"].take()
    }

    /// Returns the number of failures that a path lists.
    async fn listed(&self, path: &str) -> u64 {
        let listed = self.server.get(&format!("/v1/queues/{path}")).await.ok();
        listed["groups"][0]["count"].as_u64().unwrap_or(0)
    }
}

#[tokio::test]
async fn a_failure_is_retried_once_by_any_two_requests() {
    let paths = [
        "jobQueues/q:retry",
        "jobQueues/dead:redrive",
        "queues/q/failures:retry",
        "queues/dead/failures:retry",
    ];
    let jobs = with_dead_letters().await;
    for (first, second) in paths.into_iter().flat_map(|first| paths.map(|second| (first, second))) {
        let id = jobs.send_failed().await;
        for path in [first, second] {
            let body = if path == paths[0] { json!({ "jobs": [{ "id": id }] }) } else { json!({}) };
            jobs.server.post(&format!("/v1/{path}"), body).await.ok();
        }
        assert_eq!((jobs.fetch().await, jobs.all("dead").await), (json!([1]), json!([])), "{first} {second}");
    }
}

#[tokio::test]
async fn a_dead_letter_that_was_active_during_a_retry_is_never_redriven() {
    let jobs = with_dead_letters().await;
    let id = jobs.send_failed().await;
    let copy = jobs.call_on("dead", "fetch", json!({})).await.ok()["jobs"][0]["id"].take();
    assert!(jobs.settle("retry", &id).await && jobs.settle("delete", &id).await);
    jobs.call_on("dead", "release", json!({ "jobs": [{ "id": copy }] })).await.ok();
    let jobs = jobs.restart(0).await;
    assert_eq!((jobs.redrive_all().await, jobs.listed("dead/failures").await), (json!(0), 0));
}

#[tokio::test]
async fn a_failure_is_listed_once_and_a_redriven_one_not_at_all() {
    let jobs = with_dead_letters().await;
    let redriven = jobs.send_failed().await;
    assert_eq!(jobs.redrive_all().await, 1);
    assert_eq!(jobs.get(&redriven).await["redriven_as"]["id"], jobs.all("q").await[1]["id"]);
    assert!(jobs.explain(&redriven).await.contains("was redriven as job"));

    jobs.pass(1).await;
    let id = jobs.send_failed().await;
    let paths = ["q/failures?limit=1", "dead/failures?exclude_copies=true", "dead/failures"];
    for (path, count) in paths.into_iter().zip([1, 0, 1]) {
        assert_eq!(jobs.listed(path).await, count, "{path}");
    }
    let spared = jobs.server.post("/v1/queues/dead/failures:delete", json!({ "exclude_copies": true })).await;
    assert_eq!(spared.ok()["affected_count"], 0);
    assert!(jobs.settle("delete", &id).await);
    assert_eq!(jobs.listed(paths[1]).await, 1);
}

#[tokio::test]
async fn a_redriven_parent_releases_its_child_even_after_the_failed_job_is_deleted() {
    for seconds in [0, 600] {
        let jobs = with_dead_letters().await;
        let [mut parent, _] = jobs.chain(json!({})).await;
        for _ in 0..2 {
            assert!(jobs.settle("fail", &parent).await);
            for _ in 0..3 {
                jobs.pass(seconds).await;
            }
            assert_eq!(jobs.redrive_all().await, 1);
            let fetched = jobs.call("fetch", json!({ "max_jobs": 9 })).await.ok()["jobs"].take();
            assert_eq!(field(&fetched, "data"), json!([0]));
            parent = fetched[0]["id"].clone();
        }
        assert!(jobs.settle("complete", &parent).await);
        assert_eq!(jobs.fetch().await, json!([1]));
    }
}

#[tokio::test]
async fn completing_a_dead_letter_releases_no_child() {
    let jobs = with_dead_letters().await;
    let [parent, child] = jobs.chain(json!({})).await;
    assert!(jobs.settle("fail", &parent).await && jobs.settle("delete", &parent).await);
    let copy = jobs.call_on("dead", "fetch", json!({})).await.ok()["jobs"][0]["id"].take();
    jobs.call_on("dead", "complete", json!({ "jobs": [{ "id": copy }] })).await.ok();
    assert!(jobs.explain(&child).await.contains("a parent was deleted"));
}

#[tokio::test]
async fn a_flow_that_is_redriven_to_another_queue_keeps_its_order() {
    let jobs = with_dead_letters().await;
    let _: [_; 3] = jobs.chain(json!({})).await;
    assert_eq!(jobs.call("redrive", json!({ "destination": "dead" })).await.ok()["redriven_count"], 3);
    for n in 0..3 {
        let fetched = jobs.call_on("dead", "fetch", json!({ "max_jobs": 9 })).await.ok()["jobs"].take();
        assert_eq!(field(&fetched, "data"), json!([n]));
        jobs.call_on("dead", "complete", json!({ "jobs": [{ "id": fetched[0]["id"] }] })).await.ok();
    }
}

#[tokio::test]
async fn a_redrive_copies_large_payloads_in_several_commits() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("r", json!({})).await;
    for _ in 0..34 {
        jobs.send(json!({ "data": "x".repeat(1 << 20) })).await;
    }
    let before = jobs.server.engine.stats().commits;
    assert_eq!(jobs.call("redrive", json!({ "destination": "r" })).await.ok()["redriven_count"], 34);
    assert!(jobs.server.engine.stats().commits >= before + 3);
}
