//! Peeking at and purging a group, and its dead letters.

use serde_json::{Value, json};

use super::{G, Scene, each};

/// Returns the event IDs of a group's messages in a state, read two at a time.
async fn peek(scene: &Scene, state: &str) -> Vec<String> {
    let (mut ids, mut token) = (Vec::new(), Value::Null);
    loop {
        let body = json!({ "state": state, "max_messages": 2, "page_token": token });
        let page = scene.post(&format!("{G}:peek"), body).await.ok();
        ids.extend(crate::harness::strings(&each(&each(&page["messages"], "event"), "id")));
        token = page["next_page_token"].clone();
        if token.is_null() {
            ids.sort();
            return ids;
        }
    }
}

#[tokio::test]
async fn a_peek_covers_every_partition_and_only_what_the_group_has_not_settled() {
    let scene = Scene::new().await;
    scene.topic(&[("g", json!({}))]).await;
    scene.publish("", &["acked", "delayed", "leased", "r1"]).await;
    scene.work(G, "ack", json!({})).await;
    scene.work(G, "nack", json!({ "delay": "60s" })).await;
    scene.post("/v1/topics/t:lease", json!({ "group": "g" })).await.ok();
    scene.fail(G, "again").await;
    scene.publish("?partition=a", &["r2", "r3"]).await;
    scene.publish("?partition=b", &["r4", "r5"]).await;
    scene.post(&format!("{G}:pause"), json!({})).await.ok();

    assert_eq!(peek(&scene, "ready").await, ["r1", "r2", "r3", "r4", "r5"]);
    assert_eq!(peek(&scene, "delayed").await, ["delayed"]);
    assert_eq!(peek(&scene, "leased").await, ["leased"]);
    assert_eq!(scene.post(&format!("{G}:purge"), json!({})).await.ok()["purged_count"], "6");
    assert!(peek(&scene, "ready").await.is_empty());
    assert_eq!(scene.read("/v1/topics/t").await["status"]["ready_count"], "8");
    assert_eq!(scene.post("/v1/topics/t:purge", json!({})).await.ok()["purged_count"], "8");
}

#[tokio::test]
async fn a_dead_letter_is_replayed_to_its_group_alone_even_after_a_purge_of_the_backlog() {
    let scene = Scene::new().await;
    scene.topic(&[("g", json!({ "max_deliveries": 1 })), ("other", json!({}))]).await;
    let ids = scene.publish("?partition=p", &["1", "2", "3"]).await;
    scene.fail(G, "no").await;
    scene.fail(G, "no").await;
    assert_eq!(scene.delete(&format!("{G}/messages/{}", ids[2])).await.code(), "unsuited_resource");
    scene.post(&format!("{G}:purge"), json!({})).await.ok();
    assert_eq!(scene.read(&format!("{G}:why")).await["why"]["reason"], "all_dead");
    let listed = scene.read(&format!("{G}/dead-letters")).await;
    assert_eq!(each(&listed["messages"], "message_id"), json!(ids[..2]));

    scene.delete(&format!("{G}/messages/{}", ids[0])).await.ok();
    assert_eq!(scene.post(&format!("{G}:replay"), json!({})).await.ok()["replayed_count"], "1");
    let message = scene.read(&format!("{G}/messages/{}", ids[1])).await;
    assert_eq!((&message["state"], each(&message["attempts"], "error")), (&json!("ready"), json!(["no"])));
    let lease = json!({ "group": "g", "partition": "p", "max_messages": 10 });
    let leased = scene.post("/v1/topics/t:lease", lease).await.ok();
    assert_eq!(each(&leased["messages"], "message_id"), json!([ids[1]]));
    assert_eq!(scene.read("/v1/topics/t/groups/other").await["status"]["ready_count"], "3");
}

#[tokio::test]
async fn a_group_that_drops_reports_the_loss() {
    let scene = Scene::new().await;
    scene.topic(&[("g", json!({ "max_deliveries": 1, "at_limit": "drop" }))]).await;
    scene.publish("", &["1"]).await;
    scene.fail(G, "no").await;
    assert!(peek(&scene, "dead").await.is_empty());
    assert_eq!(each(&scene.read(&format!("{G}:why")).await["losses"], "kind"), json!(["dropped"]));
}
