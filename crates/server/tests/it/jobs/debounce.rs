//! The trailing debounce.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};

fn version(number: u32) -> Value {
    json!({ "data": number, "singleton_key": "page", "debounce_delay": "10s", "debounce_delay_max": "25s" })
}

#[tokio::test]
async fn only_the_last_version_runs_after_a_quiet_period() {
    for policy in ["standard", "singleton", "key_strict_fifo"] {
        let jobs = Jobs::with(json!({ "policy": policy })).await;
        let sent = jobs.call("send", json!({ "jobs": (1..10).map(version).collect::<Vec<_>>() })).await.ok();
        let jobs = jobs.restart(9).await;
        let last = jobs.try_send(version(10)).await;
        assert_eq!((&last["reason"], &last["existing_id"]), (&json!("debounced"), &sent["results"][0]["id"]));
        jobs.pass(9).await;
        assert_eq!(jobs.fetch().await, json!([]));
        jobs.pass(1).await;
        assert_eq!(jobs.fetch().await, json!([10]));
        assert_eq!(jobs.status().await["total_count"], 1);
    }
}

#[tokio::test]
async fn constant_sends_cannot_defer_a_job_beyond_the_longest_wait() {
    let jobs = Jobs::with(json!({})).await;
    for number in 1..=5 {
        jobs.try_send(version(number)).await;
        assert_eq!(jobs.fetch().await, json!([]));
        jobs.pass(5).await;
    }
    jobs.try_send(version(6)).await;
    assert_eq!(jobs.fetch().await, json!([6]));
}

#[tokio::test]
async fn a_job_that_has_started_is_followed_by_another() {
    for verb in ["touch", "release", "fail", "complete", "cancel"] {
        let jobs = Jobs::with(json!({})).await;
        let id = jobs.send(version(1)).await;
        jobs.pass(10).await;
        assert_eq!(jobs.fetch().await, json!([1]));
        assert!(jobs.settle(verb, &id).await);
        jobs.send(version(2)).await;
        jobs.try_send(version(3)).await;
        assert_eq!(field(&jobs.all("q").await, "data"), json!([1, 3]), "{verb}");
    }
}

#[tokio::test]
async fn a_job_that_was_not_debounced_is_never_replaced() {
    let jobs = Jobs::with(json!({})).await;
    jobs.send(json!({ "data": 0, "singleton_key": "page" })).await;
    jobs.send(version(1)).await;
    assert_eq!(jobs.fetch().await, json!([0]));
}

#[tokio::test]
async fn an_unsuited_send_is_refused_by_name_and_stores_nothing() {
    for policy in ["short", "stately", "exclusive"] {
        let jobs = Jobs::with(json!({ "policy": policy })).await;
        let reply = jobs.call("send", json!({ "jobs": [{}, version(1)] })).await;
        assert_refused(&reply, "debounce_delay");
        assert!(reply.json()["detail"].to_string().contains(policy));
        assert_eq!(jobs.status().await["total_count"], 0);
    }
    let jobs = Jobs::with(json!({})).await;
    let removed = ["singleton_key", "debounce_delay"].map(|name| (name, Value::Null));
    let added = ["delay", "throttle", "dedup_key", "debounce_delay_max"].map(|name| (name, json!("1s")));
    for (name, value) in removed.into_iter().chain(added) {
        let mut job = version(1);
        job[name] = value;
        assert_refused(&jobs.call("send", json!({ "jobs": [job] })).await, name);
    }
    let mut job = version(1);
    assert_refused(
        &jobs.call("schedule", json!({ "expression": "* * * * *", "job": job })).await,
        "debounce_delay",
    );
    job["queue"] = json!("q");
    assert_refused(&jobs.server.post("/v1/jobBatches", json!({ "final_job": job })).await, "debounce_delay");
    job["ref"] = json!("a");
    assert_refused(&jobs.server.post("/v1/jobs:flow", json!({ "jobs": [job] })).await, "debounce_delay");
    assert_eq!(jobs.status().await["total_count"], 0);
}
