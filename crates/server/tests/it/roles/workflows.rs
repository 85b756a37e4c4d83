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

#[tokio::test]
async fn only_a_sender_of_jobs_corrects_a_payload_and_a_sample_stays_within_the_keys_queues() {
    let scene = Scene::start().await;
    for queue in ["own", "alien"] {
        scene.post(&format!("jobQueues/{queue}:send"), json!({ "jobs": [{ "id": ID }] })).await;
        let job = scene.post(&format!("jobQueues/{queue}:fetch"), json!({})).await["jobs"][0].take();
        let workflow = json!({ "name": queue, "version": 1 });
        let step = json!({ "id": ID, "lease_generation": job["lease_generation"], "name": "pay", "workflow": workflow });
        scene.post(&format!("jobQueues/{queue}:step"), json!({ "steps": [step] })).await;
        scene.post(&format!("jobQueues/{queue}:release"), json!({ "jobs": [{ "id": ID }] })).await;
    }
    let viewer = scene.limited("viewer").await;
    let sample = scene.post_as(&viewer, "jobs:sampleWaiting", json!({})).await.ok();
    assert_eq!(sample["workflows"].as_array().map(Vec::len), Some(1));
    assert_eq!(sample["jobs"][0]["queue"], "own");
    assert_denied(&scene.post_as(&viewer, "jobs:sampleWaiting", json!({ "queues": ["alien"] })).await);

    let operator = scene.limited("operator").await;
    let repair = |queue| format!("jobQueues/{queue}/jobs/{ID}:repair");
    scene.post("jobQueues/own:cancel", json!({ "jobs": [{ "id": ID }] })).await;
    assert_denied(&scene.post_as(&viewer, &repair("own"), json!({ "from_step": "pay" })).await);
    assert_denied(&scene.post_as(&operator, &repair("alien"), json!({ "from_step": "pay" })).await);
    assert_denied(&scene.post_as(&operator, &repair("own"), json!({ "data": 1 })).await);
    scene.post_as(&operator, &repair("own"), json!({ "from_step": "pay" })).await.ok();
    scene.post("jobQueues/own:cancel", json!({ "jobs": [{ "id": ID }] })).await;
    scene.post_as(&scene.limited("worker").await, &repair("own"), json!({ "data": 1 })).await.ok();
}
