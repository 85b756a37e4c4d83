//! `:fetch` with `complete`.

use serde_json::{Value, json};

use super::{Jobs, field};

/// Returns a singleton queue with two jobs, and a completion of the first, which is active.
async fn with_active_job() -> (Jobs, Value) {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    for data in ["a", "b"] {
        jobs.send(json!({ "data": data })).await;
    }
    let job = jobs.call("fetch", json!({})).await.ok()["jobs"][0].clone();
    (jobs, json!({ "id": job["id"], "lease_generation": job["lease_generation"], "output": { "pages": 3 } }))
}

async fn stored(jobs: &Jobs, job: &Value) -> Value {
    jobs.server.get(&format!("/v1/jobQueues/q/jobs/{}", job["id"].as_str().expect("an ID"))).await.ok()
}

#[tokio::test]
async fn the_completion_makes_room_for_the_fetch_and_a_repeat_changes_nothing() {
    let (jobs, done) = with_active_job().await;
    let first = jobs.call("fetch", json!({ "complete": [done] })).await.ok();
    assert_eq!(
        (&first["completed_ids"], field(&first["jobs"], "data")),
        (&json!([done["id"]]), json!(["b"]))
    );
    let second = jobs.call("fetch", json!({ "complete": [done] })).await.ok();
    assert_eq!(second, json!({ "jobs": [], "completed_ids": [] }));

    let job = stored(&jobs.restart(0).await, &done).await;
    assert_eq!((&job["state"], &job["output"]), (&json!("completed"), &done["output"]));
}

#[tokio::test]
async fn an_invalid_request_completes_nothing() {
    let (jobs, done) = with_active_job().await;
    for (body, field) in [
        (json!({ "complete": [done], "wait": "1s" }), "complete"),
        (json!({ "complete": [done], "max_jobs": 1001 }), "max_jobs"),
        (json!({ "complete": [done, {}] }), "complete[1].id"),
    ] {
        let response = jobs.call("fetch", body).await;
        assert_eq!((response.status.as_u16(), &response.json()["field"]), (400, &json!(field)));
    }
    assert_eq!(jobs.call_on("missing", "fetch", json!({ "complete": [done] })).await.status, 404);
    assert_eq!(stored(&jobs, &done).await["state"], "active");
}
