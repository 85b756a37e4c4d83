//! The retention of the jobs behind a failed one on a FIFO key.

use serde_json::json;

use super::{Jobs, field};

#[tokio::test]
async fn a_task_keeps_its_retention_while_its_key_is_blocked() {
    for unblock in ["retry", "delete", "delete_after", "nothing"] {
        let jobs = Jobs::with(json!({ "policy": "key_strict_fifo" })).await;
        let options = json!({ "policy": "key_strict_fifo", "retry_limit": 0, "retention": "100s" });
        jobs.apply(json!({ "options": options })).await;
        let delete_after = if unblock == "delete_after" { "290s" } else { "0s" };
        let charge = jobs.send(json!({ "singleton_key": "k", "delete_after": delete_after })).await;
        for (key, data) in [("k", "pack"), ("k", "ship"), ("other", "expires")] {
            jobs.send(json!({ "singleton_key": key, "data": data })).await;
        }
        let last = jobs.send(json!({ "singleton_key": "k" })).await;
        jobs.finish_next("fail", "declined").await;
        for seconds in [100, 100, 90] {
            jobs.pass(seconds).await;
        }
        if matches!(unblock, "retry" | "delete") {
            assert!(jobs.settle(unblock, &charge).await);
        }
        assert!(jobs.settle("cancel", &last).await);
        let jobs = jobs.restart(90).await;
        jobs.pass(0).await;
        let waiting = async || {
            let found = jobs.call("find", json!({ "states": ["created"] })).await.ok();
            field(&found["jobs"], "data")
        };
        assert_eq!(waiting().await, json!(["pack", "ship"]), "{unblock}");
        jobs.pass(11).await;
        let expected = if unblock == "nothing" { json!(["pack", "ship"]) } else { json!([]) };
        assert_eq!(waiting().await, expected, "{unblock}");
    }
}

#[tokio::test]
async fn a_job_of_a_plain_job_queue_expires_behind_a_failed_one_as_in_pg_boss() {
    let jobs =
        Jobs::with(json!({ "policy": "key_strict_fifo", "retry_limit": 0, "retention": "100s" })).await;
    for _ in 0..2 {
        jobs.send(json!({ "singleton_key": "k" })).await;
    }
    jobs.finish_next("fail", "declined").await;
    jobs.pass(100).await;
    assert_eq!(field(&jobs.all("q").await, "state"), json!(["failed"]));
}
