//! Dead letters, their provenance and redrive.

use serde_json::json;

use super::{Jobs, field};
use crate::harness::refused;

#[tokio::test]
async fn a_dead_letter_records_its_origin_through_redrives() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("Dead.letters", json!({ "retry_limit": 7 })).await;
    let data = "x".repeat(1 << 20);
    let root = jobs
        .send(json!({ "data": data, "priority": 3, "singleton_key": "k", "dead_letter": "Dead.letters" }))
        .await;
    let jobs = jobs.restart(0).await;
    jobs.fetch().await;
    jobs.call("fail", json!({ "jobs": [{ "id": root, "output": { "error": "no" } }] })).await.ok();
    let copy = jobs.all("Dead.letters").await[0].clone();
    assert_eq!(
        [&copy["data"], &copy["priority"], &copy["retry_limit"]],
        [&json!(data), &json!(3), &json!(7)]
    );
    assert_eq!(
        [&copy["source"]["id"], &copy["source"]["output"], &copy["root_id"]],
        [&root, &json!({ "error": "no" }), &root]
    );
    assert_eq!(jobs.get(&root).await["state"], "failed");

    for (validate_only, left) in [(true, 1), (false, 0)] {
        let result =
            jobs.call_on("Dead.letters", "redrive", json!({ "validate_only": validate_only })).await.ok();
        assert_eq!(result["destinations"], json!([{ "queue": "q", "count": 1, "conflict_count": 0 }]));
        assert_eq!(jobs.all("Dead.letters").await.as_array().map(Vec::len), Some(left));
    }
    let again = jobs.all("q").await[1].clone();
    assert_eq!([&again["data"], &again["root_id"], &again["source"]], [&json!(data), &root, &json!(null)]);
}

#[tokio::test]
async fn a_policy_that_refuses_a_copy_leaves_a_record() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("dead", json!({ "policy": "exclusive" })).await;
    for _ in 0..2 {
        let id = jobs.send(json!({ "dead_letter": "dead" })).await;
        jobs.call("fail", json!({ "jobs": [{ "id": id }], "terminal": true })).await.ok();
    }
    assert_eq!(field(&jobs.all("dead").await, "state"), json!(["created", "cancelled"]));

    let id = jobs.send(json!({})).await;
    assert_eq!(jobs.call("redrive", json!({})).await.ok()["unroutable_count"], 1);
    assert_eq!(jobs.call("redrive", json!({ "destination": "dead" })).await.ok()["conflict_count"], 1);
    assert_eq!(jobs.get(&id).await["output"]["reason"], "redrive_conflict");
}

#[tokio::test]
async fn a_dead_letter_queue_in_use_is_not_deleted() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("work", json!({ "dead_letter": "q" })).await;
    assert_eq!(jobs.server.delete("/v1/jobQueues/q").await.refusal(), refused(409, "invalid_state"));
    jobs.server.delete("/v1/jobQueues/q?force=true").await.ok();
}
