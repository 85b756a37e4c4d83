//! Backoff, expiry, heartbeats, fences and retention.

use serde_json::json;

use super::{DAY, Jobs, millis};
use crate::harness::refused;

#[tokio::test]
async fn backoff_doubles_with_jitter_up_to_the_cap() {
    let spec =
        json!({ "retry_limit": 4, "retry_delay": "10s", "retry_backoff": true, "retry_delay_max": "70s" });
    let jobs = Jobs::with(spec).await;
    let id = jobs.send(json!({ "data": 1 })).await;
    for (retries, range) in
        [10_000..20_000, 20_000..40_000, 40_000..70_001, 70_000..70_001].into_iter().enumerate()
    {
        assert_eq!(jobs.fetch().await, json!([1]));
        assert!(jobs.settle("fail", &id).await);
        let job = jobs.get(&id).await;
        assert_eq!((&job["state"], &job["retry_count"]), (&json!("retry"), &json!(retries)));
        assert!(range.contains(&(millis(&job["start_at"]) - millis(&job["start_time"]))), "{job}");
        assert_eq!(jobs.fetch().await, json!([]));
        jobs.pass(70).await;
    }
    jobs.fetch().await;
    assert!(jobs.settle("fail", &id).await);
    assert_eq!(jobs.get(&id).await["state"], "failed");
}

#[tokio::test]
async fn heartbeats_keep_a_job_until_it_expires() {
    let jobs = Jobs::with(json!({ "heartbeat": "30s", "expire_in": "100s" })).await;
    let (alive, dead) = (jobs.send(json!({})).await, jobs.send(json!({})).await);
    jobs.fetch_with(json!({ "grace": "5s" })).await;
    for _ in 0..4 {
        jobs.pass(26).await;
        assert!(jobs.settle("touch", &alive).await);
    }
    assert_eq!(jobs.get(&dead).await["output"], json!({ "value": { "message": "job heartbeat timeout" } }));
    jobs.pass(1).await;
    let job = jobs.get(&alive).await;
    assert_eq!(
        (&job["state"], &job["output"]["value"]["message"]),
        (&json!("retry"), &json!("job timed out"))
    );
}

#[tokio::test]
async fn a_stale_attempt_settles_nothing() {
    let jobs = Jobs::with(json!({ "expire_in": "1s" })).await;
    let id = jobs.send(json!({})).await;
    let first = jobs.call("fetch", json!({})).await.ok()["jobs"][0].clone();
    let jobs = jobs.restart(2).await;
    // The grace period starts when the environment opens.
    jobs.pass(0).await;
    jobs.pass(10).await;
    let second = jobs.call("fetch", json!({})).await.ok()["jobs"][0].clone();
    for verb in ["complete", "fail", "touch", "cancel", "delete", "release"] {
        for fence in ["lease_generation", "retry_count"] {
            let stale = json!({ "jobs": [{ "id": id, fence: first[fence] }] });
            assert_eq!(jobs.call(verb, stale).await.ok()["ids"], json!([]), "{verb} by {fence}");
        }
    }
    let current =
        json!({ "jobs": [{ "id": id, "lease_generation": second["lease_generation"] }], "output": [1] });
    assert_eq!(jobs.call("complete", current).await.ok()["ids"], json!([id]));
    assert_eq!(jobs.get(&id).await["output"], json!([1]));
}

#[tokio::test]
async fn releasing_or_failing_an_unstarted_job_uses_no_attempt() {
    let jobs = Jobs::with(json!({ "retry_limit": 1 })).await;
    let id = jobs.send(json!({})).await;
    assert!(jobs.settle("fail", &id).await);
    jobs.fetch().await;
    assert!(jobs.settle("release", &id).await);
    jobs.fetch().await;
    assert_eq!(jobs.get(&id).await["retry_count"], 0);
    assert!(jobs.settle("cancel", &id).await && jobs.settle("resume", &id).await);
    jobs.fetch().await;
    assert_eq!(jobs.get(&id).await["retry_count"], 1);
}

#[tokio::test]
async fn retention_counts_from_the_start_time_and_delete_after_from_the_end() {
    let jobs = Jobs::with(json!({})).await;
    let (done, kept) = (jobs.send(json!({})).await, jobs.send(json!({ "delete_after": "0s" })).await);
    jobs.fetch().await;
    assert!(jobs.settle("complete", &done).await && jobs.settle("complete", &kept).await);
    let (waiting, deferred) =
        (jobs.send(json!({})).await, jobs.send(json!({ "delay": format!("{}s", 30 * DAY) })).await);
    for (days, id, total) in [(7, &done, 3), (7, &waiting, 2), (30, &deferred, 1)] {
        jobs.pass(days * DAY - 1).await;
        jobs.get(id).await;
        jobs.pass(1).await;
        assert_eq!(jobs.lookup(id).await.refusal(), refused(404, "job_not_found"));
        assert_eq!(jobs.status().await["total_count"], total);
    }
    assert_eq!(jobs.get(&kept).await["state"], "completed");
    jobs.send(json!({ "id": done })).await;
}
