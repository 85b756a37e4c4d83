//! Requests that name only a key's own queues, and find another in what is stored.

use serde_json::{Value, json};

use super::scene::{ID, SECOND_ID, Scene, assert_denied, assert_filtered};
use crate::access::ADMIN;
use crate::harness::{event, leases};

fn string(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Starts a job in `own`, and returns the path and body with which it calls a child.
async fn call_of(scene: &Scene, child: Value) -> (String, Value) {
    scene.post("jobQueues/own:send", json!({ "jobs": [{ "id": SECOND_ID }] })).await;
    let lease = scene.post("jobQueues/own:fetch", json!({})).await["jobs"][0]["lease_generation"].take();
    let body = json!({ "lease_generation": lease, "name": "call", "total": 1, "jobs": [child] });
    (format!("jobQueues/own/jobs/{SECOND_ID}:call"), body)
}

#[tokio::test]
async fn a_job_that_was_redriven_elsewhere_cannot_be_followed_signalled_or_awaited() {
    let scene = Scene::start().await;
    let key = scene.limited("worker").await;
    scene.fail_in("own").await;
    scene.post("jobQueues/own-dead:redrive", json!({ "destination": "alien" })).await;

    let follow = json!({ "jobs": [{ "queue": "own", "id": ID }] });
    assert_eq!(scene.post("jobs:follow", follow.clone()).await["jobs"][0]["events"][0]["state"], "created");
    assert_eq!(
        scene.post_as(&key, "jobs:follow", follow).await.ok()["jobs"][0]["error"]["code"],
        "job_not_found"
    );
    assert_denied(
        &scene.post_as(&key, &format!("jobQueues/own/jobs/{ID}:signal"), json!({ "name": "go" })).await,
    );
    let (path, call) = call_of(&scene, json!({ "queue": "own", "id": ID })).await;
    assert_denied(&scene.post_as(&key, &path, call).await);
}

#[tokio::test]
async fn a_redrive_leaves_and_reports_the_dead_letters_of_another_queue() {
    let scene = Scene::start().await;
    let key = scene.limited("operator").await;
    scene.fail_in("alien").await;
    scene.post("jobQueues/alien:delete", json!({ "jobs": [{ "id": ID }] })).await;
    scene.fail_in("own").await;
    for (body, count) in [(json!({}), 1), (json!({ "destination": "own" }), 0)] {
        let result = scene.post_as(&key, "jobQueues/own-dead:redrive", body).await.ok();
        assert_eq!([&result["redriven_count"], &result["unroutable_count"]], [count, 1]);
    }
    let result = scene.post_as(&key, "queues/own-dead/failures:retry", json!({})).await.ok();
    assert_eq!(result, json!({ "affected_count": 0, "skipped_count": 1 }));
}

#[tokio::test]
async fn a_message_is_neither_found_in_another_queue_nor_returned_to_it() {
    let scene = Scene::start().await;
    let key = scene.limited("operator").await;
    let spec = json!({ "max_deliveries": 1, "dead_letter_queue": "own-plain" });
    scene.post("queues?queue_id=alien-2", json!({ "spec": spec })).await;
    let sent = scene.post("queues/alien-2:send", json!({ "events": [event("1")] })).await;
    let message = format!("messages/{}", string(&sent["message_ids"][0]));
    for path in [
        format!("{message}:locate"),
        format!("queues/own-plain/{message}"),
        format!("queues/own-plain/{message}/data"),
    ] {
        assert_eq!(scene.get_as(&key, &path).await.status, 404, "{path}");
    }
    assert_filtered(&scene.get_as(&key, &format!("queues/own-plain/{message}:why")).await);

    let leased = scene.post("queues/alien-2:lease", json!({})).await;
    scene.post("queues/alien-2:nack", leases(leased["messages"].as_array().expect("a list"))).await;
    assert_denied(&scene.post_as(&key, "queues/own-plain:redrive", json!({})).await);
    let result = scene.post_as(&key, "queues/own-plain/failures:retry", json!({})).await.ok();
    assert_eq!(result, json!({ "affected_count": 0, "skipped_count": 1 }));
}

#[tokio::test]
async fn a_flow_shows_no_job_or_output_of_another_queue() {
    let scene = Scene::start().await;
    let key = scene.limited("worker").await;
    let child = json!({ "ref": "b", "queue": "own", "id": ID, "depends_on": ["a"] });
    let flow = scene.post("jobs:flow", json!({ "jobs": [{ "ref": "a", "queue": "alien" }, child] })).await;
    let job = format!("jobQueues/own/jobs/{ID}");
    for path in
        [format!("jobFlows/{}", string(&flow["flow_id"])), format!("{job}/parents"), format!("{job}:why")]
    {
        assert_filtered(&scene.get_as(&key, &path).await);
    }
    assert_filtered(&scene.post_as(&key, "jobs:find", json!({ "flow_id": flow["flow_id"] })).await);
    assert_denied(&scene.get_as(&key, &format!("{job}/parents?include_outputs=true")).await);
}

#[tokio::test]
async fn why_does_not_describe_a_child_in_another_queue() {
    let scene = Scene::start().await;
    let (path, call) = call_of(&scene, json!({ "queue": "alien" })).await;
    let suspended = json!({ "id": SECOND_ID, "lease_generation": call["lease_generation"], "wait_for": [0] });
    scene.post(&path, call).await;
    scene.post("jobQueues/own:release", json!({ "jobs": [suspended] })).await;
    let why = format!("jobQueues/own/jobs/{SECOND_ID}:why");
    assert_eq!(scene.get_as(ADMIN, &why).await.ok()["held_by"][0]["queue"], "alien");
    assert_filtered(&scene.get_as(&scene.limited("viewer").await, &why).await);
}

#[tokio::test]
async fn a_batch_needs_a_key_for_all_of_its_queues() {
    let scene = Scene::start().await;
    let key = scene.limited("worker").await;
    for (last, member) in [("own", "alien"), ("alien", "own")] {
        let final_job = json!({ "queue": last, "id": ID });
        let created =
            scene.post("jobBatches", json!({ "final_job": final_job, "jobs": [{ "queue": member }] })).await;
        let batch = format!("jobBatches/{}", string(&created["batch"]["id"]));
        assert_denied(&scene.get_as(&key, &batch).await);
        for (verb, body) in [("add", json!({ "seal": true })), ("cancel", json!({})), ("retry", json!({}))] {
            assert_denied(&scene.post_as(&key, &format!("{batch}:{verb}"), body).await);
        }
        assert_denied(
            &scene.post_as(&key, "jobBatches", json!({ "final_job": final_job, "seal": true })).await,
        );
        assert_eq!(scene.get_as(ADMIN, &batch).await.ok(), created["batch"]);
    }
    assert_eq!(scene.get_as(&key, "jobBatches").await.ok()["batches"], json!([]));
}

#[tokio::test]
async fn publishing_needs_a_key_for_every_subscriber() {
    let scene = Scene::start().await;
    let key = scene.limited("sender").await;
    for (queue, status) in [("own", 200), ("alien", 403)] {
        scene.post(&format!("jobQueues/{queue}:subscribe"), json!({ "event": "e" })).await;
        assert_eq!(scene.post_as(&key, "jobs:publish", json!({ "event": "e" })).await.status, status);
    }
    assert_eq!(scene.post("jobs:find", json!({ "include_counts": true })).await["counts"]["total"], 1);
}

#[tokio::test]
async fn a_key_cannot_act_as_the_worker_of_another_queue() {
    let scene = Scene::start().await;
    let key = scene.limited("worker").await;
    scene.fill("alien", ID).await;
    let abandon = |number| json!({ "worker_id": ID, "fetch_numbers": [number] });
    assert_denied(&scene.post_as(&key, "workers:abandon", abandon(1)).await);

    let worker = json!({ "id": ID, "host": "h", "process_id": 1 });
    let watch = |queue| json!({ "worker": worker, "number": 1, "queues": [{ "queue": queue }] });
    assert_denied(&scene.post_as(&key, "workers:watch", watch("own")).await);
    assert_denied(
        &scene.post_as(&key, "jobQueues/own:fetch", json!({ "worker": worker, "fetch_number": 2 })).await,
    );

    scene.post("jobQueues/alien:complete", json!({ "jobs": [{ "id": ID }] })).await;
    scene.post("workers:watch", watch("alien")).await;
    assert_denied(&scene.post_as(&key, "workers:watch", watch("own")).await);
    assert_denied(&scene.post_as(&key, "workers:abandon", abandon(2)).await);
}

#[tokio::test]
async fn a_link_that_a_wider_key_configured_still_works() {
    let scene = Scene::start().await;
    let key = scene.limited("worker").await;
    scene.post("jobQueues?queue_id=own-linked", json!({ "dead_letter": "alien" })).await;
    scene.post_as(&key, "jobQueues/own-linked:send", json!({ "jobs": [{ "id": ID }] })).await.ok();
    scene
        .post_as(&key, "jobQueues/own-linked:fail", json!({ "jobs": [{ "id": ID }], "terminal": true }))
        .await
        .ok();
    assert_eq!(scene.post("jobQueues/alien:find", json!({})).await["jobs"][0]["source"]["id"], ID);
}

#[tokio::test]
async fn a_key_cannot_change_the_task_of_an_inherited_failure_queue() {
    let scene = Scene::start().await;
    let key = scene.limited("worker").await;
    scene
        .post("jobQueues?queue_id=own-linked", json!({ "on_failure": "alien", "on_failure_task": "a" }))
        .await;
    for (request, body) in [
        ("POST /v1/jobQueues/own-linked:send", json!({ "jobs": [{ "on_failure_task": "b" }] })),
        ("POST /v1/jobQueues/own-linked:send", json!({ "jobs": [{ "on_failure_task": null }] })),
        ("PATCH /v1/jobQueues/own-linked", json!({ "reset": ["on_failure_task"] })),
    ] {
        assert_eq!(scene.0.call(&key, request, body).await.json()["field"], "on_failure_task");
    }
}
