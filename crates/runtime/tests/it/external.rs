//! External commands are applied exactly once, across closes and failures.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millpond_rules::external::ExternalSend;
use millpond_rules::id::{MessageId, Sequence};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{DataKind, MessageContent, NewMessage, PurgeTarget};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, Outcome};
use millpond_store::MemoryDisk;
use millpond_test_wait::eventually_async;

use crate::failures;
use crate::support::{ENVIRONMENT, World, lease, leased};

fn message(data: &str) -> ExternalSend {
    let content =
        MessageContent { attributes: "{}".into(), data_kind: DataKind::Text, data: data.as_bytes().into() };
    ExternalSend {
        queue: "mail".into(),
        partition: None,
        message: MessageId { sent_at: Timestamp::ZERO, sequence: Sequence(0), nonce: 0 },
        content: NewMessage { content: Arc::new(content), delay: None, priority: 0, time_to_live: None },
        visible_at: None,
        key: None,
    }
}

/// Sends these payloads in one transaction.
fn send(disk: &MemoryDisk, data: &[&str]) {
    let mut app = disk.app_transaction(ENVIRONMENT);
    for data in data {
        app.send(message(data)).expect("it is sent");
    }
    app.commit().expect("it commits");
}

/// Returns a world whose queue allows external settlements, and its disk.
async fn world() -> (World, MemoryDisk) {
    let disk = MemoryDisk::new();
    let world = World::over(Arc::new(disk.clone())).await;
    world.create("mail", QueueSpec::default()).await;
    let mut app = disk.app_transaction(ENVIRONMENT);
    app.allow_settle("mail").expect("it is written");
    app.commit().expect("it commits");
    until_taken(&disk).await;
    (world, disk)
}

/// Waits until the intake is empty.
async fn until_taken(disk: &MemoryDisk) {
    eventually_async("the intake is empty", async || disk.dump(ENVIRONMENT).external.is_empty()).await;
}

/// Leases `count` messages, waiting for them if necessary.
async fn take(world: &World, count: usize) -> Vec<String> {
    let mut taken = Vec::new();
    while taken.len() < count {
        let mut answer = world.run(lease("mail", Duration::from_secs(20))).await;
        answer.receipt.take().into_iter().for_each(|receipt| receipt.delivered());
        let found = leased(answer);
        assert!(!found.is_empty(), "{} of {count} came", taken.len());
        for (grant, data) in found {
            assert!(world.ack("mail", grant.lease()).await);
            taken.push(data);
        }
    }
    taken
}

#[tokio::test(flavor = "multi_thread")]
async fn a_committed_send_wakes_a_long_poll() {
    let (world, disk) = world().await;
    let waiting = tokio::spawn({
        let engine = world.engine.clone();
        async move { engine.submit(ENVIRONMENT, lease("mail", Duration::from_secs(20))).await }
    });
    send(&disk, &["hello"]);
    let answer = waiting.await.expect("task").expect("answer");
    assert_eq!(leased(answer).pop().expect("one").1, "hello");
}

/// Uses no long polls, so a send that is applied late would not be found.
#[tokio::test(flavor = "multi_thread")]
async fn sql_sends_have_read_your_writes_consistency() {
    let (world, disk) = world().await;
    for number in 0..200 {
        let data = number.to_string();
        send(&disk, &[&data]);
        if number % 2 == 0 {
            assert_eq!(world.view("mail").await.counters.messages(), 1, "{number}");
        }
        let mut answer = world.run(lease("mail", Duration::ZERO)).await;
        answer.receipt.take().into_iter().for_each(|receipt| receipt.delivered());
        let (grant, found) = leased(answer).pop().expect("it was committed");
        assert_eq!(found, data);
        assert!(world.ack("mail", grant.lease()).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_removes_sql_sends_committed_before_it() {
    let (world, disk) = world().await;
    for number in 0..100 {
        // More than a page, each in its own transaction.
        (0..number * 10).for_each(|_| send(&disk, &["old"]));
        let purge = Command::PurgeQueue { queue: "mail".into(), target: PurgeTarget::All };
        let Outcome::Purged(count) = world.run(purge).await.outcome else { panic!("it is purged") };
        assert_eq!(count, number * 10);
        assert_eq!(world.view("mail").await.counters.messages(), 0, "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_committed_without_an_owner_are_applied_without_a_request() {
    let (world, disk) = world().await;
    world.engine.shut_down().await;
    send(&disk, &["one", "two"]);
    let world = World::over(Arc::new(disk.clone())).await;
    until_taken(&disk).await;
    assert_eq!(take(&world, 2).await, ["one", "two"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_environment_that_was_closed_is_opened_again() {
    let (world, disk) = world().await;
    eventually_async("the environment closes", async || {
        world.pass(Duration::from_secs(3600));
        world.engine.environments_open().is_empty()
    })
    .await;
    send(&disk, &["hello"]);
    until_taken(&disk).await;
    assert_eq!(take(&world, 1).await, ["hello"]);
}

/// Many transactions commit during reads, so a lost wake-up would leave commands in the intake.
#[tokio::test(flavor = "multi_thread")]
async fn the_intake_drains_after_many_concurrent_transactions() {
    const THREADS: usize = 8;
    const EACH: usize = 250;
    let (world, disk) = world().await;
    let writers: Vec<_> = (0..THREADS)
        .map(|thread| {
            let disk = disk.clone();
            std::thread::spawn(move || {
                for number in 0..EACH {
                    send(&disk, &[&format!("{thread} {number} a"), &format!("{thread} {number} b")]);
                }
            })
        })
        .collect();
    let taken = take(&world, THREADS * EACH * 2).await;
    writers.into_iter().for_each(|writer| writer.join().expect("it sends"));
    until_taken(&disk).await;
    let mut by_thread: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for data in &taken {
        let (thread, rest) = data.split_once(' ').expect("two words");
        by_thread.entry(thread).or_default().push(rest);
    }
    let expected: Vec<_> =
        (0..EACH).flat_map(|number| [format!("{number} a"), format!("{number} b")]).collect();
    assert_eq!(by_thread.len(), THREADS);
    for (thread, found) in by_thread {
        assert_eq!(found, expected, "of thread {thread}");
    }
    assert_eq!(world.view("mail").await.counters.messages(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn intake_failures_neither_lose_nor_duplicate_sends() {
    let (world, faults, disk) = failures::world_in_memory().await;
    let mut sent = Vec::new();
    for round in 0..40 {
        match round % 5 {
            0 => faults.unknown_happened.store(1, Ordering::SeqCst),
            1 => faults.unknown_lost.store(1, Ordering::SeqCst),
            2 => faults.full.store(1, Ordering::SeqCst),
            3 => faults.unreadable_intake.store(1, Ordering::SeqCst),
            _ => {
                faults.full.store(1, Ordering::SeqCst);
                faults.unopenable.store(1, Ordering::SeqCst);
            }
        }
        let data = [format!("{round} a"), format!("{round} b")];
        send(&disk, &[&data[0], &data[1]]);
        sent.extend(data);
        eventually_async("the intake is empty", async || {
            // Advance the clock so that a failed open is retried.
            world.pass(Duration::from_millis(20));
            disk.dump(ENVIRONMENT).external.is_empty()
        })
        .await;
    }
    assert_eq!(take(&world, sent.len()).await, sent);
    assert_eq!(world.view("mail").await.counters.messages(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_claimed_by_an_open_transaction_is_not_redelivered() {
    let (world, disk) = world().await;
    world.send("mail", "hello").await;
    let (grant, _) = world.lease("mail", 0).await.pop().expect("one");
    let mut app = disk.app_transaction(ENVIRONMENT);
    app.complete(grant.lease(), None).expect("it is held");
    for _ in 0..40 {
        world.pass(Duration::from_secs(3));
        assert!(world.lease("mail", 0).await.is_empty(), "it is being settled");
    }
    assert_eq!(world.view("mail").await.counters.leased, 1);
    app.commit().expect("it commits");
    until_taken(&disk).await;
    assert_eq!(world.view("mail").await.counters.messages(), 0);
    assert_eq!(disk.dump(ENVIRONMENT).claims, [], "nothing is left of it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_whose_transaction_rolled_back_ends() {
    let (world, disk) = world().await;
    world.send("mail", "hello").await;
    let (grant, _) = world.lease("mail", 0).await.pop().expect("one");
    let mut app = disk.app_transaction(ENVIRONMENT);
    app.complete(grant.lease(), None).expect("it is held");
    world.pass(Duration::from_secs(31));
    assert!(world.lease("mail", 0).await.is_empty(), "it is being settled");
    app.roll_back();
    let again = loop {
        world.pass(Duration::from_secs(1));
        if let Some(again) = world.lease("mail", 0).await.pop() {
            break again;
        }
    };
    assert!(again.0.generation > grant.generation);
    assert!(
        disk.app_transaction(ENVIRONMENT).complete(grant.lease(), None).is_err(),
        "it is not held any more"
    );
    assert!(world.ack("mail", again.0.lease()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn settlements_committed_before_an_open_apply_before_leases_expire() {
    let (world, disk) = world().await;
    world.send("mail", "one").await;
    world.send("mail", "two").await;
    let taken = world.lease("mail", 0).await;
    world.engine.shut_down().await;
    let mut app = disk.app_transaction(ENVIRONMENT);
    app.complete(taken[0].0.lease(), None).expect("it is held");
    app.extend("mail", taken[1].0.lease(), Duration::from_secs(3600)).expect("it is written");
    app.commit().expect("it commits");
    let world = World::over(Arc::new(disk.clone())).await;
    until_taken(&disk).await;
    world.pass(Duration::from_secs(100));
    assert!(world.lease("mail", 0).await.is_empty());
    let counters = world.view("mail").await.counters;
    assert_eq!((counters.leased, counters.messages()), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_cannot_be_sent_is_found_by_its_id() {
    let (world, disk) = world().await;
    let mut app = disk.app_transaction(ENVIRONMENT);
    let mut sent = [message("one"), message("two")];
    sent.iter_mut().for_each(|send| send.key = Some("k".into()));
    let ids = sent.map(|send| app.send(send).expect("it is sent"));
    app.commit().expect("it commits");
    until_taken(&disk).await;
    let wanted = millpond_rules::queue::MessageRef { queue: "mail".into(), message: ids[1] };
    let Outcome::Message(row) = world.run(millpond_rules::Command::GetMessage(wanted)).await.outcome else {
        panic!("it is not found");
    };
    let reason = row.dead_letter.expect("a reason").reason;
    assert_eq!(reason, millpond_rules::queue::DeadReason::Deduplicated);
    assert_eq!(take(&world, 1).await, ["one"]);
}
