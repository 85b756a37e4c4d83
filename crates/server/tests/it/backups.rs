//! The backup API, on a store that does not support backups. `crates/cli/tests/it` tests successful backups
//! against the binary.

use std::sync::Arc;

use axum::http::Method;
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::CONNECTIONS;
use millpond_store::MemoryDisk;
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};

use crate::harness::{HOME, Server, refused};

async fn with_directory(directory: &std::path::Path) -> Server {
    let engine = Engine::start(EngineSettings::default(), Arc::new(MemoryDisk::new()));
    Server::made(engine, CONNECTIONS, |app| app.with_backups(directory.to_owned(), None)).await
}

/// Polls until the backup has ended.
async fn ended(server: &Server, name: &str) -> Value {
    eventually_async("the backup ends", async || {
        let shown = server.get(&format!("/v1/{name}")).await.ok();
        (shown["state"] != "running").then_some(shown)
    })
    .await
}

#[tokio::test]
async fn a_backup_can_be_started_and_polled_and_reports_its_failure() {
    let directory = tempfile::tempdir().expect("a directory");
    for name in ["20261201t032243091z.part", "another.part"] {
        std::fs::create_dir(directory.path().join(name)).expect("it is made");
    }
    let server = with_directory(directory.path()).await;
    let begun = server.post_nothing(&format!("/v1/backups?environments={HOME}")).await.ok();
    assert_eq!(begun["state"], "running");
    let name = begun["name"].as_str().expect("a name");
    let shown = ended(&server, name).await;
    assert_eq!((&shown["state"], &shown["directory"]), (&json!("failed"), &begun["directory"]));
    assert!(shown["error"].as_str().expect("why").contains("does not support backups"), "{shown}");
    let left = std::fs::read_dir(directory.path()).expect("it is read").count();
    assert_eq!(left, 1, "what a server that was killed left is removed");
    assert!(directory.path().join("another.part").exists());
    // A backup that has ended does not block the next one.
    server.post("/v1/backups", json!({})).await.ok();
}

#[tokio::test]
async fn invalid_backup_requests_are_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = with_directory(directory.path()).await;
    for (path, status, code) in [
        ("/v1/backups?environments=mail", 400, "invalid_field"),
        ("/v1/backups?environments=,", 400, "invalid_field"),
        ("/v1/backups?directory=%2Ftmp", 400, "unknown_field"),
    ] {
        assert_eq!(server.post_nothing(path).await.refusal(), refused(status, code), "{path}");
    }
    let body = server.post("/v1/backups", json!({ "directory": "/tmp" })).await;
    assert_eq!(body.refusal(), refused(400, "unknown_field"));
    assert_eq!(server.get("/v1/backups/none").await.refusal(), refused(404, "not_found"));
    let listed = server.call(Method::GET, "/v1/backups", &[], "").await;
    assert_eq!(listed.refusal(), refused(405, "method_not_allowed"));
    assert_eq!(std::fs::read_dir(directory.path()).expect("it is read").count(), 0);

    let without = Server::start().await;
    assert_eq!(without.post_nothing("/v1/backups").await.refusal(), refused(404, "not_found"));
    assert_eq!(without.get("/v1/backups/none").await.refusal(), refused(404, "not_found"));
}
