//! The worker against a mock server that returns errors, hangs or loses leases, which a real one rarely does.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond_client::{CancellationToken, Nack, Tally, Worker, WorkerEvent};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::proxy::pass;
use crate::server::{Reacting, Reaction};

const STALE_NONE: &str = r#"{"stale_leases": []}"#;
/// The time between the extensions of an hour's lease.
const INTERVAL: Duration = Duration::from_secs(1_200);

fn queue(visibility_timeout: &str) -> Reaction {
    Reaction::Ok(format!(
        r#"{{"name": "orgs/a/projects/b/envs/c/queues/q", "uid": "1",
            "meta": {{"generation": "1", "etag": "1", "create_time": "2026-10-07T12:30:00Z",
                "update_time": "2026-10-07T12:30:00Z"}},
            "spec": {{"visibility_timeout": "{visibility_timeout}"}},
            "status": {{"observed_generation": "1", "ready_count": "0", "delayed_count": "0", "leased_count": "0", "dead_letter_count": "0",
                "finished_count": "0", "paused": false}}}}"#
    ))
}

/// Returns a response with `count` messages: `msg_1` and so on.
fn messages(count: u64) -> Reaction {
    let message = |number| {
        format!(
            r#"{{"message_id": "msg_{number}", "queue": "q", "priority": 0, "delivery_count": 1,
                "failure_count": 0, "lost_lease_count": 0, "send_time": "2026-10-07T12:30:00Z",
                "lease": {{"message_id": "msg_{number}", "lease_generation": "1"}},
                "lease_expire_time": "2026-10-07T12:31:00Z",
                "event": {{"specversion": "1.0", "id": "{number}", "source": "/s", "type": "t"}}}}"#
        )
    };
    let messages: Vec<String> = (1..=count).map(message).collect();
    Reaction::Ok(format!(r#"{{"messages": [{}]}}"#, messages.join(",")))
}

/// Starts a server whose queue has this visibility timeout and delivers `count` messages once. `react`
/// handles all other requests, and receives their verb and body.
async fn server(
    timeout: &'static str,
    count: u64,
    mut react: impl FnMut(&str, &str) -> Reaction + Send + 'static,
) -> Reacting {
    let mut is_leased = false;
    Reacting::start(move |line, body| match line.rsplit_once(':') {
        None => queue(timeout),
        // Like a server that is too old to ack and lease in one request.
        Some((_, "lease")) if body.contains(r#""acks""#) => Reaction::Refuse(400, "unknown_field", ""),
        Some((_, "lease")) if std::mem::replace(&mut is_leased, true) => Reaction::Hang,
        Some((_, "lease")) => messages(count),
        Some((_, verb)) => react(verb, body),
    })
    .await
}

/// Returns an observer that counts lease extensions, and a receiver of the count.
fn watch_renewals() -> (impl Fn(WorkerEvent<'_>) + Send + Sync + 'static, watch::Receiver<usize>) {
    let (renewals, renewed) = watch::channel(0);
    let observer = move |event: WorkerEvent<'_>| {
        if let WorkerEvent::Renewed { leases } = event {
            renewals.send_modify(|count| *count += leases.len());
        }
    };
    (observer, renewed)
}

#[tokio::test]
async fn leases_and_extensions_send_the_workers_visibility_timeout() {
    let server = server("3600s", 1, |_, _| Reaction::Ok(STALE_NONE.to_owned())).await;
    let (observer, renewed) = watch_renewals();
    let stop = CancellationToken::new();
    let at_end = stop.clone();
    let worker = Worker::new(server.client.clone(), "q").observe(observer);
    let tally = worker.run(stop, move |_| {
        let (mut renewed, stop) = (renewed.clone(), at_end.clone());
        async move {
            pass(INTERVAL).await;
            renewed.wait_for(|count| *count >= 1).await?;
            stop.cancel();
            Ok(())
        }
    });
    assert_eq!(tally.await.expect("it works"), Tally { acked: 1, ..Tally::default() });
    for verb in [":lease ", ":extend "] {
        let requests = server.requests();
        let request = requests.iter().find(|request| request.contains(verb)).expect("it was made");
        assert!(request.contains(r#""visibility_timeout":"3600s""#), "{request}");
    }
}

#[tokio::test]
async fn a_lease_at_its_maximum_duration_does_not_block_other_extensions() {
    let react = |verb: &str, body: &str| {
        if verb == "extend" && body.contains(r#""msg_1""#) {
            return Reaction::Refuse(400, "invalid_field", "");
        }
        Reaction::Ok(STALE_NONE.to_owned())
    };
    let server = server("3600s", 3, react).await;
    let (observer, renewed) = watch_renewals();
    let stop = CancellationToken::new();
    let at_end = stop.clone();
    let refused = CancellationToken::new();
    let at_refusal = refused.clone();
    let worker = Worker::new(server.client.clone(), "q").concurrency(3).observe(move |event| match event {
        WorkerEvent::Trouble { .. } => at_refusal.cancel(),
        _ => observer(event),
    });
    let tally = worker.run(stop, move |delivery| {
        let (mut renewed, stop, refused) = (renewed.clone(), at_end.clone(), refused.clone());
        async move {
            if delivery.message.message_id == "msg_1" {
                for round in 1..=3 {
                    pass(INTERVAL).await;
                    refused.cancelled().await;
                    renewed.wait_for(|count| *count >= 2 * round).await?;
                }
                delivery.lost.cancelled().await;
                stop.cancel();
                return Ok(());
            }
            // Each is extended once in the first two thirds of the timeout, and again after msg_1's lease has
            // expired.
            renewed.wait_for(|count| *count >= 6).await?;
            Ok(())
        }
    });
    assert_eq!(tally.await.expect("it works"), Tally { acked: 2, lost: 1, ..Tally::default() });
    let requests = server.requests();
    let others = ["msg_2", "msg_3"];
    let alone = requests.iter().filter(|request| request.contains(":extend ") && request.contains("msg_1"));
    let alone = alone.filter(|request| !others.iter().any(|other| request.contains(other))).count();
    assert_eq!(alone, 1, "it is not asked for again");
}

#[tokio::test]
async fn an_extension_that_hangs_leaves_time_for_another() {
    let hung = CancellationToken::new();
    let at_hang = hung.clone();
    let react = move |verb: &str, _: &str| match verb {
        "extend" if !at_hang.is_cancelled() => {
            at_hang.cancel();
            Reaction::Hang
        }
        _ => Reaction::Ok(STALE_NONE.to_owned()),
    };
    // Nearly the longest lease that would expire during a request with the default timeout.
    let server = server("42s", 1, react).await;
    let (observer, renewed) = watch_renewals();
    let stop = CancellationToken::new();
    let at_end = stop.clone();
    let worker = Worker::new(server.client.clone(), "q").observe(observer);
    let tally = worker.run(stop, move |delivery| {
        let (mut renewed, stop, hung) = (renewed.clone(), at_end.clone(), hung.clone());
        async move {
            let third = Duration::from_secs(14);
            pass(third).await;
            hung.cancelled().await;
            pass(third).await;
            tokio::select! {
                _ = renewed.wait_for(|count| *count >= 1) => {}
                () = delivery.lost.cancelled() => {}
            }
            stop.cancel();
            Ok(())
        }
    });
    assert_eq!(tally.await.expect("it works"), Tally { acked: 1, ..Tally::default() });
}

#[tokio::test]
async fn a_message_reported_lost_counts_once_even_if_its_ack_succeeds() {
    let react = |verb: &str, _: &str| match verb {
        "extend" => Reaction::Refuse(503, "storage_unavailable", ""),
        _ => Reaction::Ok(STALE_NONE.to_owned()),
    };
    for result in [Ok(()), Err(Nack::new("it was ended"))] {
        let server = server("1s", 1, react).await;
        let stop = CancellationToken::new();
        let at_end = stop.clone();
        let told = Arc::new(Mutex::new(Vec::new()));
        let tell = Arc::clone(&told);
        let worker = Worker::new(server.client.clone(), "q").observe(move |event| match event {
            WorkerEvent::Acked { .. } | WorkerEvent::Lost { .. } | WorkerEvent::Nacked { .. } => {
                tell.lock().expect("nobody panics").push(format!("{event:?}"));
            }
            _ => {}
        });
        let tally = worker.run(stop, move |delivery| {
            let (stop, result) = (at_end.clone(), result.clone());
            async move {
                delivery.lost.cancelled().await;
                stop.cancel();
                result
            }
        });
        assert_eq!(tally.await.expect("it works"), Tally { lost: 1, ..Tally::default() });
        assert_eq!(*told.lock().expect("nobody panics"), [r#"Lost { message_id: "msg_1" }"#]);
    }
}

#[tokio::test]
async fn the_worker_honours_retry_after() {
    // Client retries are off, because they would honour `Retry-After` in the worker's place.
    let mut refused = 0;
    let server = Reacting::start(move |line, _| match line.rsplit_once(':') {
        None => queue("30s"),
        Some((_, "lease")) if refused == 0 => {
            refused += 1;
            Reaction::Refuse(503, "server_overloaded", "retry-after: 1\r\n")
        }
        Some((_, "lease")) if refused == 1 => {
            refused += 1;
            messages(1)
        }
        Some((_, "ack")) if refused == 2 => {
            refused += 1;
            Reaction::Refuse(503, "server_overloaded", "retry-after: 1\r\n")
        }
        Some((_, "ack")) => Reaction::Ok(STALE_NONE.to_owned()),
        _ => Reaction::Hang,
    })
    .await;
    let retry = millpond_client::RetryPolicy {
        tries: 1,
        base: Duration::from_millis(1),
        cap: Duration::from_millis(1),
    };
    let client =
        millpond_client::Client::builder(server.client.url()).retry(retry).build().expect("a client");
    let (stop, times) = (CancellationToken::new(), Arc::new(Mutex::new(Vec::new())));
    let (at_end, seen) = (stop.clone(), Arc::clone(&times));
    let worker = Worker::new(client, "q").observe(move |_| {
        seen.lock().expect("nobody panics").push(Instant::now());
    });
    let tally = worker.run(stop, move |_| {
        at_end.cancel();
        async { Ok(()) }
    });
    assert_eq!(tally.await.expect("it works"), Tally { acked: 1, ..Tally::default() });
    // The events are `Trouble`, `Taken`, `Trouble` and `Acked`.
    let times = times.lock().expect("nobody panics").clone();
    assert_eq!(times.len(), 4);
    for pair in times.chunks(2) {
        assert!(pair[1] - pair[0] >= Duration::from_secs(1), "{times:?}");
    }
}

#[tokio::test]
async fn a_stop_interrupts_the_initial_read_of_the_queue() {
    let asked = Arc::new(Notify::new());
    let tell = Arc::clone(&asked);
    let server = Reacting::start(move |_, _| {
        tell.notify_one();
        Reaction::Hang
    })
    .await;
    let stop = CancellationToken::new();
    let run = Worker::new(server.client.clone(), "q").run(stop.clone(), async |_| Ok(()));
    let run = tokio::spawn(run);
    asked.notified().await;
    stop.cancel();
    assert_eq!(run.await.expect("no panic").expect("it ends well"), Tally::default());
}

#[tokio::test]
async fn an_abandoned_run_ends_at_once_and_drops_its_handlers() {
    let asked = Arc::new(Notify::new());
    let tell = Arc::clone(&asked);
    // One message's settlement hangs, and the other's handler runs forever.
    let server = server("43200s", 2, move |_, _| {
        tell.notify_one();
        Reaction::Hang
    })
    .await;
    let (abandon, held) = (CancellationToken::new(), Arc::new(()));
    let inside = Arc::clone(&held);
    let worker = Worker::new(server.client.clone(), "q").concurrency(2).abandon_on(abandon.clone());
    let run = tokio::spawn(worker.run(CancellationToken::new(), move |delivery| {
        let held = Arc::clone(&inside);
        async move {
            if delivery.message.message_id == "msg_2" {
                std::future::pending::<()>().await;
            }
            drop(held);
            Ok(())
        }
    }));
    asked.notified().await;
    abandon.cancel();
    assert_eq!(run.await.expect("no panic").expect("it ends"), Tally::default());
    assert_eq!(Arc::strong_count(&held), 1, "nothing runs any more");
}

#[tokio::test]
async fn a_nack_is_resent_without_its_error_if_the_server_rejects_that() {
    let react = |_: &str, body: &str| match body.contains(r#""error""#) {
        true => Reaction::Refuse(400, "unknown_field", ""),
        false => Reaction::Ok(STALE_NONE.to_owned()),
    };
    let server = server("60s", 1, react).await;
    let stop = CancellationToken::new();
    let at_end = stop.clone();
    let tally = Worker::new(server.client.clone(), "q").run(stop, move |_| {
        at_end.cancel();
        async { Err(Nack::new("no route").after(Duration::from_secs(5))) }
    });
    assert_eq!(tally.await.expect("it works"), Tally { nacked: 1, ..Tally::default() });
    let last = server.requests().pop().expect("a request");
    assert!(last.contains(":nack ") && last.contains(r#""delay":"5s""#), "{last}");
}

#[tokio::test]
async fn an_ack_leases_the_next_message_and_is_repeated_alone_if_that_fails() {
    let stop = CancellationToken::new();
    let (at_end, mut refills) = (stop.clone(), 0);
    let server = Reacting::start(move |line, body| match line.rsplit_once(':') {
        None => queue("3600s"),
        Some((_, "lease")) if body.contains(r#""acks""#) => {
            refills += 1;
            match messages(1) {
                Reaction::Ok(body) if refills < 3 => {
                    Reaction::Ok(body.replacen('{', r#"{"stale_leases": [], "#, 1))
                }
                _ => Reaction::Refuse(503, "storage_unavailable", ""),
            }
        }
        Some((_, "lease")) if refills == 0 => messages(1),
        Some((_, "lease")) => Reaction::Hang,
        Some(_) => {
            at_end.cancel();
            Reaction::Ok(STALE_NONE.to_owned())
        }
    })
    .await;
    let tally = Worker::new(server.client.clone(), "q").run(stop, async |_| Ok(())).await.unwrap();
    assert_eq!(tally, Tally { acked: 3, ..Tally::default() });
    let count = |text: &str| server.requests().iter().filter(|request| request.contains(text)).count();
    assert_eq!((count(r#""acks""#), count(":ack ")), (3, 1));
}
