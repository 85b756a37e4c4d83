//! The event and subscription resources. Routing and deduplication on both stores are tested against the binary.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use millpond_runtime::{Engine, EngineSettings};
use millpond_test_stores::new_store;
use serde_json::{Value, json};

use crate::harness::{HOME, ManualClock, Server, event, refused};

const PUBLISH: &str = "/v1/topics/default:publish";

async fn subscribed() -> Server {
    let server = Server::with_queue(json!({})).await;
    server.post("/v1/subscriptions?subscription_id=s", json!({ "spec": { "queue": "q" } })).await.ok();
    server
}

#[tokio::test]
async fn events_are_fetched_by_name_and_listed_in_filtered_pages() {
    let server = Server::start().await;
    assert_eq!(server.get("/v1/events").await.ok()["events"], json!([]));
    let mut events: Vec<_> = (0..7).map(|id| event(&id.to_string())).collect();
    events[2]["type"] = json!("other");
    let stored = server.post(PUBLISH, json!({ "events": events })).await.ok()["events"][2].clone();
    assert_eq!(server.get(&format!("/v1/{}", stored["name"].as_str().expect("a name"))).await.ok(), stored);
    assert_eq!(server.get("/v1/events/evt_0").await.refusal(), refused(404, "event_not_found"));
    let (mut ids, mut token) = (String::new(), String::new());
    loop {
        let page = server
            .get(&format!("/v1/events?page_size=2&filter=type%3D%22example.*%22&page_token={token}"))
            .await
            .ok();
        ids.extend(
            page["events"].as_array().expect("a list").iter().filter_map(|event| event["event_id"].as_str()),
        );
        token = page["next_page_token"].as_str().expect("a token").to_owned();
        if token.is_empty() {
            break;
        }
    }
    assert_eq!(ids, "013456");
}

#[tokio::test]
async fn an_event_is_deduplicated_for_the_retention_of_its_topic() {
    let clock = Arc::new(ManualClock::default());
    let engine = Engine::start_with_clock(EngineSettings::default(), Arc::new(new_store()), clock.clone());
    let server = Server::over(engine).await;
    let publish = async || {
        server.post(PUBLISH, json!({ "events": [event("1")] })).await.ok()["events"][0]["uid"].clone()
    };
    let first = publish().await;
    clock.advance(Duration::from_secs(7 * 86_400 - 1));
    assert_eq!(publish().await, first);
    clock.advance(Duration::from_secs(1));
    assert_ne!(publish().await, first);
}

#[tokio::test]
async fn a_subscription_is_updated_by_field_or_mask_under_its_etag() {
    let server = subscribed().await;
    let patch = async |query: &str, spec: Value| {
        let body = json!({ "spec": spec }).to_string();
        server
            .call(
                Method::PATCH,
                &format!("/v1/subscriptions/s{query}"),
                &[("content-type", "application/json")],
                body,
            )
            .await
    };
    let first = patch("", json!({ "types": ["a.*"], "sources": ["/s"] })).await.ok();
    let spec =
        patch("?update_mask=spec.sources,spec.paused", json!({ "paused": true })).await.ok()["spec"].clone();
    let (topic, queue) = (format!("{HOME}/topics/default"), format!("{HOME}/queues/q"));
    assert_eq!(
        spec,
        json!({ "topic": topic, "types": ["a.*"], "sources": [], "queue": queue, "paused": true })
    );
    let stale = format!("?etag={}", first["meta"]["etag"].as_str().expect("an etag").replace('"', "%22"));
    assert_eq!(patch(&stale, json!({ "paused": false })).await.code(), "etag_mismatch");
    assert_eq!(patch("", json!({ "queue": "missing" })).await.code(), "queue_not_found");
    assert_eq!(patch("", json!({ "filters": [] })).await.code(), "unknown_field");
    assert_eq!(patch("", json!({ "types": ["a.*.b"] })).await.code(), "invalid_field");
    assert_eq!(server.get("/v1/subscriptions").await.ok()["subscriptions"][0]["spec"], spec);
    let again = server.post("/v1/subscriptions?subscription_id=s", json!({ "spec": { "queue": "q" } })).await;
    assert_eq!(again.refusal(), refused(409, "subscription_already_exists"));
    server.delete("/v1/subscriptions/s").await.ok();
    assert_eq!(server.get("/v1/subscriptions/s").await.refusal(), refused(404, "subscription_not_found"));
}

#[tokio::test]
async fn plain_sends_and_large_uploads_to_a_topic_are_routed_too() {
    let server = subscribed().await;
    server.post("/v1/topics/default:send", json!({ "events": [event("small")] })).await.ok();
    let data: Vec<u8> = (0..3_000_000_u32).map(|at| (at % 251) as u8).collect();
    let headers = [
        ("ce-specversion", "1.0"),
        ("ce-id", "large"),
        ("ce-source", "/s"),
        ("ce-type", "t"),
        ("content-type", "image/png"),
    ];
    server.call(Method::POST, "/v1/topics/default:send", &headers, data.clone()).await.ok();
    assert_eq!(server.delete("/v1/topics/default").await.code(), "invalid_state");
    server.delete("/v1/topics/default?force=true").await.ok();
    assert_eq!(server.get("/v1/subscriptions/s").await.status, 404);
    let leased = server.lease(json!({ "max_messages": 10 })).await;
    assert_eq!(leased.iter().map(|message| &message["event"]["id"]).collect::<Vec<_>>(), ["small", "large"]);
    let (url, generation) = (&leased[1]["event"]["data_url"], &leased[1]["lease"]["lease_generation"]);
    let headers = [("millpond-lease-generation", generation.as_str().expect("a generation"))];
    assert!(server.call(Method::GET, url.as_str().expect("a URL"), &headers, "").await.body == data);
}
