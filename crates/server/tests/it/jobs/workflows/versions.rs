//! The workflow that a job keeps, and the workers that get it.

use serde_json::{Value, json};

use super::{checkout, success};
use crate::jobs::calls::{children, with};
use crate::jobs::steps::pick;
use crate::jobs::workers::worker;
use crate::jobs::{Jobs, field};

#[tokio::test]
async fn the_first_step_stores_the_workflow_and_only_a_discard_clears_it() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.signal(&job["id"], "early").await.ok();
    jobs.write(&job, json!({ "kind": "input", "name": "input", "replay": 1 })).await;
    assert_eq!(jobs.get(&job["id"]).await["workflow"], Value::Null);
    for (order, version) in [(1, 2), (2, 3), (3, 1)] {
        jobs.store_step(&job, with(success(&format!("step {order}"), order), "workflow", checkout(version)))
            .await;
    }
    jobs.end_run("release", &job, json!({})).await;
    let jobs = jobs.restart(1).await;
    let job = jobs.call("fetch", json!({ "workflows": [checkout(2)] })).await.ok()["jobs"][0].take();
    assert_eq!(job["workflow"], checkout(2));
    jobs.fail_for_good(&job).await;
    jobs.call("retry", json!({ "jobs": [{ "id": job["id"], "discard_steps": true }] })).await.ok();
    assert_eq!(pick(&jobs.next_job().await, "id workflow"), json!([job["id"], null]));
}

#[tokio::test]
async fn a_call_stores_the_workflow_too_and_a_redrive_keeps_it() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("dead", json!({})).await;
    jobs.send(json!({ "dead_letter": "dead" })).await;
    let job = jobs.next_job().await;
    let called = jobs.start_call(&job, with(children(0), "workflow", checkout(2))).await.ok();
    assert_eq!(pick(&called, "outcome retry_limit"), json!(["stored", 2]));
    jobs.fail_for_good(&job).await;
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    assert_eq!(jobs.fetch_version(1).await, Value::Null);
    assert_eq!(jobs.fetch_version(2).await["workflow"], checkout(2));
}

#[tokio::test]
async fn a_workflow_cannot_continue_a_task_or_run_where_a_newer_job_replaces_it() {
    for (policy, reason) in
        [("standard", "a new name"), ("short", "policy short"), ("stately", "policy stately")]
    {
        let jobs = Jobs::with(json!({ "policy": policy })).await;
        let job = jobs.started_job().await;
        if policy == "standard" {
            jobs.store_step(&job, success("of a task", 1)).await;
        }
        let before = jobs.journal(&job["id"]).await;
        let step = jobs.write(&job, success("pay", 2)).await;
        let call = jobs.start_call(&job, with(children(1), "workflow", checkout(1))).await.ok();
        for result in [step, call] {
            assert!(
                result["outcome"] == "refused" && result["error"].to_string().contains(reason),
                "{result}"
            );
        }
        assert_eq!(jobs.journal(&job["id"]).await, before);
    }
}

/// Leaves ready jobs of versions 2, 2 and 1, and then one without steps. Their payloads count from 1.
async fn backlog(fair: bool) -> Jobs {
    let jobs = Jobs::with(json!({ "fair": fair })).await;
    let mut started = Vec::new();
    for (data, version) in [(1, 2), (2, 2), (3, 1)] {
        jobs.send(json!({ "data": data })).await;
        let job = jobs.next_job().await;
        jobs.store_step(&job, with(success("pay", 1), "workflow", checkout(version))).await;
        started.push(job);
    }
    for job in started {
        jobs.end_run("release", &job, json!({})).await;
    }
    jobs.send(json!({ "data": 4 })).await;
    jobs.restart(1).await
}

#[tokio::test]
async fn a_job_goes_only_to_a_worker_with_its_workflow_and_at_least_its_version() {
    for fair in [false, true] {
        let jobs = backlog(fair).await;
        let other = json!({ "name": "refund", "version": 9 });
        assert_eq!(jobs.fetch_with(json!({ "workflows": [other] })).await, json!([4]));
        assert_eq!(jobs.fetch().await, json!([]));
        assert_eq!(jobs.fetch_with(json!({ "workflows": [checkout(1)] })).await, json!([3]));
        let why = jobs.status().await["why"].take();
        assert_eq!(why["reason"], "workers_outdated");
        let needs = "version 2 or later of the workflow checkout";
        assert!(why["detail"].to_string().contains(needs), "{why}");
        jobs.assert_explained(&field(&jobs.all("q").await, "id")[0], needs).await;
        assert_eq!(jobs.fetch_with(json!({ "workflows": [checkout(3), checkout(1)] })).await, json!([1, 2]));
    }
}

#[tokio::test]
async fn watches_and_demand_compare_versions_too() {
    let jobs = backlog(false).await;
    for (query, expected) in
        [("", 4), ("&workflows=refund:2", 1), ("&workflows=checkout:1,a:9", 2), ("&workflows=checkout:2", 4)]
    {
        let demand = jobs.server.get(&format!("/v1/demand?queues=q{query}")).await.ok();
        assert_eq!(demand["demand"], expected, "{query}");
    }
    jobs.fetch_with(json!({ "workflows": [checkout(1)] })).await;
    for (version, ready) in [(1, json!([])), (2, json!([0]))] {
        let queues = json!([{ "queue": "q", "workflows": [checkout(version)] }]);
        let watch = json!({ "worker": worker(version), "number": 1, "queues": queues });
        assert_eq!(jobs.server.post("/v1/workers:watch", watch).await.ok()["ready"], ready);
    }
}
