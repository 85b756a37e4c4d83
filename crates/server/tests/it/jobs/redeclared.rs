//! The options of a task's job after a manual retry, a resume or a redrive.

use serde_json::{Value, json};

use super::Jobs;
use super::steps::pick;

const OPTIONS: &str = "retry_limit dead_letter on_failure expire_in priority heartbeat";

/// Fails a job for which the call gave three options, and the sender's declaration two. Then deploys other values.
async fn failed(declared_options: Value) -> (Jobs, Value) {
    let jobs = Jobs::with(json!({})).await;
    for queue in ["dead", "failures"] {
        jobs.create(queue, json!({})).await;
    }
    jobs.apply(json!({ "options": { "expire_in": "10s", "priority": 1, "heartbeat": "5s" } })).await;
    let job = json!({
        "retry_limit": 0, "dead_letter": "dead", "on_failure": "failures", "expire_in": "10s", "priority": 1,
        "declared_options": declared_options,
    });
    let id = jobs.send(job).await;
    jobs.finish_next("fail", "no").await;
    jobs.apply(
        json!({ "options": { "retry_limit": 5, "expire_in": "60s", "priority": 2, "heartbeat": "6s" } }),
    )
    .await;
    (jobs.restart(0).await, id)
}

#[tokio::test]
async fn a_retry_or_resume_takes_the_declared_options_from_todays_declaration_and_adds_one_attempt() {
    for (declared, expected) in [
        (json!(["expire_in", "priority"]), json!([1, "dead", "failures", "60s", 2, "6s"])),
        (Value::Null, json!([1, "dead", "failures", "10s", 1, "6s"])),
    ] {
        let (jobs, id) = failed(declared).await;
        assert!(jobs.settle("retry", &id).await);
        assert_eq!(pick(&jobs.get(&id).await, OPTIONS), expected);
        assert!(jobs.settle("cancel", &id).await);
        jobs.apply(json!({ "options": { "heartbeat": "7s" } })).await;
        assert!(jobs.settle("resume", &id).await);
        assert_eq!(pick(&jobs.get(&id).await, "retry_limit heartbeat"), json!([1, "7s"]));
    }
}

#[tokio::test]
async fn a_redrive_keeps_the_priority_and_the_cost_that_an_update_gave_the_dead_letter() {
    let (jobs, _) = failed(json!(["expire_in", "priority"])).await;
    let update = json!({ "id": jobs.all("dead").await[0]["id"], "job": { "priority": 7, "cost": 3, "retry_limit": 9 } });
    jobs.call_on("dead", "update", update).await.ok();
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    let heir = jobs.next_job().await["id"].take();
    assert_eq!(pick(&jobs.get(&heir).await, "priority cost retry_limit"), json!([7, 3, 0]));
}

#[tokio::test]
async fn a_redrive_to_the_source_keeps_the_options_of_the_call() {
    let declared = json!(["expire_in", "priority"]);
    let reset = json!([5, null, null, "60s", "6s"]);
    for (declared, redrive, expected) in [
        (declared.clone(), json!({}), json!([0, "dead", "failures", "60s", "6s"])),
        (declared.clone(), json!({ "reset_options": true }), reset.clone()),
        (Value::Null, json!({}), reset),
    ] {
        let (jobs, id) = failed(declared).await;
        // The attempt that a retry adds is not an option of the call.
        assert!(jobs.settle("retry", &id).await);
        jobs.finish_next("fail", "no").await;
        assert!(jobs.settle("delete", &id).await);
        jobs.call_on("dead", "redrive", redrive.clone()).await.ok();
        let heir = jobs.all("q").await[0].take();
        assert_eq!(
            pick(&heir, "retry_limit dead_letter on_failure expire_in heartbeat"),
            expected,
            "{redrive}"
        );
    }
}

#[tokio::test]
async fn a_second_redrive_keeps_them_too_and_another_destination_does_not() {
    let (jobs, _) = failed(json!(["expire_in", "priority"])).await;
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    jobs.finish_next("fail", "no").await;
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    let heir = jobs.finish_next("fail", "no").await;
    assert_eq!(pick(&jobs.get(&heir["id"]).await, OPTIONS), json!([0, "dead", "failures", "60s", 2, "6s"]));
    jobs.apply(json!({ "queue": "other", "options": { "retry_limit": 9 } })).await;
    jobs.call_on("dead", "redrive", json!({ "destination": "other" })).await.ok();
    assert_eq!(pick(&jobs.all("other").await[0], "retry_limit dead_letter"), json!([9, null]));
}
