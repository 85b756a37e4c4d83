//! The differences between `/sylphx/v1` and the native API.

use serde_json::{Value, json};

use crate::access::{ADMIN, Locked};
use crate::harness::{HOME, event};

#[tokio::test]
async fn errors_have_sylphx_codes_fields_and_request_ids() {
    let locked = Locked::start().await;
    let reader = locked.key(json!({ "scopes": ["events:read"] })).await;
    locked.bare(ADMIN, "POST /v1/queues?queue_id=q").await.ok();
    for (key, method, path, status, code, grpc_status) in [
        ("wrong", "GET", "queues", 401, "UNAUTHENTICATED", "UNAUTHENTICATED"),
        (&reader, "DELETE", "queues/q", 403, "PERMISSION_DENIED", "PERMISSION_DENIED"),
        (ADMIN, "GET", "queues/missing", 404, "RESOURCE_NOT_FOUND", "NOT_FOUND"),
        (ADMIN, "POST", "queues?queue_id=q", 409, "RESOURCE_ALREADY_EXISTS", "ALREADY_EXISTS"),
        (ADMIN, "DELETE", "queues/q?etag=old", 409, "ETAG_MISMATCH", "ABORTED"),
        (ADMIN, "GET", "queues?page_size=x", 400, "INVALID_FIELD", "INVALID_ARGUMENT"),
        (ADMIN, "GET", "queues?page_token=x", 400, "PAGE_TOKEN_MISMATCH", "INVALID_ARGUMENT"),
    ] {
        let reply = locked.bare(key, &format!("{method} /sylphx/v1/{HOME}/{path}")).await;
        let problem = reply.json();
        assert_eq!(reply.status, status, "{problem}");
        let shown =
            ["status", "code", "grpc_status", "retryable", "instance"].map(|field| problem[field].clone());
        assert_eq!(
            json!(shown),
            json!([status, code, grpc_status, false, reply.header("sylphx-request-id")])
        );
    }
}

#[tokio::test]
async fn an_event_travels_through_a_subscription() {
    let locked = Locked::start().await;
    let key = locked.key(json!({ "scopes": ["events:publish", "events:write", "events:read"] })).await;
    let call = async |method: &str, path: &str, body: Value| {
        let reply = locked.call(&key, &format!("{method} /sylphx/v1/{HOME}/{path}"), body).await;
        assert_ne!(reply.header("sylphx-request-id"), "");
        reply.ok()
    };
    assert!(
        call("GET", "topics/default", Value::Null).await["uid"]
            .as_str()
            .is_some_and(|uid| uid.starts_with("top_"))
    );
    let queue = call("POST", "queues?queue_id=q", json!({})).await;
    assert_eq!(queue["status"]["conditions"][0]["status"], "true");
    let updated =
        call("PATCH", "queues/q?update_mask=spec.maxDeliveries", json!({ "spec": { "max_deliveries": 9 } }))
            .await;
    assert_eq!(updated["spec"]["max_deliveries"], 9);
    call("POST", "subscriptions?subscription_id=s", json!({ "spec": { "queue": queue["name"] } })).await;
    call("POST", "topics/default:publish", json!({ "events": [event("1")] })).await;
    let message = call("POST", "queues/q:lease", json!({})).await["messages"][0].clone();
    assert_eq!(message["event"]["id"], "1");
    call("POST", "queues/q:ack", json!({ "leases": [message["lease"]] })).await;
    assert_eq!(call("GET", "queues/q", Value::Null).await["status"]["leased_count"], "0");
}
