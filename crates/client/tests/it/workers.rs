//! The worker: leasing, lease extension and shutdown.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond_client::{
    CancellationToken, DeleteQueue, Delivery, ErrorCode, Event, LeaseOptions, Nack, NewQueue, QueueSpec,
    RetryPolicy, SendOptions, Tally, Worker, WorkerEvent,
};
use millpond_test_stores::new_store;
use millpond_test_wait::eventually_async;
use tokio::sync::{Semaphore, watch};

use crate::proxy::{Proxy, Route, pass};
use crate::server::Server;

/// So long that only `pass` brings an extension or an expiry about. It does not move the engine's clock.
const LEASE: Duration = Duration::from_secs(3_600);

fn long_leases() -> NewQueue {
    let spec = QueueSpec { visibility_timeout: Some(LEASE), ..QueueSpec::default() };
    NewQueue { spec, ..NewQueue::named("q") }
}

async fn send(server: &Server, count: u32) {
    for first in (0..count).step_by(100) {
        let events: Vec<Event> =
            (first..count.min(first + 100)).map(|number| Event::new("/s", "t").json(&number)).collect();
        server.client.send("q", &events, &SendOptions::default()).await.expect("sent");
    }
}

fn worker(server: &Server) -> Worker {
    Worker::new(server.client.clone(), "q")
}

/// Returns a worker that keeps no idle connection, which the server would close when the clock moves.
async fn unpooled_worker(server: &Server) -> Worker {
    Worker::new(Proxy::start(server, |_, _| Route::Forward).await.client, "q")
}

fn number(delivery: &Delivery) -> u32 {
    delivery.message.event.data_as().expect("a number")
}

async fn unfinished(server: &Server) -> u64 {
    server.client.get_queue("q").await.expect("it is there").status.unfinished_count()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_message_is_processed_once_within_the_concurrency_limit() {
    let server = Server::with_queue(NewQueue::default()).await;
    send(&server, 250).await;
    let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let done = Arc::new(Mutex::new(Vec::new()));
    let (seen, peak) = (Arc::clone(&done), Arc::clone(&most));
    let all_there = Arc::new(tokio::sync::Barrier::new(8));
    let tally = worker(&server)
        .concurrency(8)
        .until_empty()
        .run(CancellationToken::new(), move |delivery| {
            let (running, most, done) = (Arc::clone(&running), Arc::clone(&most), Arc::clone(&done));
            let all_there = Arc::clone(&all_there);
            async move {
                let now = running.fetch_add(1, Ordering::SeqCst) + 1;
                most.fetch_max(now, Ordering::SeqCst);
                // The first eight wait for each other, which works only if they run concurrently.
                if number(&delivery) < 8 {
                    all_there.wait().await;
                }
                running.fetch_sub(1, Ordering::SeqCst);
                done.lock().expect("nobody panics").push(number(&delivery));
                Ok(())
            }
        })
        .await
        .expect("it works");
    assert_eq!(tally, Tally { acked: 250, ..Tally::default() });
    assert_eq!(peak.load(Ordering::SeqCst), 8);
    let mut seen = seen.lock().expect("nobody panics").clone();
    seen.sort_unstable();
    assert_eq!(seen, (0..250).collect::<Vec<_>>());
    assert_eq!(unfinished(&server).await, 0);
    server.stop().await;
}

#[tokio::test]
async fn a_failure_or_panic_is_reported_and_its_message_is_redelivered() {
    let server = Server::with_queue(NewQueue::default()).await;
    send(&server, 3).await;
    let reasons = Arc::new(Mutex::new(Vec::new()));
    let told = Arc::clone(&reasons);
    let tally = worker(&server)
        .concurrency(3)
        .until_empty()
        .observe(move |event| {
            if let WorkerEvent::Nacked { reason, .. } = event {
                told.lock().expect("nobody panics").push(reason.to_owned());
            }
        })
        .run(CancellationToken::new(), async |delivery: Delivery| {
            match (number(&delivery), delivery.message.delivery_count) {
                (0, 1) => Err(Nack::new("not now").after(Duration::ZERO)),
                (1, 1) => panic!("as the test wants it"),
                (2, 1) => Ok("x".parse::<u8>().map(|_| ())?),
                _ => Ok(()),
            }
        })
        .await
        .expect("it works");
    assert_eq!(tally, Tally { acked: 3, nacked: 3, ..Tally::default() });
    let mut reasons = reasons.lock().expect("nobody panics").clone();
    reasons.sort_unstable();
    assert_eq!(
        reasons,
        ["invalid digit found in string", "not now", "the handler panicked: as the test wants it"]
    );
    server.stop().await;
}

#[tokio::test]
async fn a_slow_handler_keeps_its_lease() {
    let server = Server::with_queue(long_leases()).await;
    send(&server, 2).await;
    let (renewals, renewed) = watch::channel(0);
    let tally = unpooled_worker(&server)
        .await
        .concurrency(2)
        .until_empty()
        .observe(move |event| {
            if let WorkerEvent::Renewed { .. } = event {
                renewals.send_modify(|count| *count += 1);
            }
        })
        .run(CancellationToken::new(), move |delivery| {
            let mut renewed = renewed.clone();
            async move {
                // This takes 4/3 of the timeout, so without extensions the leases would be lost.
                for round in 1..=4 {
                    if number(&delivery) == 0 {
                        pass(LEASE / 3).await;
                    }
                    renewed.wait_for(|count| *count >= round).await?;
                }
                assert_eq!(delivery.message.delivery_count, 1);
                assert!(!delivery.lost.is_cancelled());
                Ok(())
            }
        })
        .await
        .expect("it works");
    assert_eq!(tally, Tally { acked: 2, ..Tally::default() });
    server.stop().await;
}

#[tokio::test]
async fn a_handler_is_notified_when_its_lease_is_lost() {
    let server = Server::with_queue(long_leases()).await;
    send(&server, 1).await;
    let client = server.client.clone();
    let tally = unpooled_worker(&server)
        .await
        .until_empty()
        .run(CancellationToken::new(), move |delivery| {
            let client = client.clone();
            async move {
                // The message is acked outside the worker, and the next extension detects that.
                let stale = client.ack("q", std::slice::from_ref(&delivery.message.lease)).await?;
                assert!(stale.is_empty());
                pass(LEASE / 3).await;
                delivery.lost.cancelled().await;
                Ok(())
            }
        })
        .await
        .expect("it works");
    assert_eq!(tally, Tally { lost: 1, ..Tally::default() });
    server.stop().await;
}

#[tokio::test]
async fn a_late_settlement_is_reported_as_lost() {
    let server = Server::with_queue(NewQueue::default()).await;
    send(&server, 1).await;
    let client = server.client.clone();
    let tally = worker(&server)
        .until_empty()
        .run(CancellationToken::new(), move |delivery| {
            let client = client.clone();
            async move {
                client.nack("q", std::slice::from_ref(&delivery.message.lease), None).await?;
                // The worker's ack of the first delivery is stale. A redelivery would fail.
                if delivery.message.delivery_count == 1 { Ok(()) } else { Err(Nack::new("never acked")) }
            }
        })
        .await
        .expect("it works");
    assert_eq!(tally, Tally { lost: 5, ..Tally::default() }, "until the attempts are spent");
    server.stop().await;
}

#[tokio::test]
async fn a_stop_lets_running_handlers_finish_and_ends_leasing() {
    let server = Server::with_queue(NewQueue::default()).await;
    send(&server, 5).await;
    let stop = CancellationToken::new();
    let gate = Arc::new(Semaphore::new(0));
    let begun = Arc::new(Semaphore::new(0));
    let (inside, tell) = (Arc::clone(&gate), Arc::clone(&begun));
    let run = worker(&server).concurrency(2).run(stop.clone(), move |_| {
        let (inside, tell) = (Arc::clone(&inside), Arc::clone(&tell));
        async move {
            tell.add_permits(1);
            inside.acquire().await?.forget();
            Ok(())
        }
    });
    let run = tokio::spawn(run);
    begun.acquire_many(2).await.expect("two are begun").forget();
    stop.cancel();
    gate.add_permits(5);
    let tally = run.await.expect("no panic").expect("it works");
    assert_eq!(tally, Tally { acked: 2, ..Tally::default() });
    assert_eq!(unfinished(&server).await, 3);
    server.stop().await;
}

#[tokio::test]
async fn leased_messages_that_have_not_started_are_returned_at_once() {
    let server = Server::with_queue(NewQueue::default()).await;
    send(&server, 10).await;
    let stop = CancellationToken::new();
    let at_first = stop.clone();
    let tally = worker(&server)
        .concurrency(10)
        // The stop arrives while the message is being delivered.
        .observe(move |event| {
            if let WorkerEvent::Taken { .. } = event {
                at_first.cancel();
            }
        })
        .run(stop, async |_| Ok(()))
        .await
        .expect("it works");
    assert_eq!(tally, Tally { acked: 1, returned: 9, ..Tally::default() });
    let status = server.client.get_queue("q").await.expect("it is there").status;
    assert_eq!((status.ready_count, status.leased_count), (9, 0));
    server.stop().await;
}

#[tokio::test]
async fn an_idle_worker_stops_at_once() {
    let server = Server::with_queue(NewQueue::default()).await;
    let stop = CancellationToken::new();
    let run = tokio::spawn({
        let (worker, stop) = (worker(&server), stop.clone());
        async move { worker.run(stop, async |_| Ok(())).await }
    });
    send(&server, 1).await;
    eventually_async("the queue drains", async || unfinished(&server).await == 0).await;
    stop.cancel();
    assert_eq!(run.await.expect("no panic").expect("it works").acked, 1);
    server.stop().await;
}

#[tokio::test]
async fn a_delayed_message_is_waited_for_before_the_queue_counts_as_empty() {
    let server = Server::with_queue(NewQueue::default()).await;
    let options = SendOptions { delay: Some(Duration::from_millis(1_500)), ..SendOptions::default() };
    server.client.send("q", &[Event::new("/s", "t").json(&0)], &options).await.expect("sent");
    let tally = worker(&server)
        .until_empty()
        .run(CancellationToken::new(), async |_| Ok(()))
        .await
        .expect("it works");
    assert_eq!(tally.acked, 1);
    server.stop().await;
}

#[tokio::test]
async fn a_worker_outlives_a_restart_of_the_server() {
    let disk = Arc::new(new_store());
    let server = Server::start_on("127.0.0.1:0", Arc::clone(&disk)).await;
    server.client.create_queue(&long_leases()).await.expect("it is made");
    send(&server, 1).await;
    let (troubles, troubled) = watch::channel(0);
    let begun = Arc::new(Semaphore::new(0));
    let tell = Arc::clone(&begun);
    let retry = RetryPolicy { tries: 1, base: Duration::from_millis(10), cap: Duration::from_millis(100) };
    let client =
        millpond_client::Client::builder(server.client.url()).retry(retry).build().expect("a client");
    let worker = Worker::new(client, "q").until_empty().observe(move |event| {
        if let WorkerEvent::Trouble { .. } = event {
            troubles.send_modify(|count| *count += 1);
        }
    });
    let mut seen = troubled.clone();
    let run = tokio::spawn(async move {
        worker
            .run(CancellationToken::new(), move |delivery| {
                let (tell, mut troubled) = (Arc::clone(&tell), troubled.clone());
                async move {
                    tell.add_permits(1);
                    // On the first delivery, the handler returns only once the server is down.
                    if delivery.message.delivery_count == 1 {
                        troubled.wait_for(|count| *count >= 1).await?;
                    }
                    Ok(())
                }
            })
            .await
    });
    begun.acquire().await.expect("it is begun").forget();
    let address = server.address.clone();
    server.stop().await;
    pass(LEASE / 3).await;
    seen.wait_for(|count| *count >= 2).await.expect("it notices");
    let server = Server::start_on(&address, disk).await;
    let tally = run.await.expect("no panic").expect("it works");
    assert!(tally.acked + tally.lost >= 1, "{tally:?}");
    assert_eq!(unfinished(&server).await, 0);
    server.stop().await;
}

#[tokio::test]
async fn a_worker_gives_up_after_the_configured_time() {
    let server = Server::with_queue(long_leases()).await;
    let (address, url) = (server.address.clone(), server.client.url().to_owned());
    let client = millpond_client::Client::builder(url).retry(RetryPolicy::never()).build().expect("a client");
    let begun = Arc::new(Semaphore::new(0));
    let (tell, gone) = (Arc::clone(&begun), CancellationToken::new());
    send(&server, 1).await;
    let wait = gone.clone();
    let worker = Worker::new(client, "q").give_up_after(Duration::ZERO);
    let run = tokio::spawn(async move {
        worker
            .run(CancellationToken::new(), move |_| {
                let (tell, wait) = (Arc::clone(&tell), wait.clone());
                async move {
                    tell.add_permits(1);
                    wait.cancelled().await;
                    Err(Nack::new("nobody hears it"))
                }
            })
            .await
    });
    begun.acquire().await.expect("it is begun").forget();
    server.stop().await;
    pass(LEASE).await;
    gone.cancel();
    let error = run.await.expect("no panic").expect_err("it gives up");
    assert!(error.is_retryable(), "{error} at {address}");
}

#[tokio::test]
async fn a_missing_queue_stops_the_worker() {
    let server = Server::start().await;
    let run = || worker(&server).run(CancellationToken::new(), async |_| Ok(()));
    let error = run().await.expect_err("it is not there");
    assert_eq!(error.code(), Some(&ErrorCode::QueueNotFound));

    server.client.create_queue(&NewQueue::named("q")).await.expect("it is made");
    send(&server, 1).await;
    let client = server.client.clone();
    let deletes = worker(&server).run(CancellationToken::new(), move |_| {
        let client = client.clone();
        async move {
            client.delete_queue("q", &DeleteQueue::default()).await?;
            Ok(())
        }
    });
    let error = deletes.await.expect_err("it is gone");
    assert_eq!(error.code(), Some(&ErrorCode::QueueNotFound));
    let leased = server.client.lease("q", &LeaseOptions::default()).await.expect_err("it is gone");
    assert_eq!(leased.code(), Some(&ErrorCode::QueueNotFound));
    server.stop().await;
}
