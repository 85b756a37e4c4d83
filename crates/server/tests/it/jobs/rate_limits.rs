//! Rate limits, holds and the limit on active jobs.

use serde_json::{Value, json};

use super::{Jobs, assert_refused};

async fn send_all(jobs: &Jobs, group: Option<&str>, numbers: std::ops::Range<u32>) {
    let job = |n| json!({ "data": n, "group": group.map(|id| json!({ "id": id })) });
    jobs.call("send", json!({ "jobs": numbers.map(job).collect::<Value>() })).await.ok();
}

async fn update(jobs: &Jobs, change: Value) -> Value {
    jobs.server.patch("/v1/jobQueues/q", change).await.ok()["spec"].take()
}

#[tokio::test]
async fn the_window_slides_and_survives_a_restart() {
    let jobs = Jobs::with(json!({ "rate_limit": { "max": 3, "per": "100s" } })).await;
    send_all(&jobs, None, 0..1).await;
    assert_eq!(jobs.fetch().await, json!([0]));
    jobs.pass(60).await;
    send_all(&jobs, None, 1..9).await;
    assert_eq!(jobs.fetch().await, json!([1, 2]));
    let jobs = jobs.restart(39).await;
    assert_eq!((jobs.fetch().await, jobs.why().await), (json!([]), json!("rate_limited")));
    jobs.pass(2).await;
    assert_eq!(jobs.fetch().await, json!([3]));
    assert_eq!(jobs.restart(60).await.fetch().await, json!([4, 5]));
}

#[tokio::test]
async fn a_limited_group_does_not_hold_up_others() {
    let jobs = Jobs::with(json!({ "group_rate_limit": { "max": 2, "per": "100s" } })).await;
    for (group, numbers) in [(Some("a"), 0..9), (Some("b"), 10..11), (None, 20..23)] {
        send_all(&jobs, group, numbers).await;
    }
    assert_eq!(jobs.fetch().await, json!([0, 1, 10, 20, 21, 22]));
    let jobs = jobs.restart(1).await;
    assert_eq!(jobs.why().await, "group_rate_limited");
    jobs.send(json!({ "data": 30, "priority": 1, "group": { "id": "a" } })).await;
    assert_eq!(jobs.fetch().await, json!([]));
    jobs.pass(100).await;
    assert_eq!(jobs.fetch().await, json!([30, 2]));
}

#[tokio::test]
async fn a_changed_limit_applies_at_once() {
    for field in ["rate_limit", "group_rate_limit"] {
        let jobs = Jobs::with(json!({ field: { "max": 1, "per": "24h" } })).await;
        send_all(&jobs, Some("a"), 0..6).await;
        assert_eq!(jobs.fetch().await, json!([0]));
        for (limit, started) in [
            (json!({ "max": 2, "per": "86400s" }), json!([1])),
            (json!({ "max": 2, "per": "1s" }), json!([2, 3])),
            (Value::Null, json!([4, 5])),
        ] {
            jobs.pass(if limit.is_null() { 0 } else { 2 }).await;
            assert_eq!(update(&jobs, json!({ field: limit })).await[field], limit);
            assert_eq!(jobs.fetch().await, started, "{field} {limit}");
        }
    }
}

#[tokio::test]
async fn cancel_all_reaches_the_jobs_of_a_limited_group() {
    let jobs = Jobs::with(json!({ "group_rate_limit": { "max": 1, "per": "10s" } })).await;
    send_all(&jobs, Some("a"), 0..4).await;
    assert_eq!(jobs.fetch().await, json!([0]));
    jobs.server
        .post("/v1/jobs:commit", json!({ "steps": [{ "queue": "q", "cancel_all": true }] }))
        .await
        .ok();
    jobs.server.until(|view| view.counters.cancelled == 3).await;
}

#[tokio::test]
async fn a_hold_is_only_extended_until_it_ends_or_is_cleared() {
    let jobs = Jobs::with(json!({})).await;
    send_all(&jobs, None, 0..1).await;
    let until = jobs.call("hold", json!({ "delay": "60s" })).await.ok()["status"]["held_until"].take();
    assert_eq!(jobs.call("hold", json!({ "delay": "0s" })).await.ok()["status"]["why"]["until"], until);
    let jobs = jobs.restart(59).await;
    assert_eq!((jobs.fetch().await, jobs.why().await), (json!([]), json!("held")));
    jobs.pass(1).await;
    assert_eq!((jobs.fetch().await, jobs.status().await["held_until"].take()), (json!([0]), Value::Null));
    send_all(&jobs, None, 1..2).await;
    jobs.call("hold", json!({ "delay": "1h" })).await.ok();
    jobs.call("hold", json!({ "clear": true })).await.ok();
    assert_eq!(jobs.fetch().await, json!([1]));
}

#[tokio::test]
async fn concurrency_max_is_a_job_queue_option() {
    let jobs = Jobs::with(json!({ "concurrency_max": 1 })).await;
    send_all(&jobs, None, 0..3).await;
    assert_eq!((jobs.fetch().await, jobs.why().await), (json!([0]), json!("concurrency_full")));
    assert_eq!(update(&jobs, json!({ "retry_limit": 1 })).await["concurrency_max"], 1);
    update(&jobs, json!({ "concurrency_max": null })).await;
    assert_eq!(jobs.restart(0).await.fetch().await, json!([1, 2]));
}

#[tokio::test]
async fn invalid_limits_and_holds_are_refused_by_name() {
    let jobs = Jobs::with(json!({})).await;
    for (change, field) in [
        (json!({ "rate_limit": { "max": 0, "per": "1s" } }), "rate_limit.max"),
        (json!({ "group_rate_limit": { "max": 1, "per": "0.5s" } }), "group_rate_limit.per"),
        (json!({ "concurrency_max": 0 }), "concurrency_max"),
    ] {
        assert_refused(&jobs.server.patch("/v1/jobQueues/q", change).await, field);
    }
    for (hold, field) in [
        (json!({}), "delay"),
        (json!({ "delay": "1s", "clear": true }), "clear"),
        (json!({ "until": "2200-01-01T00:00:00Z" }), "until"),
    ] {
        assert_refused(&jobs.call("hold", hold).await, field);
    }
}

#[tokio::test]
async fn a_job_explains_the_limit_of_its_own_group() {
    let jobs = Jobs::with(json!({ "group_rate_limit": { "max": 1, "per": "60s" } })).await;
    send_all(&jobs, Some("a"), 0..1).await;
    jobs.fetch().await;
    for (group, is_limited) in [("a", true), ("b", false)] {
        let id = jobs.send(json!({ "group": { "id": group } })).await;
        let why = jobs.why_of(&id).await;
        assert_eq!(why.to_string().contains("its group a has reached its rate limit"), is_limited, "{why}");
    }
}

#[tokio::test]
async fn a_fetch_parks_many_limited_groups_in_several_commits_and_finds_the_job_behind_them() {
    let jobs = Jobs::with(json!({ "group_rate_limit": { "max": 2, "per": "1h" } })).await;
    let tenants: Vec<_> = (0..600).map(|number| json!({ "group": { "id": number.to_string() } })).collect();
    jobs.call("send", json!({ "jobs": tenants })).await.ok();
    jobs.call("fetch", json!({ "max_jobs": 600 })).await.ok();
    jobs.call("send", json!({ "jobs": tenants })).await.ok();
    jobs.send(json!({ "data": "newcomer", "group": { "id": "new" } })).await;
    update(&jobs, json!({ "group_rate_limit": { "max": 1, "per": "1h" } })).await;
    assert_eq!(jobs.fetch().await, json!(["newcomer"]));
    assert_eq!(jobs.fetch().await, json!([]));
}
