//! Backoff, dead letters and redrive.

use serde_json::json;

use super::{DAY, World, field, tally};

#[tokio::test]
async fn backoff_doubles_from_ten_seconds_to_an_hour_and_the_last_failure_deletes() {
    let world = World::with(json!({ "max_retries": 10 })).await;
    world.send([1]).await;
    for (attempt, wait) in (1..).zip([10, 20, 40, 80, 160, 320, 640, 1_280, 2_560, 3_600]) {
        assert_eq!(world.run("failed").await[0]["attempts"], attempt);
        world.pass_millis(wait * 1_000 - 1);
        assert!(world.is_idle().await, "{wait}");
        world.pass_millis(1);
    }
    assert_eq!(world.run("timeout").await[0]["attempts"], 11);
    let status = world.status().await;
    assert_eq!((&status["why"], &status["dead_letter_count"]), (&json!("empty"), &json!(0)));
    assert_eq!(tally(&status["last_batch"]), json!(["timeout", 1, 0, 0, 1]));
}

#[tokio::test]
async fn a_retry_s_own_delay_wins_and_it_rejoins_by_its_new_time() {
    let world = World::with(json!({ "retry_delay": "100s" })).await;
    let (ids, leased) = (world.send(1..=3).await, world.lease().await);
    let retries =
        json!([{ "id": ids[0] }, { "id": ids[1], "delay": "60s" }, { "id": ids[2], "delay": "0s" }]);
    world.try_settle(&leased, json!({ "outcome": "ok", "retries": retries })).await.ok();
    assert_eq!(field(&world.run("ok").await, "attempts"), json!([2]));
    let world = world.restart(80).await;
    world.send([4]).await;
    world.pass(20);
    assert_eq!(field(&world.run("ok").await, "json"), json!([2, 4, 1]));
}

#[tokio::test]
async fn a_dead_letter_keeps_its_identity_and_a_redrive_restores_its_retries() {
    let world = World::empty().await;
    let consumer = json!({ "queue": "q", "max_batch_timeout": "0s", "dead_letter_queue": "dead" });
    let consumers = json!([consumer, { "queue": "dead", "max_batch_timeout": "0s" }]);
    world.try_deploy(json!({ "consumers": consumers })).await.ok();
    world.send([7]).await;
    let mut first = None;
    for _cycle in 0..2 {
        for attempt in 1..=4 {
            let messages = world.run("failed").await;
            assert_eq!(messages[0]["attempts"], attempt);
            first.get_or_insert(messages);
            world.pass(3_600);
        }
        assert!(world.is_idle().await);
        assert_eq!(world.status().await["dead_letter_count"], 1);
        let dead = world.lease_from("dead").await;
        assert_eq!(Some(&dead["messages"]), first.as_ref());
        world.settle(&dead, "skipped").await;
        world.server.post("/v1/queues/dead:redrive", json!({})).await.ok();
    }
}

#[tokio::test]
async fn a_message_that_keeps_crashing_its_host_is_set_aside_and_never_deleted() {
    let world = World::with(json!({ "max_retries": 0 })).await;
    world.send([1]).await;
    for _ in 0..10 {
        assert_eq!(world.run("lost").await[0]["attempts"], 1);
    }
    assert!(world.is_idle().await);
    assert_eq!(world.status().await["dead_letter_count"], 1);
    world.server.post("/v1/queues/q:replay", json!({})).await.ok();
    assert_eq!(field(&world.run("ok").await, "json"), json!([1]));
}

#[tokio::test]
async fn messages_expire_only_while_a_consumer_sets_a_retention() {
    let world = World::with(json!({})).await;
    world.send([1]).await;
    world.deploy_consumer(json!({ "retention": "60s" })).await;
    world.send([2]).await;
    world.try_deploy(json!({})).await.ok();
    world.send([3]).await;
    world.pass(400 * DAY);
    world.deploy_consumer(json!({})).await;
    assert_eq!(field(&world.run("ok").await, "json"), json!([1, 3]));
}
