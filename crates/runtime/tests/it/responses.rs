//! Undelivered responses and callers that disconnect.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::Outcome;
use millpond_rules::queue::spec::QueueSpec;
use millpond_runtime::EngineSettings;
use millpond_test_stores::new_store;
use millpond_test_wait::eventually_async;

use crate::support::{ENVIRONMENT, World, lease, send};

#[tokio::test(flavor = "multi_thread")]
async fn an_undelivered_lease_is_revoked_without_counting_a_delivery() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    world.send("mail", "hello").await;
    let answer = world.run(lease("mail", Duration::ZERO)).await;
    drop(answer);
    let taken = world.lease("mail", 20).await;
    assert_eq!(taken[0].0.delivery_count, 1);
    let counters = world.view("mail").await.counters;
    assert_eq!((counters.total_delivered, counters.total_undone), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_request_uses_no_attempt() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    for _ in 0..50 {
        let engine = world.engine.clone();
        let waiting = tokio::spawn(async move {
            engine.submit(ENVIRONMENT, lease("mail", Duration::from_secs(20))).await.map(drop)
        });
        eventually_async("a lease call waits", async || world.view("mail").await.waiting != 0).await;
        waiting.abort();
        assert!(waiting.await.is_err());
        eventually_async("no lease call waits", async || world.view("mail").await.waiting == 0).await;
    }
    world.send("mail", "hello").await;
    assert_eq!(world.lease("mail", 0).await[0].0.delivery_count, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_request_frees_its_mailbox_capacity_and_does_not_block_shutdown() {
    let settings = EngineSettings { mailbox_commands: 4, ..EngineSettings::default() };
    let world = World::with_settings(settings, Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    for _ in 0..10 {
        let engine = world.engine.clone();
        let waiting = tokio::spawn(async move {
            engine.submit(ENVIRONMENT, lease("mail", Duration::from_secs(20))).await.map(drop)
        });
        eventually_async("a lease call waits", async || world.view("mail").await.waiting != 0).await;
        waiting.abort();
        assert!(waiting.await.is_err());
        eventually_async("no lease call waits", async || world.view("mail").await.waiting == 0).await;
    }
    world.engine.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_ends_long_polls_with_empty_results() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    let engine = world.engine.clone();
    let waiting =
        tokio::spawn(async move { engine.submit(ENVIRONMENT, lease("mail", Duration::from_secs(20))).await });
    eventually_async("a lease call waits", async || world.view("mail").await.waiting != 0).await;
    world.engine.shut_down().await;
    let answer = waiting.await.expect("task").expect("answer");
    assert!(matches!(answer.outcome, millpond_rules::Outcome::Leased(grants) if grants.is_empty()));
}

/// A command submitted as a turn ends must not be missed. If it is, this test hangs until the runner's timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_command_is_forgotten_between_two_turns() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    let callers: Vec<_> = (0..8)
        .map(|_| {
            let engine = world.engine.clone();
            tokio::spawn(async move {
                for turn in 0..5_000 {
                    let command =
                        if turn % 50 == 0 { send("mail", "x") } else { lease("mail", Duration::ZERO) };
                    engine.submit(ENVIRONMENT, command).await.map(drop).expect("answer");
                }
            })
        })
        .collect();
    for caller in callers {
        caller.await.expect("task");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_exceed_the_response_size_stay_queued_without_a_delivery() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    for _ in 0..5 {
        world.send("mail", &"x".repeat(1_000)).await;
    }
    let take = async || {
        let grants = |outcome| if let Outcome::Leased(grants) = outcome { Some(grants) } else { None };
        world.run(lease("mail", Duration::ZERO)).await.read(grants).expect("grants").expect("no rejection")
    };
    let mut answer = take().await;
    answer.keep_bytes(2_500);
    answer.receipt.take().expect("grants").delivered();
    assert_eq!((answer.outcome.len(), answer.contents.len()), (2, 2));
    let rest = world.lease("mail", 20).await;
    assert_eq!(rest.iter().map(|(grant, _)| grant.delivery_count).collect::<Vec<_>>(), [1, 1, 1]);
    world.send("mail", &"x".repeat(5_000)).await;
    let mut answer = take().await;
    answer.keep_bytes(1);
    assert_eq!(answer.outcome.len(), 1, "one message at least, however large");
}
