//! The memory budget of peeks, lists and lookups.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use millpond_runtime::{Engine, EngineSettings};
use serde_json::json;

use crate::gate::GatedDisk;
use crate::harness::{HOME, Server, refused};

const OTHER: &str = "orgs/acme/projects/shop/envs/live";

#[tokio::test]
async fn reads_beyond_the_budget_of_an_environment_wait_and_do_not_hold_up_another() {
    let disk = GatedDisk::default();
    let server = Server::over(Engine::start(EngineSettings::default(), Arc::new(disk.clone()))).await;
    server.engine.create_environment(OTHER).await.expect("it is created");
    for environment in [HOME, OTHER] {
        server.post_nothing(&format!("/v1/{environment}/queues?queue_id=q")).await.ok();
    }
    let id = server.send(&["1"]).await.remove(0);
    // A read keeps its share while it waits for this commit.
    let held = disk.hold(HOME);
    let _send = server.begin_send();
    disk.begun(HOME).await;
    let peek = || Box::pin(server.post("/v1/queues/q:peek", json!({})));
    let mut admitted = [peek(), peek()];
    admitted.iter_mut().for_each(|peek| assert!(peek.now_or_never().is_none()));
    server.post(&format!("/v1/{OTHER}/queues/q:peek"), json!({})).await.ok();

    tokio::time::pause();
    let started = tokio::time::Instant::now();
    assert_eq!(peek().await.refusal(), refused(429, "server_overloaded"));
    assert!(started.elapsed() >= Duration::from_secs(10));
    for path in [&format!("queues/q/messages/{id}"), "queues/q/dead-letters", "events"] {
        assert_eq!(
            server.get(&format!("/v1/{path}")).await.refusal(),
            refused(429, "server_overloaded"),
            "{path}"
        );
    }
    tokio::time::resume();

    let mut waiting = peek();
    assert!(waiting.as_mut().now_or_never().is_none());
    drop(held);
    for reply in futures_util::future::join_all(admitted.into_iter().chain([waiting])).await {
        reply.ok();
    }
}
