//! Versions and the queues that they declare.

use serde_json::{Value, json};

use super::{World, field};
use crate::harness::refused;

#[tokio::test]
async fn a_deploy_creates_its_queues_and_fills_in_defaults() {
    let world = World::empty().await;
    assert_eq!(world.app().await["queues"], json!([]));
    let fields = json!({ "consumers": [{ "queue": "q", "dead_letter_queue": "dead" }], "vars": { "A": 1 } });
    let version = world.try_deploy(fields.clone()).await.ok();
    let consumer = json!({
        "queue": "q", "max_batch_size": 10, "max_batch_timeout": "5s", "max_retries": 3, "max_concurrency": 1,
        "dead_letter_queue": "dead",
    });
    assert_eq!((&version["version"], &version["consumers"]), (&json!(1), &json!([consumer])));
    assert_eq!(world.try_deploy(fields).await.ok(), version, "a repeated deploy stores nothing new");

    let world = world.restart(1).await;
    assert_eq!(field(&world.app().await["queues"], "queue"), json!(["dead", "q"]));
    let stored = world.server.get("/v1/app/versions/1").await.ok();
    assert_eq!((&stored["bundle"], &stored["vars"]), (&json!("code"), &json!({ "A": 1 })));
    assert_eq!(world.server.delete("/v1/queues/q").await.refusal(), refused(409, "invalid_state"));
}

#[tokio::test]
async fn an_invalid_declaration_is_refused_by_name_and_changes_nothing() {
    let world = World::empty().await;
    world.server.post("/v1/jobQueues?queue_id=jobs", json!({})).await.ok();
    let consumers = |list: Value| json!({ "consumers": list });
    let dead = |queue, to| json!({ "queue": queue, "dead_letter_queue": to });
    let many: Value = (0..100).map(|n| json!({ "queue": format!("c{n}") })).collect();
    for (fields, name) in [
        (consumers(json!([{ "queue": "q", "max_batch_size": 101 }])), "consumers[0].max_batch_size"),
        (consumers(json!([{ "queue": "q", "max_batch_timeout": "61s" }])), "consumers[0].max_batch_timeout"),
        (consumers(json!([{ "queue": "q", "max_concurrency": 251 }])), "consumers[0].max_concurrency"),
        (consumers(json!([{ "queue": "q", "batch": 1 }])), "consumers[0].batch"),
        (consumers(json!([{ "queue": "Upper" }])), "consumers[0].queue"),
        (consumers(json!([{ "queue": "q" }, { "queue": "q" }])), "consumers.queue"),
        (consumers(json!([dead("q", "q")])), "consumers.dead_letter_queue"),
        (consumers(json!([dead("a", "b"), dead("b", "a")])), "consumers.dead_letter_queue"),
        (consumers(many), "queues"),
        (
            json!({ "producers": [{ "binding": "A", "queue": "a" }, { "binding": "A", "queue": "b" }] }),
            "producers.binding",
        ),
    ] {
        let reply = world.try_deploy(fields).await;
        assert_eq!((reply.status.as_u16(), &reply.json()["field"]), (400, &json!(name)));
    }
    let onto_jobs = world.try_deploy(consumers(json!([{ "queue": "jobs" }]))).await;
    assert_eq!(onto_jobs.refusal(), refused(400, "unsuited_resource"));
    world.try_deploy(json!({ "validate_only": true })).await.ok();
    assert_eq!(world.server.get("/v1/app/versions").await.ok()["versions"], json!([]));
    assert_eq!(world.server.get("/v1/queues/q").await.refusal(), refused(404, "queue_not_found"));
}

#[tokio::test]
async fn another_project_replaces_the_app_only_on_request() {
    let world = World::with(json!({})).await;
    assert_eq!(world.try_deploy(json!({ "name": "blog" })).await.refusal(), refused(409, "invalid_state"));
    assert_eq!(world.try_deploy(json!({ "name": "blog", "replace": true })).await.ok()["version"], 2);
}

#[tokio::test]
async fn removing_a_consumer_keeps_its_messages_and_a_rollback_restores_it() {
    let world =
        World::with(json!({ "max_batch_size": 2, "max_retries": 0, "dead_letter_queue": "dead" })).await;
    world.send(1..=3).await;
    world.deploy_consumer(json!({ "max_retries": 9 })).await;
    world.try_deploy(json!({ "bundle": "producer only" })).await.ok();
    world.pass(30 * super::DAY);
    let status = world.status().await;
    assert_eq!((&status["why"], &status["ready_count"]), (&json!("no_consumer"), &json!(3)));
    let lease = world.server.post("/v1/app/queues/q:lease", json!({ "version": 3 })).await;
    assert_eq!(lease.refusal(), refused(400, "unsuited_resource"));

    assert_eq!(world.server.post("/v1/app:rollback", json!({ "version": 1 })).await.ok()["current"], true);
    assert_eq!(field(&world.run("failed").await, "json"), json!([1, 2]));
    assert_eq!(world.status().await["dead_letter_count"], 2);
    assert_eq!(world.try_deploy(json!({})).await.ok()["version"], 4);
}

#[tokio::test]
async fn a_deploy_ends_the_old_version_s_wait_but_not_its_batch() {
    let world = World::with(json!({ "max_concurrency": 2 })).await;
    world.send([1]).await;
    let running = world.lease().await;
    let waiting = world.server.post("/v1/app/queues/q:lease", json!({ "version": 1, "wait": "20s" }));
    let deploy = async {
        world.server.until(|view| view.waiting == 1).await;
        world.deploy_consumer(json!({})).await
    };
    assert_eq!(tokio::join!(waiting, deploy).0.ok(), json!({ "current_version": 2, "messages": [] }));
    assert_eq!(world.settle(&running, "ok").await["acked"], 1);
}

#[tokio::test]
async fn the_last_ten_versions_are_kept() {
    let world = World::empty().await;
    for number in 1..=11 {
        world.try_deploy(json!({ "bundle": format!("v{number}") })).await.ok();
    }
    let world = world.restart(1).await;
    let versions = world.server.get("/v1/app/versions").await.ok();
    assert_eq!(field(&versions["versions"], "version"), (2..=11).rev().collect::<Value>());
    assert_eq!(world.server.get("/v1/app/versions/2").await.ok()["bundle"], "v2");
    let rollback = world.server.post("/v1/app:rollback", json!({ "version": 1 })).await;
    assert_eq!(rollback.refusal(), refused(404, "version_not_found"));
}
