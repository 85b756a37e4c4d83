//! Creates, stores and copies keys with a role. No other version may read one as a wider key.

use std::time::Duration;

use millpond_api::access::Scope;
use serde_json::{Value, json};

use super::scene::{Scene, assert_denied};
use crate::access::ADMIN;

fn sender() -> Value {
    json!({
        "role": "sender", "queues": ["own*", "admin"], "limits": ["m"], "allow": ["signal"], "no_payloads": true,
    })
}

#[tokio::test]
async fn an_invalid_grant_names_its_field_and_creates_no_key() {
    let scene = Scene::start().await;
    for (field, request) in [
        ("scopes", json!({})),
        ("scopes", json!({ "role": "viewer", "scopes": ["admin"] })),
        ("role", json!({ "role": "admin" })),
        ("queues", json!({ "scopes": ["events:read"], "queues": ["a"] })),
        ("queues", json!({ "role": "viewer", "queues": [] })),
        ("queues", json!({ "role": "viewer", "queues": null })),
        ("queues", json!({ "role": "viewer", "queues": vec!["a"; 101] })),
        ("queues[0]", json!({ "role": "viewer", "queues": [""] })),
        ("queues[1]", json!({ "role": "viewer", "queues": ["a*", "*a"] })),
        ("limits", json!({ "role": "viewer", "limits": ["a"] })),
        ("limits[0]", json!({ "role": "viewer", "queues": ["a"], "limits": ["*a"] })),
        ("allow", json!({ "role": "viewer", "allow": ["cancel"] })),
        ("allow[0]", json!({ "role": "sender", "allow": ["delete"] })),
        ("no_payloads", json!({ "role": "worker", "no_payloads": true })),
        ("no_payloads", json!({ "scopes": ["events:read"], "no_payloads": true })),
    ] {
        assert_eq!(scene.post_as(ADMIN, "keys", request.clone()).await.json()["field"], field, "{request}");
    }
    assert_eq!(scene.get_as(ADMIN, "keys").await.ok()["keys"], json!([]));
}

#[tokio::test]
async fn a_copy_keeps_the_grant_and_is_refused_without_it() {
    let (home, region) = (Scene::start().await, Scene::start().await);
    let key = home.post("keys", sender()).await;
    let copy = home.get_as(ADMIN, &format!("{}:export", key["name"].as_str().expect("a name"))).await.ok();
    let mut stripped = copy.clone();
    stripped.as_object_mut().expect("an object").retain(|field, _| sender().get(field).is_none());
    assert_eq!(region.post_as(ADMIN, "keys:import", stripped).await.json()["field"], "scopes");

    let imported = region.post("keys:import", copy).await;
    let credential = region.get_as(key["secret"].as_str().expect("a secret"), "credential").await.ok();
    for shown in [key, imported, credential] {
        assert_eq!(shown["scopes"], json!([]));
        assert!(
            sender().as_object().expect("an object").iter().all(|(field, value)| shown[field] == *value),
            "{shown}"
        );
    }
}

#[tokio::test]
async fn a_version_that_does_not_know_all_of_a_grant_gives_it_no_rights() {
    let scene = Scene::start().await;
    let secret = scene.0.key(sender()).await;
    let engine = &scene.0.server.engine;
    let mut stored = engine.access_keys().await.expect("keys are read").remove(0);
    assert_eq!(
        stored.scopes,
        ["role:sender", "queue:own*", "queue:admin", "limit:m", "allow:signal", "no_payloads"]
    );
    // Version 0.4.0 derives all rights in this way, and refuses a record with any field but its nine.
    assert_eq!(stored.scopes.iter().find_map(|word| Scope::named(word)), None);
    assert_eq!(json!(stored).as_object().expect("an object").len(), 9);

    scene.get_as(&secret, "jobQueues/own").await.ok();
    stored.scopes.push("a_later_restriction".to_owned());
    engine.put_access_key(stored).await.expect("it is stored");
    scene.0.clock.advance(Duration::from_secs(5));
    assert_denied(&scene.get_as(&secret, "jobQueues/own").await);
}
