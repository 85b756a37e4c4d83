//! The time for which a fetch says that a rate limit holds jobs back.

use serde_json::{Value, json};

use super::Jobs;

/// Starts all jobs that can start, and returns the whole seconds of the next fetch's `limit_delay`.
async fn delay(jobs: &Jobs) -> Option<u64> {
    jobs.fetch().await;
    let fetched = jobs.call("fetch", json!({ "include_limit_delay": true })).await.ok();
    assert_eq!(fetched["jobs"], json!([]));
    let seconds: f64 = fetched["limit_delay"].as_str()?.trim_end_matches('s').parse().expect("a duration");
    Some(seconds as u64)
}

fn in_group(id: &str) -> Value {
    json!({ "group": { "id": id } })
}

#[tokio::test]
async fn a_fetch_returns_when_each_kind_of_limit_admits_a_ready_job() {
    let rate = json!({ "max": 1, "per": "50s" });
    for kind in ["rate_limit", "group_rate_limit", "limit", "limit per group"] {
        let jobs = Jobs::with(json!({})).await;
        jobs.put_model(json!({ "max": 1, "per": "50s", "per_group": kind == "limit per group" })).await.ok();
        jobs.operate(if kind.starts_with("limit") {
            json!({ "limit": "model" })
        } else {
            json!({ kind: rate })
        })
        .await;
        jobs.send(in_group("a")).await;
        jobs.send(json!({ "group": { "id": "a" }, "delay": "1h" })).await;
        assert_eq!(delay(&jobs).await, None, "{kind} with a deferred job");
        jobs.pass(20).await;
        jobs.send(in_group("a")).await;
        assert_eq!(delay(&jobs).await, Some(30), "{kind}");
        assert_eq!(jobs.call("fetch", json!({})).await.ok(), json!({ "jobs": [] }));

        let is_by_group = kind.contains("group");
        jobs.call("hold", json!({ "delay": "1h", "group_id": is_by_group.then_some("a") })).await.ok();
        assert_eq!(delay(&jobs).await, None, "{kind} with a hold");
    }
}

#[tokio::test]
async fn only_the_starts_that_make_room_for_a_waiting_job_count() {
    for per_group in [false, true] {
        let jobs = Jobs::with(json!({})).await;
        jobs.put_model(json!({ "max": 10, "per": "50s", "per_group": per_group })).await.ok();
        jobs.operate(json!({ "limit": "model" })).await;
        for (group, cost) in [("other", 1), ("a", 2), ("a", 7)] {
            jobs.send(json!({ "group": { "id": group }, "cost": cost })).await;
            jobs.fetch().await;
            jobs.pass(10).await;
        }
        jobs.send(json!({ "group": { "id": "a" }, "cost": 3 })).await;
        assert_eq!(delay(&jobs).await, Some(30), "{per_group}");
    }
}
