//! The fields of workflows give a key no access that it lacks without them.

use serde_json::json;

use super::scene::{ID, Scene, assert_denied};

#[tokio::test]
async fn a_viewer_cannot_name_steps_and_a_limited_worker_learns_nothing_of_another_queue() {
    let scene = Scene::start().await;
    for queue in ["own", "alien"] {
        scene.post(&format!("jobQueues/{queue}:send"), json!({ "jobs": [{ "id": ID }] })).await;
        let job = scene.post(&format!("jobQueues/{queue}:fetch"), json!({})).await["jobs"][0].take();
        let step = json!({ "id": ID, "lease_generation": job["lease_generation"], "name": "pay", "error": 1, "final": true });
        scene.post(&format!("jobQueues/{queue}:step"), json!({ "steps": [step] })).await;
    }
    let worker = scene.limited("worker").await;
    let declare =
        |queue| json!({ "mode": "apply", "queues": [{ "queue": queue, "workflows": ["checkout"] }] });
    assert_denied(&scene.post_as(&worker, "jobs:declare", declare("alien")).await);
    assert_eq!(
        scene.post_as(&worker, "jobs:declare", declare("own")).await.json()["reason"],
        "task_has_steps"
    );

    scene.post("jobQueues/own:fail", json!({ "jobs": [{ "id": ID }], "terminal": true })).await;
    let retry = json!({ "jobs": [{ "id": ID, "steps": ["pay"] }] });
    assert_denied(&scene.post_as(&scene.limited("viewer").await, "jobQueues/own:retry", retry.clone()).await);
    let operator = scene.limited("operator").await;
    assert_denied(&scene.post_as(&operator, "jobQueues/alien:retry", retry.clone()).await);
    assert_eq!(scene.post_as(&operator, "jobQueues/own:retry", retry).await.ok()["ids"], json!([ID]));
}
