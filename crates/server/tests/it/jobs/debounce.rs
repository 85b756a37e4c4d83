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

/// Returns a queue in which version 1 is active, and that job's ID.
async fn running(spec: Value) -> (Jobs, Value) {
    let jobs = Jobs::with(spec).await;
    let id = jobs.send(version(1)).await;
    jobs.pass(10).await;
    assert_eq!(jobs.fetch().await, json!([1]));
    (jobs, id)
}

#[tokio::test]
async fn the_next_version_waits_for_the_running_one_and_runs_last_however_that_ends() {
    for spec in [json!({}), json!({ "policy": "singleton" }), json!({ "fair": true, "retry_limit": 0 })] {
        for verb in ["complete", "fail", "release", "cancel", "delete", "time out"] {
            let (jobs, first) = running(spec.clone()).await;
            let second = jobs.send(version(2)).await;
            let other = jobs.send(json!({ "data": "other" })).await;
            let jobs = jobs.restart(10).await;
            jobs.pass(0).await;
            assert_eq!(jobs.fetch().await, json!(["other"]));
            assert!(jobs.settle("complete", &other).await);
            if verb == "time out" {
                jobs.pass(1_000).await;
            } else {
                assert!(jobs.settle(verb, &first).await);
            }
            assert_eq!(jobs.fetch().await, json!([2]), "{verb} in {spec}");
            assert!(jobs.settle("complete", &second).await);
            assert_eq!(jobs.status().await["queued_count"], 0);
        }
    }
}

#[tokio::test]
async fn a_send_supersedes_a_pending_retry_except_in_a_fifo_queue() {
    let (jobs, first) = running(json!({ "retry_delay": "3600s" })).await;
    assert!(jobs.settle("fail", &first).await);
    let second = jobs.send(version(2)).await;
    let output = jobs.get(&first).await["output"].clone();
    assert_eq!((&output["reason"], &output["existing_id"]), (&json!("superseded"), &second));
    jobs.pass(10).await;
    assert_eq!(jobs.fetch().await, json!([2]));

    let (jobs, first) = running(json!({ "policy": "key_strict_fifo" })).await;
    assert!(jobs.settle("fail", &first).await);
    jobs.send(version(2)).await;
    jobs.pass(10).await;
    assert_eq!(jobs.fetch().await, json!([1]));
}

#[tokio::test]
async fn a_superseded_job_is_not_kept_as_a_failed_one_is() {
    let retention = json!({ "retry_delay": "3600s", "delete_after": "60s", "delete_failed_after": "0s" });
    let (jobs, first) = running(retention).await;
    assert!(jobs.settle("fail", &first).await);
    let second = jobs.send(version(2)).await;
    assert_eq!(jobs.get(&first).await["state"], "cancelled");
    jobs.pass(61).await;
    assert_eq!(field(&jobs.all("q").await, "id"), json!([second]));
}

#[tokio::test]
async fn a_job_with_steps_is_retried_before_the_next_version() {
    let (jobs, first) = running(json!({ "retry_delay": "60s" })).await;
    let generation = jobs.get(&first).await["lease_generation"].clone();
    jobs.call("step", json!({ "steps": [{ "id": first, "lease_generation": generation, "name": "a" }] }))
        .await
        .ok();
    jobs.send(version(2)).await;
    assert!(jobs.settle("fail", &first).await);
    jobs.pass(10).await;
    assert_eq!(jobs.fetch().await, json!([]));
    jobs.pass(50).await;
    assert_eq!(jobs.fetch().await, json!([1]));
    assert!(jobs.settle("complete", &first).await);
    assert_eq!(jobs.fetch().await, json!([2]));
}

#[tokio::test]
async fn only_the_newest_failed_version_can_be_retried_or_redriven() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("dead", json!({})).await;
    let mut ids = Vec::new();
    for number in [1, 2] {
        let mut job = version(number);
        job["dead_letter"] = json!("dead");
        let id = jobs.send(job).await;
        assert!(jobs.settle("fail", &id).await);
        ids.push(id);
    }
    assert_eq!(
        jobs.call("retry", json!({ "jobs": [{ "id": ids[0] }] })).await.json()["code"],
        "job_conflict"
    );
    assert_eq!(jobs.call_on("dead", "redrive", json!({})).await.ok()["conflict_count"], 1);
    assert_eq!(jobs.fetch().await, json!([2]));
    jobs.send(version(3)).await;
    jobs.pass(10).await;
    assert_eq!(jobs.fetch().await, json!([]));
}

#[tokio::test]
async fn a_late_repeat_of_a_send_changes_nothing() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.send(version(1)).await;
    let mut repeated = version(2);
    repeated["id"] = json!("019b5780-7c00-7000-8000-000000000002");
    let result = jobs.try_send(repeated.clone()).await;
    jobs.try_send(version(3)).await;
    assert_eq!(jobs.try_send(repeated.clone()).await, result);
    jobs.pass(10).await;
    assert_eq!(jobs.fetch().await, json!([3]));
    assert!(jobs.settle("complete", &id).await);
    let jobs = jobs.restart(3_500).await;
    assert_eq!(jobs.try_send(repeated).await, result);
    assert_eq!(jobs.status().await["total_count"], 1);
}

#[tokio::test]
async fn why_names_the_job_for_which_the_next_version_waits() {
    let (jobs, first) = running(json!({})).await;
    let second = jobs.send(version(2)).await;
    jobs.pass(10).await;
    let why = jobs.why_of(&second).await;
    assert!(why["sentence"].to_string().contains(first.as_str().expect("an ID")), "{why}");
}

#[tokio::test]
async fn an_older_version_is_not_redriven_after_its_failed_job_is_deleted() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("dead", json!({})).await;
    jobs.operate(json!({ "dead_letter": "dead" })).await;
    let first = jobs.send(version(1)).await;
    assert!(jobs.settle("fail", &first).await);
    assert!(jobs.settle("delete", &first).await);
    jobs.send(version(2)).await;
    let jobs = jobs.restart(0).await;
    assert_eq!(jobs.call_on("dead", "redrive", json!({})).await.ok()["conflict_count"], 1);
}
