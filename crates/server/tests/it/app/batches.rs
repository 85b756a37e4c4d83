//! When batches form, and how they are recorded.

use serde_json::{Value, json};

use super::{World, field, tally};
use crate::harness::refused;

#[tokio::test]
async fn a_batch_is_due_when_it_is_full_or_its_oldest_message_has_waited() {
    let world = World::with(json!({ "max_batch_size": 3, "max_batch_timeout": "60s" })).await;
    world.send([1]).await;
    world.pass(30);
    assert_eq!(world.status().await["why"], "no_host");
    world.send([2]).await;
    let world = world.restart(29).await;
    assert!(world.is_idle().await);
    assert_eq!(world.status().await["why"], "filling");
    world.pass(1);
    assert_eq!(field(&world.run("ok").await, "json"), json!([1, 2]));

    world.send(3..=6).await;
    assert_eq!(field(&world.run("ok").await, "json"), json!([3, 4, 5]));
    assert!(world.is_idle().await);
}

#[tokio::test]
async fn a_waiting_host_is_woken_by_the_batch_timeout_counted_from_visibility() {
    let world = World::with(json!({ "max_batch_timeout": "5s" })).await;
    world.try_send(json!([{ "json": 1, "delay": "10s" }])).await.ok();
    assert_eq!(world.status().await["why"], "all_delayed");
    let waiting = world.server.post("/v1/app/queues/q:lease", json!({ "version": 1, "wait": "20s" }));
    let time = async {
        world.server.until(|view| view.waiting == 1).await;
        world.pass(14);
        world.server.until(|view| view.counters.ready == 1).await;
        assert_eq!(world.status().await["why"], "filling");
        world.pass(1);
    };
    let leased = tokio::join!(waiting, time).0.ok();
    assert_eq!((field(&leased["messages"], "json"), &leased["timeout"]), (json!([1]), &json!("35s")));
}

#[tokio::test]
async fn concurrency_counts_batches_across_a_restart() {
    let world = World::with(json!({ "max_batch_size": 2, "max_concurrency": 2 })).await;
    world.send(1..=6).await;
    assert_eq!(world.server.get("/v1/demand?queues=q").await.ok()["demand"], 4);
    let (first, _second) = (world.lease().await, world.lease().await);
    let world = world.restart(1).await;
    assert!(world.is_idle().await);
    assert_eq!(world.status().await["why"], "concurrency_full");
    world.settle(&first, "ok").await;
    assert_eq!(field(&world.lease().await["messages"], "json"), json!([5, 6]));
}

#[tokio::test]
async fn listed_messages_are_settled_as_listed_and_the_outcome_decides_the_rest() {
    for (outcome, counts, [ready, delayed], attempts) in [
        ("ok", [2, 1], [0, 1], json!([2])),
        ("failed", [1, 2], [0, 2], json!([2, 2])),
        ("timeout", [1, 2], [0, 2], json!([2, 2])),
        ("error", [1, 2], [0, 2], json!([2, 1])),
        ("lost", [1, 2], [1, 1], json!([1, 2])),
        ("skipped", [1, 2], [1, 1], json!([1, 2])),
    ] {
        let world = World::with(json!({})).await;
        let (ids, leased) = (world.send(1..=3).await, world.lease().await);
        let body = json!({ "outcome": outcome, "reason": "a\u{0}b", "acks": [ids[0]], "retries": [{ "id": ids[1] }] });
        let batch = world.try_settle(&leased, body.clone()).await.ok();
        assert_eq!(
            (tally(&batch), &batch["reason"]),
            (json!([outcome, 3, counts[0], counts[1], 0]), &json!("a b"))
        );
        assert_eq!(world.try_settle(&leased, body).await.ok(), batch, "a repeat changes nothing");
        let status = world.status().await;
        assert_eq!([&status["ready_count"], &status["delayed_count"]], [ready, delayed], "{outcome}");
        assert_eq!(status["last_batch"], batch);
        world.pass(10);
        assert_eq!(field(&world.lease().await["messages"], "attempts"), attempts, "{outcome}");
    }
}

#[tokio::test]
async fn a_settle_with_a_foreign_message_or_token_changes_nothing() {
    let world = World::with(json!({ "max_batch_size": 1 })).await;
    let (ids, leased) = (world.send([1, 2]).await, world.lease().await);
    for (fields, refusal) in [
        (json!({ "acks": [ids[1]] }), refused(400, "invalid_field")),
        (json!({ "acks": [ids[0]], "retries": [{ "id": ids[0] }] }), refused(400, "invalid_field")),
        (json!({ "retries": [{ "id": ids[0], "delay": "86401s" }] }), refused(400, "invalid_field")),
        (json!({ "lease_generation": "1" }), refused(409, "lease_stale")),
    ] {
        let reply = world.try_settle(&leased, super::merged(json!({ "outcome": "ok" }), fields)).await;
        assert_eq!(reply.refusal(), refusal);
    }
    assert_eq!(world.status().await["in_flight_count"], 1);
}

#[tokio::test]
async fn an_expired_lease_is_a_lost_batch_that_spends_no_retry() {
    let world = World::with(json!({ "max_retries": 0 })).await;
    world.send([1]).await;
    let leased = world.lease().await;
    world.pass_millis(34_999);
    assert!(world.is_idle().await);
    world.pass_millis(1);
    assert_eq!(
        world.try_settle(&leased, json!({ "outcome": "ok" })).await.refusal(),
        refused(409, "lease_stale")
    );
    assert_eq!(world.lease().await["messages"][0]["attempts"], 1);
    assert_eq!(tally(&world.batches().await[1]), json!(["lost", 1, 0, 1, 0]));
}

#[tokio::test]
async fn a_paused_queue_records_one_skipped_batch() {
    let world = World::with(json!({})).await;
    world.send([1]).await;
    world.server.post("/v1/queues/q:pause", json!({})).await.ok();
    assert!(world.is_idle().await && world.is_idle().await);
    assert_eq!(field(&world.batches().await, "reason"), json!(["the queue is paused"]));
    assert_eq!(world.status().await["why"], "paused");
    world.server.post("/v1/queues/q:resume", json!({})).await.ok();
    assert_eq!(field(&world.run("ok").await, "json"), json!([1]));
}

#[tokio::test]
async fn a_purged_message_in_flight_does_not_come_back() {
    let world = World::with(json!({ "max_batch_size": 2 })).await;
    let (ids, leased) = (world.send(1..=3).await, world.lease().await);
    world.server.post("/v1/queues/q:purge", json!({})).await.ok();
    let batch = world.try_settle(&leased, json!({ "outcome": "failed", "acks": [ids[0]] })).await.ok();
    assert_eq!(tally(&batch), json!(["failed", 2, 1, 0, 1]));
    assert_eq!(world.status().await["why"], "empty");
}

#[tokio::test]
async fn the_last_hundred_batches_are_kept_until_their_queue_is_deleted() {
    let world = World::with(json!({ "max_batch_size": 1 })).await;
    world.send(0..100).await;
    world.send([100]).await;
    for _ in 0..=100 {
        world.run("ok").await;
    }
    let world = world.restart(1).await;
    assert_eq!(field(&world.batches().await, "batch"), (2..=101).rev().collect::<Value>());
    world.server.delete("/v1/queues/q?force=true").await.ok();
    assert_eq!(world.restart(1).await.batches().await, json!([]));
}

#[tokio::test]
async fn a_batch_of_a_deleted_queue_cannot_settle_its_successor() {
    let world = World::with(json!({})).await;
    world.send([1]).await;
    let old = world.lease().await;
    world.server.delete("/v1/queues/q?force=true").await.ok();
    world.deploy_consumer(json!({})).await;
    world.send([2]).await;
    assert_eq!(world.lease().await["batch"]["batch"], old["batch"]["batch"]);
    assert_eq!(
        world.try_settle(&old, json!({ "outcome": "ok" })).await.refusal(),
        refused(409, "lease_stale")
    );
}
