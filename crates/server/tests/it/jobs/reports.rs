//! Progress and logs.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};
use crate::harness::Reply;

async fn start(jobs: &Jobs) -> Value {
    jobs.call("fetch", json!({ "include_metadata": true })).await.ok()["jobs"][0].take()
}

async fn report(jobs: &Jobs, job: &Value, mut body: Value) -> Reply {
    (body["id"], body["lease_generation"]) = (job["id"].clone(), job["lease_generation"].clone());
    jobs.call("report", body).await
}

#[tokio::test]
async fn reports_are_fenced_applied_once_and_kept_after_the_run() {
    let jobs = Jobs::with(json!({})).await;
    let (id, first) = (jobs.send(json!({})).await, start(&jobs).await);
    for _ in 0..2 {
        let body = json!({ "number": 1, "progress": { "done": 3 }, "logs": ["a\0"] });
        assert_eq!(report(&jobs, &first, body).await.ok()["ids"], json!([id]));
    }
    jobs.settle("fail", &id).await;
    let second = start(&jobs).await;
    assert_eq!(second["progress"], json!({ "done": 3 }));
    assert_eq!(report(&jobs, &first, json!({ "logs": ["stale"] })).await.ok()["ids"], json!([]));
    report(&jobs, &second, json!({ "number": 1, "logs": ["b"] })).await.ok();
    jobs.settle("complete", &id).await;
    let job = jobs.restart(0).await.get(&id).await;
    assert_eq!(job["progress"], json!({ "done": 3 }));
    assert_eq!(
        ["text", "attempt"].map(|name| field(&job["logs"], name)),
        [json!(["a\0", "b"]), json!([1, 2])]
    );
}

#[tokio::test]
async fn oversized_logs_are_truncated_and_say_so() {
    let jobs = Jobs::with(json!({})).await;
    let (id, active) = (jobs.send(json!({})).await, start(&jobs).await);
    report(&jobs, &active, json!({ "logs": vec!["€".repeat(2_000); 20], "dropped_count": 1 })).await.ok();
    let job = jobs.get(&id).await;
    let text = job["logs"][15]["text"].as_str().expect("16 lines are kept");
    assert!(text.len() <= 4_096 && text.ends_with("€… (truncated from 6000 bytes)"), "{text}");
    assert_eq!(job["logs_dropped_count"], 5);
    report(&jobs, &active, json!({ "logs": vec![""; 1_000] })).await.ok();
    assert_eq!(jobs.get(&id).await["logs_dropped_count"], 21);
    assert_refused(&report(&jobs, &active, json!({ "number": 0 })).await, "number");
    assert_eq!(
        report(&jobs, &active, json!({ "progress": "x".repeat(5_000) })).await.json()["field"],
        "progress"
    );
}

#[tokio::test]
async fn the_last_report_of_an_attempt_that_another_client_ended_is_stored() {
    for (verb, is_stored) in [("cancel", true), ("fail", true), ("release", true), ("complete", false)] {
        let jobs = Jobs::with(json!({})).await;
        let (id, active) = (jobs.send(json!({})).await, start(&jobs).await);
        assert!(jobs.settle(verb, &id).await);
        let reply = report(&jobs, &active, json!({ "progress": 68, "logs": ["last"] })).await.ok();
        assert_eq!(reply["ids"], json!([]), "{verb}");
        let job = jobs.get(&id).await;
        let stored = json!([job["progress"], job["logs"][0]["text"], job["logs"][0]["attempt"]]);
        assert_eq!(
            stored,
            if is_stored { json!([68, "last", 1]) } else { json!([null, null, null]) },
            "{verb}"
        );
    }
}

#[tokio::test]
async fn a_settlement_stores_its_report_once_even_after_an_abort() {
    for (verb, list, state) in [
        ("complete", "jobs", "completed"),
        ("fetch", "complete", "completed"),
        ("fail", "jobs", "failed"),
        ("release", "jobs", "created"),
        ("complete", "jobs", "cancelled"),
    ] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        let (id, active) = (jobs.send(json!({})).await, start(&jobs).await);
        let mut target = json!({ "id": id, "report": { "number": 1, "progress": 100, "logs": ["done"] } });
        assert_refused(&jobs.call(verb, json!({ list: [target] })).await, "report");
        if state == "cancelled" {
            assert!(jobs.settle("cancel", &id).await);
        }
        target["lease_generation"] = active["lease_generation"].clone();
        for _ in 0..2 {
            jobs.call(verb, json!({ list: [target] })).await.ok();
        }
        let job = jobs.restart(0).await.get(&id).await;
        assert_eq!(
            json!([job["state"], job["progress"], field(&job["logs"], "text")]),
            json!([state, 100, ["done"]])
        );
    }
}

#[tokio::test]
async fn why_quotes_the_log_of_a_job_that_a_worker_has_deferred() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.send(json!({})).await;
    report(&jobs, &start(&jobs).await, json!({ "logs": ["started", "no such field"] })).await.ok();
    jobs.call("release", json!({ "jobs": [{ "id": id, "delay": "2s" }] })).await.ok();
    let why = jobs.restart(0).await.why_of(&id).await;
    assert_eq!(why["reason"], "delayed");
    assert!(why["sentence"].to_string().contains("; last log line: no such field"), "{why}");
}
