//! A precondition is evaluated or refused, never ignored.

use axum::http::Method;
use serde_json::json;

use crate::harness::{Server, refused};

const JSON: (&str, &str) = ("content-type", "application/json");

#[tokio::test]
async fn an_empty_precondition_is_refused() {
    let server = Server::with_queue(json!({})).await;
    let before = server.get("/v1/queues/q").await.ok();
    for resource in ["queues/q", "topics/t", "topics/t/groups/g", "subscriptions/s"] {
        for method in [Method::PATCH, Method::DELETE] {
            for (query, header, field) in [
                ("?etag=", None, "etag"),
                ("?etag", None, "etag"),
                ("?validate_only", None, "validate_only"),
                ("", Some(("if-match", "")), "if-match"),
                ("", Some(("if-match", "\"\"")), "if-match"),
            ] {
                let path = format!("/v1/{resource}{query}");
                let headers: Vec<_> = header.into_iter().chain([JSON]).collect();
                let reply = server.call(method.clone(), &path, &headers, "{}").await;
                assert_eq!(reply.refusal(), refused(400, "invalid_field"), "{method} {path}");
                assert_eq!(reply.json()["field"], field);
            }
        }
    }
    assert_eq!(server.get("/v1/queues/q").await.ok(), before);
}

#[tokio::test]
async fn conditional_headers_are_evaluated_or_refused() {
    let server = Server::with_queue(json!({})).await;
    server.post("/v1/topics?topic_id=t", json!({})).await.ok();
    for (method, path, header, expected) in [
        (Method::DELETE, "/v1/queues/q", ("if-match", "\"old\""), refused(409, "etag_mismatch")),
        (Method::DELETE, "/v1/topics/t", ("if-match", "\"old\""), refused(409, "etag_mismatch")),
        (Method::DELETE, "/v1/subscriptions/s", ("if-match", "*"), refused(404, "subscription_not_found")),
        (Method::PATCH, "/v1/subscriptions/s", ("if-match", "*"), refused(404, "subscription_not_found")),
        (Method::PATCH, "/v1/queues/q", ("if-none-match", "*"), refused(400, "invalid_field")),
        (Method::POST, "/v1/queues/q:purge", ("if-match", "\"old\""), refused(400, "invalid_field")),
        (Method::POST, "/v1/queues?queue_id=q", ("if-none-match", "*"), refused(409, "queue_already_exists")),
        (Method::POST, "/v1/queues/none:pause", ("if-match", "*"), refused(404, "queue_not_found")),
    ] {
        let body = if method == Method::PATCH { r#"{"meta": {"labels": {}}}"# } else { "{}" };
        assert_eq!(server.call(method, path, &[JSON, header], body).await.refusal(), expected, "{path}");
    }
    let etag = server.get("/v1/queues/q").await.ok()["meta"]["etag"].to_string();
    server.call(Method::DELETE, "/v1/queues/q", &[("if-match", &etag)], "").await.ok();
}
