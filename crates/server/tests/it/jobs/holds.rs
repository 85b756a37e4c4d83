//! Holds of one group, and of all queues that use a limit.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};
use crate::harness::refused;

fn of_group(group: &str) -> Value {
    json!({ "data": group, "group": { "id": group }, "singleton_key": group })
}

async fn demand(jobs: &Jobs) -> Value {
    jobs.server.get("/v1/demand?queues=q").await.ok()["demand"].take()
}

#[tokio::test]
async fn a_held_group_waits_alone_until_its_hold_ends() {
    for spec in [json!({}), json!({ "fair": true }), json!({ "policy": "key_strict_fifo" })] {
        let jobs = Jobs::with(spec).await;
        let id = jobs.send(of_group("a")).await;
        jobs.send(of_group("b")).await;
        for delay in ["60s", "1s"] {
            jobs.call("hold", json!({ "group_id": "a", "delay": delay })).await.ok();
        }
        assert_eq!(demand(&jobs).await, 1);
        assert_eq!(jobs.fetch().await, json!(["b"]));
        let jobs = jobs.restart(59).await;
        assert_eq!(jobs.fetch().await, json!([]));
        assert_eq!(field(&jobs.status().await["held_groups"], "id"), json!(["a"]));
        jobs.assert_held_back(&id, "group_held", "group a is held").await;
        jobs.pass(1).await;
        assert_eq!(jobs.fetch().await, json!(["a"]));
        assert_eq!(jobs.status().await.get("held_groups"), None);
    }
}

#[tokio::test]
async fn a_groups_hold_covers_other_queues_only_under_a_limit_per_group() {
    for (per_group, during, after) in [(true, json!([]), json!(["a"])), (false, json!(["a"]), json!([]))] {
        let jobs = Jobs::sharing(json!({}), per_group).await;
        jobs.call("hold", json!({ "group_id": "a", "delay": "1h" })).await.ok();
        let overview = jobs.server.get("/v1/overview?search=q").await.ok();
        assert!(overview["items"][0]["notes"].to_string().contains("Group a is held"), "{overview}");
        assert_eq!(jobs.start_in_r(&[of_group("a")]).await, during);
        jobs.call("hold", json!({ "group_id": "a", "clear": true })).await.ok();
        jobs.pass(0).await;
        assert_eq!(jobs.start_in_r(&[]).await, after);
    }
}

#[tokio::test]
async fn a_held_limit_holds_each_of_its_queues_until_it_is_cleared() {
    let jobs = Jobs::sharing(json!({}), false).await;
    let id = jobs.send(of_group("a")).await;
    jobs.send(of_group("b")).await;
    jobs.call_on("r", "hold", json!({ "limit": true, "delay": "60s" })).await.ok();
    let jobs = jobs.restart(59).await;
    assert_eq!((jobs.fetch().await, demand(&jobs).await), (json!([]), json!(0)));
    jobs.assert_held_back(&id, "limit_held", "the limit model is held").await;
    assert_eq!(jobs.status().await.get("limit_held_until"), Some(&jobs.model().await["held_until"]));
    for hold in [json!({ "group_id": "a", "delay": "1h" }), json!({ "clear": true })] {
        jobs.server.post("/v1/limits/model:hold", hold).await.ok();
    }
    assert_eq!(jobs.fetch().await, json!(["b"]));
    assert_eq!(field(&jobs.model().await["held_groups"], "id"), json!(["a"]));
}

#[tokio::test]
async fn a_hold_that_cannot_apply_is_refused_and_holds_nothing() {
    let jobs = Jobs::with(json!({})).await;
    jobs.send(of_group("a")).await;
    for (hold, field) in [
        (json!({ "delay": "1s", "limit": true }), "limit"),
        (json!({ "delay": "1s", "limit": true, "group_id": "a" }), "limit"),
        (json!({ "delay": "1s", "group_id": "" }), "group_id"),
        (json!({ "until": "2200-01-01T00:00:00Z", "group_id": "a" }), "until"),
    ] {
        assert_refused(&jobs.call("hold", hold).await, field);
    }
    let missing = jobs.server.post("/v1/limits/model:hold", json!({ "delay": "1s" })).await;
    assert_eq!(missing.refusal(), refused(404, "limit_not_found"));
    assert_eq!(jobs.fetch().await, json!(["a"]));
}
