//! The delay of a release or a failure.

use serde_json::json;

use super::{Jobs, assert_refused};

#[tokio::test]
async fn a_delay_defers_the_job_which_keeps_its_fifo_key() {
    for (verb, retry_count) in [("release", 0), ("fail", 1)] {
        let jobs =
            Jobs::with(json!({ "policy": "key_strict_fifo", "retry_delay": "1h", "retention": "40s" })).await;
        let id = jobs.send(json!({ "data": 1, "singleton_key": "k" })).await;
        jobs.send(json!({ "data": 2, "singleton_key": "k", "retention": "1h" })).await;
        jobs.fetch().await;
        jobs.call(verb, json!({ "jobs": [{ "id": id }], "delay": "100s" })).await.ok();
        jobs.pass(99).await;
        assert_eq!(jobs.fetch().await, json!([]), "{verb}");
        jobs.pass(1).await;
        assert_eq!(jobs.fetch().await, json!([1]), "{verb}");
        assert_eq!(jobs.get(&id).await["retry_count"], retry_count);
    }
}

#[tokio::test]
async fn a_delay_adds_no_retry() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let id = jobs.send(json!({})).await;
    jobs.fetch().await;
    let targets = json!([{ "id": id, "delay": "5s" }]);
    assert_refused(&jobs.call("fail", json!({ "jobs": targets, "terminal": true })).await, "delay");
    jobs.call("fail", json!({ "jobs": targets })).await.ok();
    assert_eq!(jobs.get(&id).await["state"], "failed");
}
