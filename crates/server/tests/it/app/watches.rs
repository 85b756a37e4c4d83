//! Hosts that wait for batches without leasing them.

use super::*;

impl World {
    async fn is_ready(&self, host: u32, version: u64) -> bool {
        let worker =
            json!({ "id": format!("00000000-0000-4000-8000-{host:012}"), "host": "app", "process_id": host });
        let body = json!({ "worker": worker, "number": 1, "queues": [{ "queue": "q", "version": version }] });
        self.server.post("/v1/workers:watch", body).await.ok()["ready"] == json!([0])
    }
}

#[tokio::test]
async fn a_watch_is_ready_when_a_batch_is_due_for_one_host_at_a_time() {
    let world = World::with(json!({ "max_batch_size": 3, "max_batch_timeout": "5s" })).await;
    world.send([1]).await;
    assert!(!world.is_ready(1, 1).await);
    world.pass(5);
    assert!(world.is_ready(1, 1).await);
    assert!(!world.is_ready(2, 1).await, "the batch is reserved for the first host");
    world.pass_millis(100);
    assert!(world.is_ready(2, 1).await);
    assert!(!world.is_idle().await);
}

#[tokio::test]
async fn a_watch_is_ready_when_another_version_is_current() {
    let world = World::with(json!({})).await;
    assert!(!world.is_ready(1, 1).await);
    world.deploy_consumer(json!({ "max_batch_size": 2 })).await;
    assert!(world.is_ready(1, 1).await);
    assert!(!world.is_ready(1, 2).await);
}
