//! Sylphx's scopes, stated independently of the server's table of operations.

use millpond_blackbox::client::{CallError, Client, event};
use serde_json::{Value, json};

use crate::both_stores::on_both_stores;

const ADMIN: &str = "the-admin-key-of-tests";
const HOME: &str = "/sylphx/v1/orgs/o/projects/p/envs/e";
const SCOPES: [&str; 3] = ["events:publish", "events:write", "events:read"];

fn call(
    client: &mut Client,
    key: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> Result<Value, (u16, String)> {
    let result = client.call(
        method,
        path,
        &[("authorization", &format!("Bearer {key}"))],
        Some(body).filter(|body| !body.is_null()),
    );
    result.map_err(|error| match error {
        CallError::Refused { status, code, .. } => (status, code),
        CallError::Unanswered(error) => panic!("{error}"),
    })
}

/// Each method with the only scope that may call it, in an order in which they all succeed.
fn methods() -> Vec<(&'static str, &'static str, Value, &'static str)> {
    let [publish, write, read] = SCOPES;
    let events = json!({ "events": [event("1", "x")] });
    let labels = json!({ "meta": { "labels": { "a": "b" } } });
    let leases =
        json!({ "leases": [{ "message_id": "msg_00000000000000000000000000", "lease_generation": "1" }] });
    vec![
        ("POST", "queues?queue_id=q", json!({}), write),
        ("GET", "queues/q", Value::Null, read),
        ("GET", "queues", Value::Null, read),
        ("PATCH", "queues/q", labels.clone(), write),
        ("POST", "queues/q:send", events.clone(), publish),
        ("POST", "queues/q:lease", json!({}), write),
        ("POST", "queues/q:ack", leases.clone(), write),
        ("POST", "queues/q:nack", leases, write),
        ("POST", "queues/q:replay", json!({}), write),
        ("POST", "subscriptions?subscription_id=s", json!({ "spec": { "queue": "q" } }), write),
        ("GET", "subscriptions/s", Value::Null, read),
        ("PATCH", "subscriptions/s", labels, write),
        ("POST", "topics/default:publish", events, publish),
        ("GET", "events", Value::Null, read),
        ("DELETE", "subscriptions/s", Value::Null, write),
        ("DELETE", "queues/q?force=true", Value::Null, write),
    ]
}

#[test]
fn s17_each_method_needs_its_own_scope_within_the_parent_of_the_key() {
    on_both_stores(|launch| {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let file = directory.path().join("admin.key");
        std::fs::write(&file, format!("{ADMIN}\n")).expect("the key is written");
        let server = launch.clone().argument(&format!("--admin-key-file={}", file.display())).start();
        let mut client = server.client();
        call(&mut client, ADMIN, "POST", "/v1/orgs/o/projects/p/envs?env_id=e", &json!({}))
            .expect("it is created");
        let mut create = |scopes: Value, parent| {
            let key =
                call(&mut client, ADMIN, "POST", "/v1/keys", &json!({ "scopes": scopes, "parent": parent }));
            key.expect("a key")["secret"].as_str().expect("a secret").to_owned()
        };
        let parents = ["orgs/o", "orgs/o/projects/p", "orgs/o/projects/p/envs/e"];
        let keys: Vec<_> = SCOPES
            .into_iter()
            .zip(parents)
            .map(|(scope, parent)| (scope, create(json!([scope]), parent)))
            .collect();
        let foreign = create(json!(SCOPES), "orgs/o/projects/other");
        server.kill();

        // The stored keys protect the server even without the admin key.
        let server = launch.start();
        let mut client = server.client();
        for (method, path, body, needed) in methods() {
            let path = format!("{HOME}/{path}");
            let mut refusal = |key: &str| call(&mut client, key, method, &path, &body).err();
            assert_eq!(refusal(""), Some((401, "UNAUTHENTICATED".to_owned())), "{method} {path}");
            assert_eq!(refusal(&foreign), Some((404, "RESOURCE_NOT_FOUND".to_owned())), "{method} {path}");
            for (scope, key) in &keys {
                let expected = (*scope != needed).then(|| (403, "PERMISSION_DENIED".to_owned()));
                assert_eq!(refusal(key), expected, "{method} {path} with {scope}");
            }
        }
        server.stop();
    });
}
