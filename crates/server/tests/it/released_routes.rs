//! Every method and path of release 09e60e5 is still routed.
//!
//! `released_routes.txt` is frozen. Never regenerate it from the table of operations, which it checks.

use axum::body::Body;
use axum::http::{Method, StatusCode};

use crate::harness::Server;

/// A handler may return 404 too, so the router's 404 is recognized by its detail.
async fn is_routed(server: &Server, method: Method, path: &str) -> bool {
    let reply = server.call(method, path, &[], Body::empty()).await;
    reply.status != StatusCode::METHOD_NOT_ALLOWED
        && !String::from_utf8_lossy(&reply.body).contains("no route")
}

#[tokio::test]
async fn every_released_route_is_still_routed() {
    let server = Server::start().await;
    let routes = include_str!("released_routes.txt");
    assert_eq!(routes.lines().count(), 138);
    for route in routes.lines() {
        let (method, template) = route.split_once(' ').expect("a method and a path");
        let path = template.replace('{', "my-").replace('}', "");
        assert!(is_routed(&server, method.parse().expect("a method"), &path).await, "{route}");
        if method == "GET" {
            let head = server.call(Method::HEAD, &path, &[], Body::empty()).await;
            assert_eq!((head.status, head.body.len()), (server.get(&path).await.status, 0), "HEAD {path}");
        }
    }
}

#[tokio::test]
async fn a_missing_route_is_detected() {
    let server = Server::start().await;
    for path in ["/v1/streams", "/v1/queues/q:explode", "/healthz", "/api/v3/topic/t/elsewhere"] {
        assert!(!is_routed(&server, Method::POST, path).await, "{path}");
    }
}
