//! The order in which jobs are listed and fetched after their rows have been rewritten.

use serde_json::{Value, json};

use super::{Jobs, field};
use crate::harness::event;

/// Checks the order from the caches and then from the store, with and without a lane.
async fn assert_order(change: impl AsyncFn(&Jobs, &Value, [Value; 2]), listed: Value, fetched: Value) {
    for (restarts, group) in
        [false, true].into_iter().flat_map(|own| [(own, Value::Null), (own, json!({ "id": "g" }))])
    {
        let mut jobs = Jobs::with(json!({})).await;
        let first = jobs.send(json!({ "data": "a", "group": group })).await;
        let second = jobs.send(json!({ "data": "b", "group": group })).await;
        change(&jobs, &group, [first, second]).await;
        jobs.send(json!({ "data": "z", "group": group })).await;
        if restarts {
            jobs = jobs.restart(0).await;
        }
        jobs.pass(10).await;
        let found = (field(&jobs.all("q").await, "data"), jobs.fetch().await);
        assert_eq!(found, (listed.clone(), fetched.clone()), "restarts: {restarts}, group: {group}");
    }
}

#[tokio::test]
async fn a_retry_keeps_its_place() {
    let change = async |jobs: &Jobs, _: &Value, [first, _]: [Value; 2]| {
        jobs.call("update", json!({ "id": first, "job": { "retry_delay": "5s" } })).await.ok();
        assert_eq!(jobs.call("fetch", json!({})).await.ok()["jobs"][0]["id"], first);
        assert!(jobs.settle("fail", &first).await);
    };
    assert_order(change, json!(["a", "b", "z"]), json!(["a", "b", "z"])).await;
}

#[tokio::test]
async fn a_job_with_new_data_keeps_its_place() {
    let change = async |jobs: &Jobs, _: &Value, [first, _]: [Value; 2]| {
        jobs.call("update", json!({ "id": first, "job": { "data": "new" } })).await.ok();
        assert_eq!(jobs.get(&first).await["data"], "new");
    };
    assert_order(change, json!(["new", "b", "z"]), json!(["new", "b", "z"])).await;
}

#[tokio::test]
async fn a_new_priority_changes_only_the_order_of_fetches() {
    let change = async |jobs: &Jobs, _: &Value, [first, second]: [Value; 2]| {
        jobs.call("update", json!({ "id": first, "job": { "priority": -1 } })).await.ok();
        jobs.call("update", json!({ "id": second, "job": { "priority": 1, "data": "new" } })).await.ok();
    };
    assert_order(change, json!(["a", "new", "z"]), json!(["new", "z", "a"])).await;
}

#[tokio::test]
async fn an_adopted_message_keeps_the_place_of_its_send() {
    let change = async |jobs: &Jobs, _: &Value, _| {
        jobs.server.post("/v1/queues/q:send", json!({ "events": [event("m")], "delay": "5s" })).await.ok();
    };
    let order = json!(["a", "b", event("m")["data"], "z"]);
    assert_order(change, order.clone(), order).await;
}

#[tokio::test]
async fn a_redriven_job_goes_to_the_end() {
    let change = async |jobs: &Jobs, group: &Value, [first, _]: [Value; 2]| {
        jobs.create("dead", json!({})).await;
        jobs.call("update", json!({ "id": first, "job": { "retry_limit": 0, "dead_letter": "dead" } }))
            .await
            .ok();
        assert!(jobs.settle("fail", &first).await);
        jobs.send(json!({ "data": "c", "group": group })).await;
        jobs.call_on("dead", "redrive", json!({})).await.ok();
    };
    assert_order(change, json!(["a", "b", "c", "a", "z"]), json!(["b", "c", "a", "z"])).await;
}
