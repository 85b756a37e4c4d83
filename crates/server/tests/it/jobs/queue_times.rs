//! The times of a job queue's pause and subscriptions. The clock starts at 2023-11-14T22:13:20Z.

use serde_json::{Value, json};

use super::Jobs;

#[tokio::test]
async fn a_pause_keeps_its_first_time_until_the_queue_is_resumed() {
    let mut jobs = Jobs::with(json!({})).await;
    let first = json!("2023-11-14T22:13:30Z");
    for (verb, expected) in [("pause", &first), ("pause", &first), ("resume", &Value::Null)] {
        jobs = jobs.restart(10).await;
        jobs.server.post(&format!("/v1/queues/q:{verb}"), json!({})).await.ok();
        assert_eq!(&jobs.status().await["pause_time"], expected);
    }
}

#[tokio::test]
async fn a_subscription_records_when_it_was_first_and_last_set() {
    let mut jobs = Jobs::with(json!({})).await;
    let times = |created: u32, updated: u32| {
        let [created, updated] = [created, updated].map(|minute| format!("2023-11-14T22:{minute}:20Z"));
        json!([{ "event": "paid", "create_time": created, "update_time": updated }])
    };
    for (verb, expected) in [
        ("subscribe", times(14, 14)),
        ("subscribe", times(14, 15)),
        ("unsubscribe", json!([])),
        ("subscribe", times(17, 17)),
    ] {
        jobs = jobs.restart(60).await;
        assert_eq!(jobs.call(verb, json!({ "event": "paid" })).await.ok()["subscriptions"], expected);
    }
}
