//! What the overview calls urgent, its rates, and the lookups that the dashboard's navigation needs.

use serde_json::{Value, json};

use super::{Jobs, field, millis};

impl Jobs {
    async fn overview(&self, query: &str) -> Value {
        self.server.get(&format!("/v1/overview?{query}")).await.ok()["items"].take()
    }

    async fn run(&self, verbs: &[&str]) {
        for verb in verbs {
            let id = self.send(json!({ "singleton_key": "k" })).await;
            self.fetch().await;
            assert!(self.settle(verb, &id).await);
        }
    }
}

#[tokio::test]
async fn failures_are_urgent_only_while_they_are_frequent_and_recent() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.run(&["fail", "complete"]).await;
    assert_eq!(jobs.overview("urgent=true").await, json!([]));
    jobs.run(&["fail", "fail", "complete"]).await;
    let row = async || {
        let item = jobs.overview("").await[0].take();
        json!(["urgent", "attention", "completed_per_minute", "failed_per_minute"].map(|name| &item[name]))
    };
    assert_eq!(row().await, json!([["failing"], ["dead_letters"], 2.0, 3.0]));
    jobs.server.post("/v1/jobs:supervise", json!({ "sample": true })).await.ok();
    jobs.pass(301).await;
    assert_eq!(row().await, json!([[], ["dead_letters"], 0.0, 0.0]));
}

#[tokio::test]
async fn a_blocked_key_is_urgent_although_workers_are_fetching() {
    let jobs = Jobs::with(json!({ "retry_limit": 0, "policy": "key_strict_fifo" })).await;
    jobs.create("a", json!({})).await;
    jobs.run(&["fail"]).await;
    jobs.send(json!({ "singleton_key": "k" })).await;
    jobs.pass(600).await;
    jobs.fetch().await;
    let items = jobs.overview("urgent_first=true").await;
    assert_eq!(field(&items, "urgent"), json!([["stalled"], []]));
    assert!(items[0]["ready_oldest_seconds"].as_f64() >= Some(600.0), "{items}");
}

#[tokio::test]
async fn features_and_internal_queues_follow_the_resources() {
    let jobs = Jobs::with(json!({})).await;
    let features = async || jobs.server.get("/v1/features").await.ok()["features"].take();
    assert_eq!(features().await, json!(["jobs"]));
    jobs.create("pool", json!({ "annotations": { "workpool": "1" } })).await;
    for queue in ["pool~done", "q~done", "workpool~failures"] {
        jobs.create(queue, json!({})).await;
    }
    jobs.call("schedule", json!({ "expression": "0 * * * *" })).await.ok();
    assert_eq!(features().await, json!(["jobs", "pools", "schedules"]));
    assert_eq!(field(&jobs.overview("exclude_internal=true").await, "id"), json!(["pool", "q", "q~done"]));

    let schedule = jobs.server.get("/v1/jobSchedules?upcoming=3").await.ok()["schedules"][0].take();
    let distance = |index: usize| millis(&schedule["upcoming"][index]) - millis(&schedule["next_time"]);
    assert_eq!([0, 1, 2].map(distance), [0, 3_600_000, 7_200_000]);
}

#[tokio::test]
async fn a_message_is_located_by_its_id_while_it_is_stored() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.send(json!({})).await;
    let path = format!("/v1/messages/{}:locate", jobs.get(&id).await["message_id"].as_str().expect("an ID"));
    let jobs = jobs.restart(0).await;
    assert_eq!(jobs.server.get(&path).await.ok(), json!({ "path": "queues/q" }));
    jobs.settle("delete", &id).await;
    assert_eq!(jobs.server.get(&path).await.json()["code"], "message_not_found");
}

#[tokio::test]
async fn attempts_that_mostly_fail_are_urgent_although_they_will_be_retried() {
    let jobs = Jobs::with(json!({ "retry_delay": "1h" })).await;
    jobs.run(&["fail", "fail", "fail", "complete"]).await;
    let item = jobs.overview("urgent=true").await[0].take();
    assert_eq!([&item["failed_attempts_per_minute"], &item["failed_per_minute"]], [3.0, 0.0]);
}

#[tokio::test]
async fn throughput_covers_the_listed_queues_for_half_an_hour() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.run(&["complete", "fail", "complete"]).await;
    jobs.server.post("/v1/jobs:supervise", json!({ "sample": true })).await.ok();
    let sums = async |query: &str| {
        let minutes = jobs.server.get(&format!("/v1/overview?{query}")).await.ok()["throughput"].take();
        let minutes = minutes.as_array().unwrap();
        assert_eq!(minutes.len(), 30);
        ["created_count", "completed_count", "failed_count"]
            .map(|name| minutes.iter().map(|minute| minute[name].as_u64().unwrap()).sum::<u64>())
    };
    assert_eq!(sums("").await, [3, 2, 1]);
    assert_eq!(sums("search=other").await, [0, 0, 0]);
    jobs.pass(32 * 60).await;
    assert_eq!(sums("").await, [0, 0, 0]);
}
