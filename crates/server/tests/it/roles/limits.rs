//! A key that is limited to some queues uses only the named limits that it lists.

use serde_json::json;

use super::scene::{Scene, assert_denied, assert_filtered, text};
use crate::access::ADMIN;

/// Starts a server whose queues `own` and `alien` share the limit `model`.
async fn sharing() -> Scene {
    let scene = Scene::start().await;
    scene.set_limit("model").await;
    for queue in ["own", "alien"] {
        scene.0.call(ADMIN, &format!("PATCH /v1/jobQueues/{queue}"), json!({ "limit": "model" })).await.ok();
    }
    scene
}

#[tokio::test]
async fn a_worker_runs_under_a_limit_that_it_can_neither_declare_nor_hold() {
    let scene = sharing().await;
    let key = scene.limited("worker").await;
    let limits = json!([{ "name": "model", "max": 1, "per": "1s" }]);
    let declaration = json!({ "mode": "apply", "queues": [], "limits": limits });
    assert_denied(&scene.post_as(&key, "jobs:declare", declaration).await);
    assert_denied(&scene.post_as(&key, "jobQueues/own:hold", json!({ "limit": true, "delay": "1h" })).await);
    scene.post_as(&key, "jobQueues/own:hold", json!({ "group_id": "a", "delay": "1h" })).await.ok();
    scene.post_as(&key, "jobQueues/own:send", json!({ "jobs": [{ "cost": 4 }] })).await.ok();
    scene.post_as(&key, "jobQueues/own:fetch", json!({})).await.ok();
    let limit = scene.get_as(ADMIN, "limits/model").await.ok();
    let shown = ["max", "used", "held_until", "held_groups"].map(|field| &limit[field]);
    assert_eq!(json!(shown), json!([9, 4, null, null]));
}

#[tokio::test]
async fn a_limit_shows_no_other_queue_and_to_a_sender_no_group() {
    let scene = sharing().await;
    scene.post("limits/model:hold", json!({ "group_id": "acme", "delay": "1h" })).await;
    for role in ["sender", "viewer"] {
        let key = scene.0.key(json!({ "role": role, "queues": ["own"], "limits": ["model"] })).await;
        for path in ["limits/model", "jobQueues/own"] {
            let reply = scene.get_as(&key, path).await;
            assert_filtered(&reply);
            assert_eq!(text(&reply).contains("acme"), role == "viewer", "{}", text(&reply));
        }
    }
}

#[tokio::test]
async fn a_refusal_names_the_role_only_if_no_key_with_that_role_would_pass() {
    let scene = sharing().await;
    for (role, queue, expected) in
        [("viewer", "own", json!(["role_refused", "viewer"])), ("worker", "alien", json!([null, null]))]
    {
        let key = scene.limited(role).await;
        let reply = scene.post_as(&key, &format!("jobQueues/{queue}:fetch"), json!({})).await;
        assert_denied(&reply);
        assert_eq!(json!([reply.json()["reason"], reply.json()["value"]]), expected);
    }
}
