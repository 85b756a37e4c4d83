//! The message lifecycle, including across restarts.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::queue::Why;
use millpond_rules::queue::spec::QueueSpec;
use millpond_runtime::EngineError;
use millpond_test_stores::new_store;
use millpond_test_wait::eventually_async;

use crate::support::{ENVIRONMENT, World, lease, leased, send};

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_sent_leased_and_acked() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    world.send("mail", "hello").await;
    let taken = world.lease("mail", 0).await;
    assert_eq!(taken.len(), 1);
    assert_eq!(taken[0].1, "hello");
    assert!(world.ack("mail", taken[0].0.lease()).await);
    assert_eq!(world.view("mail").await.why, Why::Empty);
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_and_contents_survive_a_restart() {
    let disk = Arc::new(new_store());
    let world = World::over(disk.clone()).await;
    world.create("mail", QueueSpec::default()).await;
    world.send("mail", "one").await;
    world.send("mail", "two").await;
    let taken = world.lease("mail", 0).await;
    world.engine.shut_down().await;
    assert_eq!(
        world.engine.submit(ENVIRONMENT, send("mail", "late")).await.err(),
        Some(EngineError::ShuttingDown)
    );

    let world = World::over(disk).await;
    assert_eq!(world.view("mail").await.counters.leased, 2);
    assert!(world.lease("mail", 0).await.is_empty());
    assert!(world.ack("mail", taken[0].0.lease()).await);
    world.pass(Duration::from_secs(31));
    let again = world.lease("mail", 0).await;
    assert_eq!(again.len(), 1);
    assert_eq!(again[0].1, "two");
    assert!(again[0].0.generation > taken[1].0.generation);
    assert!(!world.ack("mail", taken[1].0.lease()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_environment_is_refused() {
    let world = World::over(Arc::new(new_store())).await;
    let refused = world.engine.submit("orgs/o/projects/p/envs/none", send("mail", "x")).await;
    assert_eq!(refused.err(), Some(EngineError::EnvironmentNotFound("orgs/o/projects/p/envs/none".into())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_message_wakes_a_long_poll_when_it_is_due() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec { delay: Duration::from_secs(5), ..QueueSpec::default() }).await;
    world.send("mail", "later").await;
    let waiting = tokio::spawn({
        let engine = world.engine.clone();
        async move { engine.submit(ENVIRONMENT, lease("mail", Duration::from_secs(20))).await }
    });
    eventually_async("a lease call waits", async || world.view("mail").await.waiting != 0).await;
    world.pass(Duration::from_secs(5));
    let taken = leased(waiting.await.expect("task").expect("answer"));
    assert_eq!(taken[0].1, "later");
}
