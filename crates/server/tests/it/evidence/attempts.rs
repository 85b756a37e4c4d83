//! The history of a message's or job's attempts.

use millpond_runtime::EngineSettings;
use serde_json::json;

use super::{Q, Scene, each};
use crate::harness::{leases, refused};

#[tokio::test]
async fn a_history_follows_a_message_to_its_dead_letter_queue_and_back() {
    // Without a cache, every change after the first has to wait for a read.
    for cached_rows in [0, 1_000] {
        let mut settings = EngineSettings::default();
        settings.environment.core.cached_rows = cached_rows;
        let scene = Scene::with(settings).await;
        scene.queue("dead", json!({})).await;
        scene.queue("q", json!({ "max_deliveries": 3, "dead_letter_queue": "dead" })).await;
        let id = &scene.send(&["1"]).await[0];
        assert_eq!(scene.read(&format!("{Q}/messages/{id}")).await.get("attempts"), None);

        scene.fail(Q, "first\n  at handler\0").await;
        scene.lease(json!({})).await;
        scene.pass(31);
        let mut nack = scene.lease(json!({})).await[0]["lease"].clone();
        nack["error"] = json!("third");
        scene.post(&format!("{Q}:settle"), json!({ "nacks": [nack] })).await.ok();

        let attempts = &scene.read(&format!("/v1/queues/dead/messages/{id}")).await["attempts"];
        assert_eq!(each(attempts, "outcome"), json!(["failed", "lease_expired", "failed"]));
        assert_eq!(each(attempts, "error"), json!(["first\n  at handler ", null, "third"]));
        assert_eq!(
            (each(attempts, "number"), each(attempts, "queue")),
            (json!([1, 2, 3]), json!(["q", "q", "q"]))
        );

        scene.post("/v1/queues/dead:redrive", json!({})).await.ok();
        scene.fail(Q, "fourth").await;
        let peeked = scene.post(&format!("{Q}:peek"), json!({})).await.ok();
        assert_eq!(each(&peeked["messages"][0]["attempts"], "number"), json!([1, 2, 3, 1]));
    }
}

#[tokio::test]
async fn a_history_keeps_the_last_ten_attempts() {
    let scene = Scene::new().await;
    scene.queue("q", json!({ "max_deliveries": 12 })).await;
    scene.send(&["1"]).await;
    for number in 1..=12 {
        scene.fail(Q, &format!("error {number}")).await;
    }
    let attempts = &scene.read(&format!("{Q}/dead-letters")).await["messages"][0]["attempts"];
    assert_eq!(each(attempts, "number"), json!([3, 4, 5, 6, 7, 8, 9, 10, 11, 12]));
    assert_eq!(attempts[9]["error"], "error 12");
}

#[tokio::test]
async fn an_overlong_error_is_refused_and_the_lease_stays() {
    let scene = Scene::new().await;
    scene.queue("q", json!({})).await;
    scene.send(&["1"]).await;
    let mut body = leases(&scene.lease(json!({})).await);
    body["error"] = json!("x".repeat(2_049));
    let reply = scene.post(&format!("{Q}:nack"), body).await;
    assert_eq!(reply.refusal(), refused(400, "invalid_field"));
    assert_eq!(reply.json()["field"], "error");
    assert_eq!(scene.view().await.counters.leased, 1);
}

#[tokio::test]
async fn a_job_has_the_errors_of_its_outputs_and_passes_them_to_its_dead_letter() {
    let scene = Scene::new().await;
    scene.post("/v1/jobQueues?queue_id=dead", json!({})).await.ok();
    scene.post("/v1/jobQueues?queue_id=j", json!({ "retry_limit": 1, "dead_letter": "dead" })).await.ok();
    scene.post("/v1/jobQueues/j:send", json!({ "jobs": [{}] })).await.ok();
    scene.fail_job(json!({ "name": "TypeError", "message": "x is null", "stack": "  at f" })).await;
    let id = scene.fail_job(json!("gave up")).await;
    let errors = json!(["TypeError: x is null\n  at f", "gave up"]);
    assert_eq!(each(&scene.read(&format!("/v1/jobQueues/j/jobs/{id}")).await["attempts"], "error"), errors);

    scene.post("/v1/jobQueues/dead:redrive", json!({})).await.ok();
    let found = scene.post("/v1/jobQueues/j:find", json!({ "states": ["created"] })).await.ok();
    let copy = found["jobs"][0]["id"].as_str().expect("the redriven job");
    assert_eq!(each(&scene.read(&format!("/v1/jobQueues/j/jobs/{copy}")).await["attempts"], "error"), errors);
}
