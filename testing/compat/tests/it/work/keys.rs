//! Uses the access keys of `fixtures/record/keys.sh`.

use serde_json::{Value, json};

use super::jobs::Queue;
use crate::server::Server;

pub(super) fn status_as(server: &Server, key: &str, method: &str, path: &str) -> u16 {
    server.call_as(key, method, &format!("/v1/{path}"), &[], "").0
}

pub(super) fn assert_authenticate(server: &Server) {
    assert_eq!(status_as(server, "read_key", "GET", "queues/mail"), 200);
    assert_eq!(status_as(server, "read_key", "POST", "queues/mail:lease"), 403);
    assert_eq!(status_as(server, "read_key", "GET", "orgs/shop/projects/web/envs/staging/queues"), 404);
    assert_eq!(status_as(server, "revoked_key", "GET", "queues/mail"), 401);
    assert_eq!(status_as(server, "no key", "GET", "queues/mail"), 401);
}

pub(super) fn assert_roles_stay_narrow(server: &Server) {
    let post = |key, path: &str, body: &Value| {
        server.call_as(key, "POST", &format!("/v1/{path}"), &[], &body.to_string()).0
    };
    let queue = Queue(server, "narrow-a");
    let send = json!({"jobs": [{"data": {"name": "secret"}}]});
    assert_eq!(post("sender_key", "jobQueues/narrow-a:send", &send), 200);

    let (path, job) = (queue.path("secret"), json!({"jobs": [{"id": queue.job("secret")["id"]}]}));
    let (none, hold) = (json!({}), json!({"clear": true}));
    let limited =
        |limit| json!({"mode": "apply", "queues": [{"queue": "narrow-a", "options": {"limit": limit}}]});
    let requests = [
        ("sender_key", "jobQueues/states:send", &send, 403),
        ("sender_key", &format!("{path}:signal"), &json!({"name": "approval"}), 200),
        ("sender_key", "jobQueues/narrow-a:cancel", &job, 403),
        ("sender_key", "jobQueues/narrow-a:fetch", &none, 403),
        ("worker_key", "jobQueues/states:fetch", &none, 403),
        ("worker_key", "jobQueues/narrow-a:fetch", &none, 200),
        ("worker_key", "jobs:declare", &limited("model"), 403),
        ("worker_key", "jobs:declare", &limited("provider"), 200),
        ("viewer_key", "jobQueues/narrow-a:hold", &hold, 403),
        ("operator_key", "jobQueues/narrow-a:send", &send, 403),
        ("operator_key", "jobQueues/narrow-a:cancel", &job, 200),
    ];
    for (key, path, body, status) in requests {
        assert_eq!(post(key, path, body), status, "{key} {path} {body}");
    }

    let (_, viewed) = server.call_as("viewer_key", "GET", &format!("/v1/{path}"), &[], "");
    assert_eq!(viewed.parse::<Value>().unwrap()["data"], json!({"$hidden": true}));
}
