//! Policies, throttling, groups and the order of a fetch.

use serde_json::json;

use super::{Jobs, field};
use crate::harness::refused;

#[tokio::test]
async fn a_refused_send_names_the_rule_and_the_existing_job() {
    for policy in ["short", "stately", "exclusive"] {
        let jobs = Jobs::with(json!({ "policy": policy })).await;
        let first = jobs.send(json!({ "singleton_key": "a" })).await;
        let jobs = jobs.restart(0).await;
        let second = jobs.try_send(json!({ "singleton_key": "a" })).await;
        assert_eq!(
            [&second["created"], &second["reason"], &second["existing_id"]],
            [&json!(false), &json!("policy"), &first]
        );
        assert_eq!(
            jobs.try_send(json!({ "id": first, "singleton_key": "a" })).await["reason"],
            "duplicate_id"
        );
        jobs.send(json!({ "singleton_key": "b" })).await;
        jobs.fetch().await;
        let beside_active = jobs.try_send(json!({ "singleton_key": "a" })).await;
        assert_eq!(beside_active["created"], policy != "exclusive", "{policy}");
    }
}

#[tokio::test]
async fn a_singleton_queue_runs_one_job_per_key() {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    jobs.send(json!({ "singleton_key": "a", "data": 1 })).await;
    let urgent = jobs.send(json!({ "singleton_key": "a", "data": 2, "priority": 1 })).await;
    jobs.send(json!({ "singleton_key": "b", "data": 3 })).await;
    assert_eq!(jobs.fetch().await, json!([2, 3]));
    assert_eq!(jobs.fetch().await, json!([]));
    assert_eq!(
        (jobs.why().await, &jobs.status().await["active_keys"]),
        (json!("keys_busy"), &json!(["a", "b"]))
    );
    assert!(jobs.settle("complete", &urgent).await);
    assert_eq!(jobs.fetch().await, json!([1]));
}

#[tokio::test]
async fn a_stately_job_fails_if_its_key_already_has_a_retry() {
    let jobs = Jobs::with(json!({ "policy": "stately", "retry_delay": "60s" })).await;
    for state in ["retry", "failed"] {
        let id = jobs.send(json!({})).await;
        jobs.fetch().await;
        assert!(jobs.settle("fail", &id).await);
        assert_eq!(jobs.get(&id).await["state"], state);
        if state == "failed" {
            assert_eq!(
                jobs.call("retry", json!({ "jobs": [{ "id": id }] })).await.refusal(),
                refused(409, "job_conflict")
            );
        }
    }
}

#[tokio::test]
async fn a_failed_job_blocks_its_fifo_key_until_it_is_retried_or_deleted() {
    let jobs = Jobs::with(json!({ "policy": "key_strict_fifo", "retry_limit": 0 })).await;
    let first = jobs.send(json!({ "singleton_key": "a", "data": 1 })).await;
    jobs.send(json!({ "singleton_key": "a", "data": 2, "priority": 9 })).await;
    jobs.send(json!({ "singleton_key": "b", "data": 3 })).await;
    assert_eq!(
        jobs.fetch_with(json!({ "min_priority": 9 })).await,
        json!([]),
        "a filter cannot skip the head"
    );
    assert_eq!(jobs.fetch().await, json!([1, 3]));
    assert!(jobs.settle("fail", &first).await);
    let jobs = jobs.restart(0).await;
    assert_eq!((jobs.fetch().await, jobs.why().await), (json!([]), json!("key_blocked")));
    assert_eq!(jobs.server.get("/v1/jobQueues/q/blockedKeys").await.ok()["keys"], json!(["a"]));
    assert!(jobs.settle("retry", &first).await);
    assert_eq!(jobs.fetch().await, json!([1]));
    assert!(jobs.settle("fail", &first).await && jobs.settle("delete", &first).await);
    assert_eq!(jobs.fetch().await, json!([2]));
}

#[tokio::test]
async fn a_job_that_ran_ahead_of_a_deferred_one_keeps_its_fifo_key() {
    let jobs = Jobs::with(json!({ "policy": "key_strict_fifo", "retry_delay": "100s" })).await;
    jobs.send(json!({ "singleton_key": "a", "data": "deferred", "delay": "10s" })).await;
    let ahead = jobs.send(json!({ "singleton_key": "a", "data": "ahead" })).await;
    assert_eq!(jobs.fetch().await, json!(["ahead"]));
    assert!(jobs.settle("fail", &ahead).await);
    jobs.pass(50).await;
    assert_eq!(jobs.fetch().await, json!([]));
    jobs.pass(50).await;
    assert_eq!(jobs.fetch().await, json!(["ahead"]));
    assert!(jobs.settle("complete", &ahead).await);
    assert_eq!(jobs.fetch().await, json!(["deferred"]));
}

#[tokio::test]
async fn a_job_that_became_due_during_downtime_is_first_for_its_fifo_key() {
    let jobs = Jobs::with(json!({ "policy": "key_strict_fifo" })).await;
    jobs.send(json!({ "singleton_key": "a", "data": 1, "delay": "10s" })).await;
    jobs.send(json!({ "singleton_key": "a", "data": 2 })).await;
    assert_eq!(jobs.restart(20).await.fetch().await, json!([1]));
}

#[tokio::test]
async fn debounce_defers_one_job_to_the_next_window() {
    let jobs = Jobs::with(json!({})).await;
    let job = |data| json!({ "data": data, "throttle": "100s", "debounce": true });
    let first = jobs.send(job(1)).await;
    jobs.send(job(2)).await;
    assert_eq!(jobs.try_send(job(3)).await["reason"], "throttled");
    assert_eq!(jobs.fetch().await, json!([1]));
    assert!(jobs.settle("complete", &first).await);
    assert_eq!(jobs.try_send(json!({ "throttle": "100s" })).await["existing_id"], first);
    jobs.pass(100).await;
    assert_eq!(jobs.fetch().await, json!([2]));
}

#[tokio::test]
async fn a_saturated_group_does_not_hold_back_others() {
    let jobs = Jobs::with(json!({})).await;
    let of = |id, tier, count| {
        (0..count).map(move |n| json!({ "data": format!("{id}{n}"), "group": { "id": id, "tier": tier } }))
    };
    let all: Vec<_> =
        of("a", "free", 900).chain(of("b", "paid", 5)).chain([json!({ "data": "none" })]).collect();
    jobs.call("send", json!({ "jobs": all })).await.ok();
    let jobs = jobs.restart(0).await;
    let limits = json!({ "group_limit": { "default": 1, "tiers": { "paid": 2 } } });
    assert_eq!(jobs.fetch_with(limits.clone()).await, json!(["a0", "b0", "b1", "none"]));
    assert_eq!((jobs.fetch_with(limits).await, jobs.why().await), (json!([]), json!("group_saturated")));
    assert_eq!(jobs.fetch_with(json!({ "ignore_groups": ["a"] })).await, json!(["b2", "b3", "b4"]));
}

#[tokio::test]
async fn why_reports_jobs_that_the_workers_filters_exclude() {
    let jobs = Jobs::with(json!({})).await;
    jobs.send(json!({})).await;
    assert_eq!(
        (jobs.fetch_with(json!({ "min_priority": 5 })).await, jobs.why().await),
        (json!([]), json!("filtered_out"))
    );
}

#[tokio::test]
async fn a_waiting_fetch_gets_the_next_job_of_a_key_when_the_key_is_free() {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    let first = jobs.send(json!({ "data": 1 })).await;
    jobs.send(json!({ "data": 2 })).await;
    jobs.fetch().await;
    let free_the_key = async {
        jobs.server.until(|view| view.waiting == 1).await;
        jobs.settle("complete", &first).await
    };
    let (fetched, _) = tokio::join!(jobs.call("fetch", json!({ "wait": "20s" })), free_the_key);
    assert_eq!(field(&fetched.ok()["jobs"], "data"), json!([2]));
}

#[tokio::test]
async fn a_stately_job_that_is_released_without_a_place_is_superseded() {
    let jobs = Jobs::with(json!({ "policy": "stately" })).await;
    let mut id = jobs.send(json!({})).await;
    for state in ["retry", "cancelled"] {
        jobs.fetch().await;
        let next = jobs.send(json!({})).await;
        jobs.call("release", json!({ "jobs": [{ "id": id }], "delay": "600s" })).await.ok();
        let job = jobs.get(&id).await;
        assert_eq!(job["state"], state);
        if state == "cancelled" {
            assert_eq!(
                json!([job["output"]["reason"], job["output"]["existing_id"]]),
                json!(["superseded", next])
            );
        }
        id = next;
    }
    assert_eq!(jobs.status().await["failed_count"], 0);
}

#[tokio::test]
async fn a_redrive_can_leave_a_fifo_key_blocked() {
    let jobs = Jobs::with(json!({ "policy": "key_strict_fifo", "retry_limit": 0 })).await;
    jobs.create("dead", json!({})).await;
    let id = jobs.send(json!({ "singleton_key": "a", "data": 1, "dead_letter": "dead" })).await;
    assert!(jobs.settle("fail", &id).await);
    jobs.call_on("dead", "redrive", json!({ "keep_blocked": true })).await.ok();
    assert_eq!((jobs.fetch().await, jobs.why().await), (json!([]), json!("key_blocked")));
    assert!(jobs.settle("delete", &id).await);
    assert_eq!(jobs.fetch().await, json!([1]));
}
