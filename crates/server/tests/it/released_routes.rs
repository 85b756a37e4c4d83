//! Every method and path of a release is still routed. `millpond-compat` checks their fields and error codes.
//!
//! The lists are frozen. Never regenerate them from the table of operations, which they check.

use axum::body::Body;
use axum::http::{Method, StatusCode};
use serde_json::Value;

use crate::harness::{Server, strings};

/// A handler may return 404 too, so the router's 404 is recognized by its detail.
async fn is_routed(server: &Server, method: Method, path: &str) -> bool {
    let reply = server.call(method, path, &[], Body::empty()).await;
    reply.status != StatusCode::METHOD_NOT_ALLOWED
        && !String::from_utf8_lossy(&reply.body).contains("no route")
}

#[tokio::test]
async fn every_route_of_0_1_is_still_routed() {
    let routes: Vec<_> = include_str!("released_routes.txt").lines().map(str::to_owned).collect();
    assert_eq!(routes.len(), 138);
    assert_routed(&routes).await;
}

#[tokio::test]
async fn every_route_of_0_2_is_still_routed() {
    assert_recorded("4facaf1", 279).await;
}

#[tokio::test]
async fn every_route_of_0_3_is_still_routed() {
    assert_recorded("db819ce7", 311).await;
}

#[tokio::test]
async fn every_route_of_0_4_is_still_routed() {
    assert_recorded("9cddc695", 348).await;
}

#[tokio::test]
async fn every_route_of_0_5_is_still_routed() {
    assert_recorded("02ef5819", 368).await;
}

async fn assert_recorded(commit: &str, count: usize) {
    let path = format!("{}/../../testing/compat/fixtures/{commit}/routes.json", env!("CARGO_MANIFEST_DIR"));
    let released: Value = std::fs::read_to_string(path).expect("the fixture exists").parse().expect("JSON");
    let operations = released["operations"].as_array().expect("a list");
    let routes: Vec<_> = operations.iter().flat_map(|operation| strings(&operation["routes"])).collect();
    assert_eq!(routes.len(), count);
    assert_routed(&routes).await;
}

async fn assert_routed(routes: &[String]) {
    let server = Server::start().await;
    for route in routes {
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
