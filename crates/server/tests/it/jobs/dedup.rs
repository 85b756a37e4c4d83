//! Deduplication keys.

use serde_json::json;

use super::{Jobs, assert_refused};

#[tokio::test]
async fn a_key_is_held_until_its_job_finishes_under_every_policy() {
    for policy in millpond_api::words::Policy::WORDS {
        let jobs = Jobs::with(json!({ "policy": policy })).await;
        let key = "any\0\u{1}\u{10ffff}%";
        let job = |singleton_key| json!({ "dedup_key": key, "singleton_key": singleton_key });
        let first = jobs.send(job("a")).await;
        jobs.fetch().await;
        let jobs = jobs.restart(0).await;
        let refused = jobs.try_send(job("b")).await;
        assert_eq!((&refused["reason"], &refused["existing_id"]), (&json!("duplicate_key"), &first));
        assert_eq!(jobs.get(&first).await["dedup_key"], key);
        jobs.call("fail", json!({ "jobs": [{ "id": first }], "terminal": true })).await.ok();
        jobs.send(job("b")).await;
        assert_eq!(
            jobs.call("retry", json!({ "jobs": [{ "id": first }] })).await.json()["code"],
            "job_conflict"
        );
    }
}

#[tokio::test]
async fn a_window_outlasts_its_job_and_ends_even_if_the_job_is_queued() {
    let jobs = Jobs::with(json!({ "delete_after": "1s" })).await;
    let job = || json!({ "dedup_key": "k", "dedup_window": "100s" });
    let first = jobs.send(job()).await;
    jobs.fetch().await;
    assert!(jobs.settle("complete", &first).await);
    jobs.pass(99).await;
    assert_eq!(jobs.try_send(job()).await["existing_id"], first);
    jobs.pass(1).await;
    jobs.send(job()).await;
    jobs.pass(100).await;
    assert!(jobs.settle("cancel", &jobs.send(job()).await).await);
    jobs.send(job()).await;
    assert_refused(&jobs.call("send", json!({ "jobs": [{ "dedup_window": "1s" }] })).await, "dedup_key");
}

#[tokio::test]
async fn a_key_is_not_taken_for_its_neighbours_after_a_restart() {
    let mut jobs = Jobs::with(json!({})).await;
    let mut sent = Vec::new();
    for keys in [["b", "bb", "d", "f"], ["ba", "a", "g", "e"]] {
        for key in keys {
            sent.push((key, jobs.send(json!({ "dedup_key": key })).await));
        }
        for (key, id) in &sent {
            assert_eq!(jobs.try_send(json!({ "dedup_key": key })).await["existing_id"], *id);
        }
        jobs = jobs.restart(0).await;
    }
}

#[tokio::test]
async fn a_search_finds_the_jobs_that_were_sent_with_a_key() {
    let jobs = Jobs::with(json!({})).await;
    let finished = jobs.send(json!({ "dedup_key": "page%1" })).await;
    jobs.fetch().await;
    assert!(jobs.settle("complete", &finished).await);
    let holder = jobs.send(json!({ "dedup_key": "page%1" })).await;
    jobs.send(json!({ "dedup_key": "page%10" })).await;
    assert_eq!(jobs.found(json!({ "dedup_key": "page%1" })).await, json!([finished, holder]));
    let unfinished = json!({ "dedup_key": "page%1", "states": ["created", "retry", "active"] });
    assert_eq!(jobs.found(unfinished).await, json!([holder]));
}
