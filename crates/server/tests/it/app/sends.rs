//! Message bodies, their limits and the daily cap.

use axum::http::Method;
use serde_json::{Value, json};

use super::{DAY, World, field};
use crate::harness::refused;

#[tokio::test]
async fn each_kind_of_body_arrives_as_it_was_sent_and_equal_sends_stay_apart() {
    let world = World::with(json!({})).await;
    let sent = json!([{ "json": null }, { "json": null }, { "text": "é\u{0}" }, { "bytes": "AP8=" }, { "v8": "/w8=" }]);
    let ids = world.try_send(sent.clone()).await.ok()["message_ids"].take();
    assert_eq!(
        field(&world.server.post("/v1/queues/q:peek", json!({})).await.ok()["messages"], "message_id"),
        ids
    );
    let mut messages = world.run("ok").await;
    assert_eq!(field(&messages, "id"), ids);
    for message in messages.as_array_mut().expect("a list") {
        let fields = message.as_object_mut().expect("an object");
        assert_eq!(fields.remove("attempts"), Some(json!(1)));
        assert_eq!(fields.remove("send_time"), Some(json!("2023-11-14T22:13:20Z")));
        fields.remove("id");
    }
    assert_eq!(messages, sent);
}

#[tokio::test]
async fn a_send_beyond_a_limit_stores_none_of_its_messages() {
    let world = World::with(json!({})).await;
    let text = |bytes| json!({ "text": "x".repeat(bytes) });
    for (messages, status, name) in [
        (json!([text(1), text(131_073)]), 413, "messages[1].text"),
        (json!([{ "json": "x".repeat(131_071) }]), 413, "messages[0].json"),
        (json!([text(131_072), text(131_072), text(1)]), 413, "messages"),
        (json!([]), 400, "messages"),
        (json!(vec![text(1); 101]), 400, "messages"),
        (json!([text(1), {}]), 400, "messages[1]"),
        (json!([{ "json": 1, "text": "a" }]), 400, "messages[0]"),
        (json!([{ "bytes": "!" }]), 400, "messages[0].bytes"),
        (json!([{ "json": 1, "delay": "86401s" }]), 400, "messages[0].delay"),
    ] {
        let reply = world.try_send(messages).await;
        assert_eq!((reply.status.as_u16(), &reply.json()["field"]), (status, &json!(name)));
    }
    assert_eq!(world.status().await["why"], "empty");
    world.try_send(json!([text(131_072), { "json": "x".repeat(131_070) }])).await.ok();
}

#[tokio::test]
async fn a_large_plain_message_is_downloaded_with_its_lease() {
    let world = World::with(json!({})).await;
    let headers = [("ce-specversion", "1.0"), ("ce-id", "1"), ("ce-source", "s"), ("ce-type", "t")];
    world.server.call(Method::POST, "/v1/queues/q:send", &headers, vec![7; 300_000]).await.ok();
    let leased = world.lease().await;
    assert_eq!(leased["messages"][0]["data_kind"], "bytes");
    let data = world.server.get(leased["messages"][0]["data_url"].as_str().expect("a URL")).await;
    assert_eq!(data.body.len(), 300_000);
}

#[tokio::test]
async fn the_daily_cap_refuses_whole_sends_until_midnight_while_delivery_continues() {
    let world = World::with(json!({ "max_retries": 0, "dead_letter_queue": "dead" })).await;
    world.patch("/v1/app", json!({ "daily_operations_max": 3 })).await.ok();
    world.send([1, 2]).await;
    let two: Value = json!([{ "json": 3 }, { "json": 4 }]);
    let reply = world.try_send(two.clone()).await;
    assert_eq!((reply.refusal(), &reply.json()["retryable"]), (refused(429, "queue_ops_cap"), &json!(false)));
    // The clock starts at 22:13:20.
    assert_eq!(reply.header("retry-after"), "6400");

    assert_eq!(field(&world.run("failed").await, "json"), json!([1, 2]));
    let world = world.restart(6_399).await;
    let expected = json!({ "count": 6, "daily_max": 3, "reset_time": "2023-11-15T00:00:00Z" });
    assert_eq!(world.app().await["operations"], expected, "two sends, deliveries and dead letters");
    let plain =
        world.server.post("/v1/queues/q:send", json!({ "events": [crate::harness::event("e")] })).await;
    assert_eq!(plain.refusal(), refused(429, "queue_ops_cap"));
    world.pass(1);
    world.try_send(two).await.ok();
    world.pass(DAY);
    world.patch("/v1/app", json!({ "daily_operations_max": null })).await.ok();
    world.send(1..=9).await;
}
