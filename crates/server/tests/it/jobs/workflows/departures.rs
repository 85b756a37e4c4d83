//! Runs that do not repeat their job's steps.

use serde_json::{Value, json};

use super::success;
use crate::jobs::steps::{fenced, pick};
use crate::jobs::{Jobs, millis};

/// Starts a job with the key `k` and one step, and sends another with that key.
async fn started(jobs: &Jobs) -> Value {
    jobs.send(json!({ "singleton_key": "k" })).await;
    let job = jobs.fetch_version(1).await;
    jobs.write(&job, success("pay", 1)).await;
    jobs.send(json!({ "singleton_key": "k", "data": "next" })).await;
    job
}

#[tokio::test]
async fn a_job_that_departs_keeps_its_key_and_attempts_for_ten_minutes_and_then_fails() {
    for policy in ["singleton", "key_strict_fifo"] {
        let mut jobs = Jobs::with(json!({ "policy": policy, "circuit_breaker": { "failures": 2 } })).await;
        let mut job = started(&jobs).await;
        let mut delays = Vec::new();
        let mut elapsed = 0;
        while jobs.depart(&job).await {
            let waiting = jobs.get(&job["id"]).await;
            let delay = (millis(&waiting["start_at"]) - millis(&waiting["departure_time"])) / 1_000 - elapsed;
            assert_eq!(waiting["output"]["message"], "no step pay");
            assert_eq!(jobs.fetch_version(1).await, Value::Null, "{policy}");
            if delays.len() == 2 {
                jobs = jobs.restart(0).await;
                assert_eq!(jobs.why_of(&job["id"]).await["reason"], "departed");
                jobs.assert_explained(&job["id"], "last error: no step pay").await;
            }
            jobs.pass(delay.unsigned_abs()).await;
            delays.push(delay);
            elapsed += delay;
            job = jobs.fetch_version(1).await;
            assert_eq!(pick(&job, "id retry_count resumed"), json!([waiting["id"], 0, true]));
        }
        assert_eq!(delays, [2, 2, 4, 8, 16, 32, 60, 60, 60, 60, 60, 60, 60, 60, 56]);
        assert_eq!(pick(&jobs.get(&job["id"]).await, "state retry_count"), json!(["failed", 0]));
        jobs.assert_explained(&job["id"], "retry it once a release matches").await;
    }
}

#[tokio::test]
async fn a_step_another_settlement_and_a_retry_each_start_a_new_period() {
    for way in ["replay", "step", "release", "fail", "retry"] {
        let jobs = Jobs::with(json!({ "policy": "key_strict_fifo" })).await;
        assert!(jobs.depart(&started(&jobs).await).await);
        jobs.pass(600).await;
        let job = jobs.fetch_version(1).await;
        match way {
            "replay" => _ = jobs.write(&job, success("pay", 1)).await,
            "step" => _ = jobs.write(&job, success("ship", 2)).await,
            "retry" => assert!(!jobs.depart(&job).await && jobs.settle("retry", &job["id"]).await),
            verb => jobs.end_run(verb, &job, json!({})).await,
        }
        jobs.settle("touch", &job["id"]).await;
        assert_eq!(jobs.get(&job["id"]).await["departure_time"].is_string(), way == "replay", "{way}");
        let job = if matches!(way, "replay" | "step") { job } else { jobs.fetch_version(1).await };
        assert_eq!(jobs.depart(&job).await, way != "replay", "{way}");
    }
}

#[tokio::test]
async fn a_departure_overrides_terminal_applies_once_and_cancels_a_job_that_was_stopped() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.store_step(&job, success("of a task", 1)).await;
    let departure = json!({ "jobs": [fenced(&job, json!({ "departed": true }))], "terminal": true });
    for ids in [json!([job["id"]]), json!([])] {
        assert_eq!(jobs.call("fail", departure.clone()).await.ok()["ids"], ids);
    }
    jobs.pass(2).await;
    let job = jobs.next_job().await;
    jobs.call("cancel", json!({ "jobs": [{ "id": job["id"] }], "finish_active": true })).await.ok();
    assert!(!jobs.depart(&job).await);
    assert_eq!(pick(&jobs.get(&job["id"]).await, "state departure_time"), json!(["cancelled", null]));
}
