//! Requests as SDKs, Windows tools and people write them.

use axum::http::Method;
use serde_json::json;

use crate::harness::{Server, event, refused};

#[tokio::test]
async fn an_empty_cloudevents_batch_stores_nothing() {
    let server = Server::with_queue(json!({})).await;
    server.post("/v1/topics?topic_id=t", json!({})).await.ok();
    let headers = [("content-type", "application/cloudevents-batch+json")];
    let post = async |path| server.call(Method::POST, path, &headers, "[]").await;
    for path in ["/v1/queues/q:send", "/v1/topics/t:send?partition=new"] {
        assert_eq!(post(path).await.ok(), json!({ "message_ids": [] }));
    }
    for path in ["/v1/topics/t:publish", "/v1/topics/default:publish"] {
        assert_eq!(post(path).await.ok(), json!({ "events": [] }));
    }
    assert_eq!(post("/v1/queues/typo:send").await.refusal(), refused(404, "queue_not_found"));
    assert_eq!(post("/v1/topics/typo:publish").await.refusal(), refused(404, "topic_not_found"));
}

#[tokio::test]
async fn json_bodies_may_have_a_byte_order_mark() {
    let server = Server::with_queue(json!({})).await;
    let events = json!({ "events": [{ "id": "1", "source": "/s", "type": "t", "data": "Zoë 🐎" }] });
    let encodings: [fn(&str) -> Vec<u8>; 3] = [
        |text| text.into(),
        |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    for encode in encodings {
        let post = async |path, body| {
            let body = encode(&format!("\u{feff}{body:#}\r\n"));
            server.call(Method::POST, path, &[("content-type", "application/json")], body).await.ok()
        };
        post("/v1/queues/q:send", events.clone()).await;
        post("/v1/topics/default:publish", events.clone()).await;
        post("/v1/queues/q:resume", json!({})).await;
        assert_eq!(post("/v1/queues/q:lease", json!({})).await["messages"][0]["event"]["data"], "Zoë 🐎");
    }
}

#[tokio::test]
async fn durations_take_the_units_of_the_command_line() {
    let server = Server::with_queue(json!({ "visibility_timeout": "5m", "retention": "1d 12h" })).await;
    let spec = &server.get("/v1/queues/q").await.ok()["spec"];
    assert_eq!([&spec["visibility_timeout"], &spec["retention"]], ["300s", "129600s"]);
    server.post("/v1/queues/q:send?delay=1h+30m&ttl=2h", json!({ "events": [event("1")] })).await.ok();
    assert!(server.lease(json!({ "wait": "1ms" })).await.is_empty());
    for wait in [json!(1), json!("1"), json!("PT1S")] {
        let problem = server.post("/v1/queues/q:lease", json!({ "wait": wait })).await.json();
        assert!(
            problem["detail"].as_str().unwrap().contains(r#"expected a duration like "30s""#),
            "{problem}"
        );
    }
}
