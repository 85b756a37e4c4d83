//! Access keys over HTTP: their life cycle, limits and audit log, and the environments they can see.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::Method;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::{AccessControl, CONNECTIONS};
use millpond_test_stores::new_store;
use serde_json::{Value, json};

use crate::harness::{HOME, ManualClock, Reply, Server, event, refused};
use crate::logs::Log;

pub(crate) const ADMIN: &str = "the-admin-key-of-tests";
const OTHER: &str = "orgs/acme/projects/shop/envs/live";

pub(crate) struct Locked {
    pub(crate) server: Server,
    pub(crate) clock: Arc<ManualClock>,
}

impl Locked {
    pub(crate) async fn start() -> Self {
        let clock = Arc::new(ManualClock::default());
        let engine =
            Engine::start_with_clock(EngineSettings::default(), Arc::new(new_store()), clock.clone());
        let access = AccessControl::load(&engine, Some(ADMIN), None).await.expect("keys are read");
        Self { server: Server::made(engine, CONNECTIONS, |app| app.with_access(access)).await, clock }
    }

    /// Makes a request such as `GET /v1/queues`. A null body is not sent.
    pub(crate) async fn call(&self, key: &str, request: &str, body: Value) -> Reply {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let headers = [("authorization", &*format!("Bearer {key}")), ("content-type", "application/json")];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.server.call(method.parse().expect("a method"), path, &headers, body).await
    }

    pub(crate) async fn bare(&self, key: &str, request: &str) -> Reply {
        self.call(key, request, Value::Null).await
    }

    /// Creates a key and returns its secret.
    pub(crate) async fn key(&self, request: Value) -> String {
        self.call(ADMIN, "POST /v1/keys", request).await.ok()["secret"].as_str().expect("a secret").to_owned()
    }

    /// Returns a key whose environment does not exist, like one that was copied from another region.
    async fn key_without_environment(&self, scope: &str) -> String {
        let key = self.key(json!({ "scopes": [scope], "parent": OTHER })).await;
        assert!(self.server.engine.delete_environment(OTHER, false).await.expect("it exists"));
        key
    }

    async fn create_other(&self) {
        self.bare(ADMIN, "POST /v1/orgs/acme/projects/shop/envs?env_id=live").await.ok();
    }
}

#[tokio::test]
async fn a_key_works_until_it_expires_or_is_revoked_and_its_secret_is_shown_once() {
    let log = Log::start("trace");
    let locked = Locked::start().await;
    let expiring = locked.key(json!({ "scopes": ["events:read"], "ttl": "60s" })).await;
    let created = locked.call(ADMIN, "POST /v1/keys", json!({ "scopes": ["events:read"] })).await.ok();
    let (secret, id) =
        (created["secret"].as_str().expect("a secret"), created["key_id"].as_str().expect("an ID"));
    assert_eq!(created["parent"], HOME);
    locked.clock.advance(Duration::from_secs(59));
    locked.bare(&expiring, "GET /v1/queues").await.ok();
    locked.clock.advance(Duration::from_secs(1));
    assert_eq!(locked.bare(&expiring, "GET /v1/queues").await.refusal(), refused(401, "credential_invalid"));

    locked.bare(secret, "GET /v1/queues").await.ok();
    assert_eq!(locked.bare(secret, &format!("POST /v1/keys/{id}:revoke")).await.status, 403);
    assert_eq!(locked.bare(ADMIN, &format!("POST /v1/keys/{id}:revoke")).await.ok()["state"], "revoked");
    let reply = locked.bare(secret, "GET /v1/queues").await;
    assert!(reply.status == 401 && reply.header("www-authenticate").starts_with("Bearer"));

    let listed = locked.bare(ADMIN, "GET /v1/keys").await.ok().to_string();
    assert!(listed.contains(r#""expired""#) && listed.contains(r#""revoked""#), "{listed}");
    let audited = log.lines("administrative request");
    assert!(audited.iter().any(|line| line["caller"] == id && line["status"] == 403), "{audited:?}");
    let stored = format!("{:?}", locked.server.engine.access_keys().await.expect("keys are read"));
    for text in [listed, log.text(), stored] {
        assert!([secret, &expiring, ADMIN].iter().all(|secret| !text.contains(secret)), "{text}");
    }
}

#[tokio::test]
async fn a_bound_admin_sees_and_manages_only_its_own_subtree() {
    let locked = Locked::start().await;
    locked.create_other().await;
    locked.bare(ADMIN, "POST /v1/queues?queue_id=hidden").await.ok();
    let outside = locked.call(ADMIN, "POST /v1/keys", json!({ "scopes": ["events:read"] })).await.ok();
    let own = locked.key(json!({ "scopes": ["admin"], "parent": "orgs/acme" })).await;
    for parent in ["*", HOME, "orgs/acme2"] {
        let reply =
            locked.call(&own, "POST /v1/keys", json!({ "scopes": ["admin"], "parent": parent })).await;
        assert_eq!(reply.refusal(), refused(403, "credential_scope"));
    }
    assert_eq!(locked.bare(&own, "POST /v1/orgs/else/projects/p/envs?env_id=e").await.status, 403);
    let revoke = format!("POST /v1/{}:revoke", outside["name"].as_str().expect("a name"));
    assert_eq!(locked.bare(&own, &revoke).await.refusal(), refused(404, "key_not_found"));
    assert_eq!(locked.bare(&own, "GET /v1/keys").await.ok()["keys"].as_array().map(Vec::len), Some(1));
    assert_eq!(
        locked.bare(&own, "GET /v1/environments").await.ok()["environments"],
        json!([{ "name": OTHER }])
    );
    for (key, is_shown) in [(ADMIN, true), (&own, false)] {
        let metrics = locked.bare(key, "GET /metrics").await;
        assert_eq!(metrics.status, 200);
        assert_eq!(String::from_utf8_lossy(&metrics.body).contains("hidden"), is_shown);
    }
}

#[tokio::test]
async fn a_key_for_one_environment_creates_it() {
    let locked = Locked::start().await;
    let environments = async || locked.bare(ADMIN, "GET /v1/environments").await.ok()["environments"].clone();
    let request = json!({ "scopes": ["events:write"], "parent": OTHER });
    let outsider = locked.key(json!({ "scopes": ["admin"], "parent": "orgs/else" })).await;
    let writer = locked.key(json!({ "scopes": ["events:write"], "parent": "orgs/acme" })).await;
    for key in [outsider, writer] {
        assert_eq!(locked.call(&key, "POST /v1/keys", request.clone()).await.status, 403);
    }
    assert_eq!(environments().await, json!([{ "name": HOME }]));

    let first = locked.key(request.clone()).await;
    locked.bare(&first, "POST /v1/queues?queue_id=q").await.ok();
    let second = locked.key(request.clone()).await;
    assert_eq!(locked.bare(&second, "POST /v1/queues?queue_id=q").await.code(), "queue_already_exists");
    assert_eq!(environments().await, json!([{ "name": OTHER }, { "name": HOME }]));

    let open = Server::start().await;
    assert_eq!(open.post("/v1/keys", request).await.code(), "invalid_state");
    assert_eq!(open.get(&format!("/v1/{OTHER}/queues")).await.code(), "environment_not_found");
}

#[tokio::test]
async fn why_names_a_trigger_only_to_a_key_that_may_list_triggers() {
    let locked = Locked::start().await;
    locked.bare(ADMIN, "POST /v1/queues?queue_id=mail").await.ok();
    let trigger = json!({ "topic": "mail", "group": "g", "target": "http://127.0.0.1:9/" });
    locked.call(ADMIN, "POST /v1/triggers?trigger_id=mailer", trigger).await.ok();
    for request in [
        json!({ "scopes": ["events:read"] }),
        json!({ "role": "viewer" }),
        json!({ "role": "viewer", "queues": ["mail"] }),
        json!({ "role": "worker" }),
    ] {
        let key = locked.key(request.clone()).await;
        let notes = locked.bare(&key, "GET /v1/queues/mail:why").await.ok()["notes"].to_string();
        let may_list = locked.bare(&key, "GET /v1/triggers").await.status == 200;
        assert_eq!(notes.contains("Trigger mailer"), may_list, "{request}: {notes}");
    }
}

#[tokio::test]
async fn deleting_an_environment_removes_its_data_and_revokes_its_keys() {
    let locked = Locked::start().await;
    locked.create_other().await;
    let key = locked.key(json!({ "scopes": ["events:write"], "parent": OTHER })).await;
    assert_eq!(
        locked.bare(&key, "POST /v1/queues?queue_id=q").await.ok()["name"],
        format!("{OTHER}/queues/q")
    );
    for refused_request in [format!("DELETE /v1/{OTHER}"), format!("DELETE /v1/{HOME}?force=true")] {
        assert_eq!(locked.bare(ADMIN, &refused_request).await.code(), "invalid_state");
    }
    locked.bare(ADMIN, &format!("DELETE /v1/{OTHER}?force=true")).await.ok();
    let list = format!("GET /v1/{OTHER}/queues");
    assert_eq!(locked.bare(ADMIN, &list).await.code(), "environment_not_found");
    locked.create_other().await;
    assert_eq!(locked.bare(ADMIN, &list).await.ok()["queues"], json!([]));
    assert_eq!(locked.bare(&key, "POST /v1/queues?queue_id=q").await.status, 401);
}

#[tokio::test]
async fn a_deletion_that_finds_nothing_or_finds_data_changes_nothing() {
    let locked = Locked::start().await;
    let key = locked.key_without_environment("events:write").await;
    assert_eq!(locked.bare(ADMIN, &format!("DELETE /v1/{OTHER}?force=true")).await.status, 404);
    locked.create_other().await;
    locked.bare(&key, "POST /v1/queues?queue_id=q").await.ok();
    // As if the queue had been created just after the handler's own check.
    assert!(!locked.server.engine.delete_environment(OTHER, false).await.expect("it is checked"));
    locked.bare(&key, "DELETE /v1/queues/q").await.ok();
    locked.bare(ADMIN, &format!("DELETE /v1/{OTHER}")).await.ok();
}

#[tokio::test]
async fn stalled_sends_without_a_length_are_charged_only_for_their_bytes() {
    let locked = Locked::start().await;
    let bearer = format!("Bearer {ADMIN}");
    let headers = [
        ("authorization", &*bearer),
        ("ce-specversion", "1.0"),
        ("ce-id", "1"),
        ("ce-source", "/s"),
        ("ce-type", "t"),
    ];
    let mut sends = Vec::new();
    for _ in 0..200 {
        let body = stream::iter([std::io::Result::Ok(Bytes::from("x"))]).chain(stream::pending());
        let mut send = Box::pin(locked.server.call(
            Method::POST,
            "/v1/queues/q:send",
            &headers,
            Body::from_stream(body),
        ));
        assert!(send.as_mut().now_or_never().is_none(), "send {} was refused", sends.len());
        sends.push(send);
    }
}

#[tokio::test]
async fn a_rate_limit_applies_to_one_key_and_says_when_to_retry() {
    let locked = Locked::start().await;
    let limited = locked.key(json!({ "scopes": ["events:read"], "rate_limit": 2 })).await;
    let statuses = async || {
        let mut statuses = Vec::new();
        for _ in 0..3 {
            statuses.push(locked.bare(&limited, "GET /v1/queues").await.status.as_u16());
        }
        statuses
    };
    assert_eq!(statuses().await, [200, 200, 429]);
    let reply = locked.bare(&limited, "GET /v1/queues").await;
    assert_eq!((reply.code().as_str(), reply.header("retry-after")), ("rate_limited", "1"));
    locked.bare(ADMIN, "GET /v1/queues").await.ok();
    locked.clock.advance(Duration::from_millis(500));
    assert_eq!(statuses().await, [200, 429, 429]);
}

#[tokio::test]
async fn a_request_is_refused_without_reading_its_body() {
    let locked = Locked::start().await;
    let reader = format!("Bearer {}", locked.key(json!({ "scopes": ["events:read"] })).await);
    for (authorization, status) in [("Bearer wrong", 401), (&reader, 403)] {
        let body = stream::poll_fn(|_| -> std::task::Poll<Option<std::io::Result<Bytes>>> {
            panic!("the body was read")
        });
        let headers = [("authorization", authorization), ("content-type", "application/json")];
        assert_eq!(
            locked
                .server
                .call(Method::POST, "/v1/queues/q:send", &headers, Body::from_stream(body))
                .await
                .status,
            status
        );
    }
}

#[tokio::test]
async fn a_settle_that_also_sends_needs_both_scopes() {
    let locked = Locked::start().await;
    locked.bare(ADMIN, "POST /v1/queues?queue_id=q").await.ok();
    let settle = json!({ "sends": [{ "queue": "q", "events": [event("1")] }] });
    let worker = locked.key(json!({ "scopes": ["events:write"] })).await;
    assert_eq!(locked.call(&worker, "POST /v1/queues/q:settle", settle.clone()).await.status, 403);
    let both = locked.key(json!({ "scopes": ["events:write", "events:publish"] })).await;
    locked.call(&both, "POST /v1/queues/q:settle", settle).await.ok();
    assert_eq!(locked.bare(ADMIN, "GET /v1/queues/q").await.ok()["status"]["ready_count"], "1");
}

#[tokio::test]
async fn an_upsert_a_commit_or_a_call_that_sends_needs_both_scopes() {
    let locked = Locked::start().await;
    locked.bare(ADMIN, "POST /v1/jobQueues?queue_id=q").await.ok();
    let worker = locked.key(json!({ "scopes": ["events:write"] })).await;
    let both = locked.key(json!({ "scopes": ["events:write", "events:publish"] })).await;
    for (request, body) in [
        ("POST /v1/jobQueues/q:update", json!({ "singleton_key": "k", "upsert": true })),
        ("POST /v1/jobs:commit", json!({ "steps": [{ "queue": "q", "send": {} }] })),
        (
            "POST /v1/jobQueues/q/jobs/00000000-0000-7000-8000-000000000001:call",
            json!({ "lease_generation": "1", "name": "n", "total": 1, "jobs": [{ "queue": "q" }] }),
        ),
    ] {
        assert_eq!(locked.call(&worker, request, body.clone()).await.status, 403);
        locked.call(&both, request, body).await.ok();
    }
    assert_eq!(locked.bare(ADMIN, "GET /v1/jobQueues/q").await.ok()["status"]["ready_count"], 2);
}

#[tokio::test]
async fn invalid_requests_for_a_key_name_the_field_and_an_open_server_creates_none() {
    let locked = Locked::start().await;
    for (field, value) in
        [("scopes", json!([])), ("parent", json!("acme")), ("ttl", json!("0s")), ("rate_limit", json!(0))]
    {
        let mut request = json!({ "scopes": ["admin"] });
        request[field] = value;
        assert_eq!(locked.call(ADMIN, "POST /v1/keys", request).await.json()["field"], field);
    }
    assert_eq!(locked.bare(ADMIN, "GET /v1/keys").await.ok()["keys"], json!([]));
    let open = Server::start().await;
    assert_eq!(open.post("/v1/keys", json!({ "scopes": ["admin"] })).await.code(), "invalid_state");
}

#[tokio::test]
async fn a_vercel_error_is_not_retryable_if_the_environment_of_the_key_is_missing() {
    let locked = Locked::start().await;
    let key = locked.key_without_environment("events:publish").await;
    assert_eq!(locked.call(&key, "POST /api/v3/topic/t", json!(1)).await.status, 403);
    locked.create_other().await;
    assert_eq!(locked.call(&key, "POST /api/v3/topic/t", json!(1)).await.status, 201);
}

#[tokio::test]
async fn a_revocation_survives_a_rollback_of_the_store() {
    let locked = Locked::start().await;
    let (engine, secret) = (&locked.server.engine, locked.key(json!({ "scopes": ["events:read"] })).await);
    let before = engine.access_keys().await.expect("keys are read").remove(0);
    locked.bare(ADMIN, &format!("POST /v1/keys/{}:revoke", before.id)).await.ok();
    engine.put_access_key(before).await.expect("it is stored");
    locked.clock.advance(Duration::from_secs(5));
    assert_eq!(locked.bare(&secret, "GET /v1/queues").await.status, 401);
    assert!(engine.access_keys().await.expect("keys are read")[0].revoked_at_ms.is_some());
}
