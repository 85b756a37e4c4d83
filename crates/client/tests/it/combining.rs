//! Concurrent sends and acks share requests, and each call keeps its own result.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures_util::future::join_all;
use millpond_client::{ErrorCode, Event, LeaseOptions, NewQueue, SendOptions};
use serde_json::{Value, json};

use crate::server::{Reacting, Reaction, Server, header};

fn event(number: u32) -> Event {
    Event::new("/s", "t").json(&number)
}

fn all() -> LeaseOptions {
    LeaseOptions {
        max_messages: 100,
        visibility_timeout: Some(Duration::from_secs(3_600)),
        ..LeaseOptions::default()
    }
}

/// Responds to a send with each event's data as its message ID.
fn echo(body: &str) -> Reaction {
    let body: Value = serde_json::from_str(body).unwrap();
    let ids: Vec<_> =
        body["events"].as_array().unwrap().iter().map(|event| event["data"].to_string()).collect();
    Reaction::Ok(json!({ "message_ids": ids }).to_string())
}

#[tokio::test]
async fn concurrent_sends_fill_requests_and_a_retry_repeats_the_key() {
    let mut seen = HashSet::new();
    let server = Reacting::start(move |_, body| {
        if seen.insert(body.to_owned()) {
            Reaction::Refuse(503, "storage_unavailable", "")
        } else {
            echo(body)
        }
    })
    .await;
    let send =
        async |number| server.client.send("q", &[event(number)], &SendOptions::default()).await.unwrap();
    // One task starts them all before any batch can leave.
    let mut sends: Vec<_> = (0..151).map(|number| Box::pin(send(number))).collect();
    for send in &mut sends {
        assert!(futures_util::poll!(send).is_pending());
    }
    for (number, send) in sends.into_iter().enumerate() {
        assert_eq!(send.await, [number.to_string()]);
    }

    let mut sizes_by_key: HashMap<String, Vec<usize>> = HashMap::new();
    for request in server.requests() {
        let key = header(&request, "idempotency-key").unwrap().to_owned();
        sizes_by_key.entry(key).or_default().push(request.matches(r#""source""#).count());
    }
    let mut sizes: Vec<_> = sizes_by_key.into_values().collect();
    sizes.sort();
    assert_eq!(sizes, [[1, 1], [50, 50], [100, 100]]);
}

#[tokio::test]
async fn an_invalid_send_fails_alone_and_the_others_are_stored_once() {
    let server = Server::with_queue(NewQueue::default()).await;
    let send = async |number| {
        let event = if number == 7 { Event::new("", "t") } else { event(number) };
        server.client.send("q", &[event], &SendOptions::default()).await
    };
    let mut results = join_all((0..20).map(send)).await;

    let error = results.remove(7).unwrap_err();
    assert_eq!(error.code(), Some(&ErrorCode::InvalidField));
    assert!(error.to_string().contains("events[0].source"), "{error}");
    let leased = server.client.lease("q", &all()).await.unwrap();
    let stored: HashMap<_, u32> =
        leased.iter().map(|message| (message.message_id.clone(), message.event.data_as().unwrap())).collect();
    let numbers: Vec<_> = results.into_iter().map(|ids| stored[&ids.unwrap()[0]]).collect();
    assert_eq!((numbers, stored.len()), ((0..20).filter(|number| *number != 7).collect(), 19));
    server.stop().await;
}

#[tokio::test]
async fn each_send_keeps_its_options_and_its_idempotency_key() {
    let server = Server::with_queue(NewQueue::default()).await;
    let keyed = SendOptions { idempotency_key: Some("once".to_owned()), ..SendOptions::default() };
    let delayed = SendOptions { delay: Some(Duration::from_secs(3_600)), ..SendOptions::default() };
    let (plain, events) = (SendOptions::default(), [event(1)]);
    let options = [&plain, &delayed, &keyed, &plain, &delayed, &keyed, &plain, &delayed];
    let ids = join_all(options.map(|options| server.client.send("q", &events, options))).await;

    assert_eq!(ids[2].as_ref().unwrap(), ids[5].as_ref().unwrap());
    let status = server.client.get_queue("q").await.unwrap().status;
    assert_eq!((status.ready_count, status.delayed_count), (4, 3));
    server.stop().await;
}

#[tokio::test]
async fn each_ack_gets_its_own_stale_leases() {
    let server = Server::with_queue(NewQueue::default()).await;
    let events: Vec<_> = (0..4).map(event).collect();
    server.client.send("q", &events, &SendOptions::default()).await.unwrap();
    let leases: Vec<_> =
        server.client.lease("q", &all()).await.unwrap().into_iter().map(|held| held.lease).collect();
    server.client.ack("q", &leases[2..3]).await.unwrap();

    let calls = [&leases[..1], &leases[1..3], &leases[3..], &leases[2..3]];
    let stale = join_all(calls.map(async |leases| server.client.ack("q", leases).await.unwrap())).await;
    assert_eq!(stale, [&[], &leases[2..3], &[], &leases[2..3]]);
    assert_eq!(server.client.get_queue("q").await.unwrap().status.unfinished_count(), 0);
    server.stop().await;
}

#[tokio::test]
async fn a_dropped_send_does_not_block_or_join_the_others() {
    let server = Server::with_queue(NewQueue::default()).await;
    let send =
        async |number| server.client.send("q", &[event(number)], &SendOptions::default()).await.unwrap();
    let mut sends: Vec<_> = (0..3).map(|number| Box::pin(send(number))).collect();
    for send in &mut sends {
        assert!(futures_util::poll!(send).is_pending());
    }
    let last = sends.pop().unwrap();
    drop(sends);
    let ids = last.await;
    let leased = server.client.lease("q", &all()).await.unwrap();
    assert_eq!(leased.into_iter().map(|message| message.message_id).collect::<Vec<_>>(), ids);
    server.stop().await;
}

#[tokio::test]
async fn sends_that_exceed_a_quota_together_are_repeated_alone() {
    let server = Reacting::start(|_, body| match body.matches(r#""source""#).count() {
        1 => echo(body),
        _ => Reaction::Refuse(429, "message_limit", ""),
    })
    .await;
    let send =
        async |number| server.client.send("q", &[event(number)], &SendOptions::default()).await.unwrap();
    assert_eq!(join_all((0..4).map(send)).await, [["0"], ["1"], ["2"], ["3"]]);
    assert_eq!(server.requests().len(), 5);
}
