//! Publishing and subscriptions on both stores.

use std::collections::BTreeMap;

use millpond_blackbox::client::{Called, Client};
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::both_stores::on_both_stores;

fn event(id: &str, kind: &str, source: &str) -> Value {
    json!({ "id": id, "type": kind, "source": source, "data": { "a": 1, "b": 2 } })
}

fn publish(client: &mut Client, events: &[Value]) -> Called<Value> {
    client.call("POST", "/v1/topics/default:publish", &[], Some(&json!({ "events": events })))
}

fn subscribe(client: &mut Client, id: &str, spec: Value) {
    let path = format!("/v1/subscriptions?subscription_id={id}");
    client.call("POST", &path, &[], Some(&json!({ "spec": spec }))).expect("it is created");
}

fn status(client: &mut Client, id: &str) -> Value {
    client.call("GET", &format!("/v1/subscriptions/{id}"), &[], None).expect("it exists")["status"].clone()
}

/// Leases everything that is ready, and returns the event IDs.
fn drain(client: &mut Client, queue: &str) -> Vec<String> {
    let mut ids = Vec::new();
    loop {
        let leased = client.lease(queue, 100, 0).expect("a lease");
        if leased.is_empty() {
            return ids;
        }
        ids.extend(leased.iter().map(|delivery| delivery.event["id"].as_str().expect("an ID").to_owned()));
        let leases: Vec<_> = leased.into_iter().map(|delivery| delivery.lease).collect();
        client.ack(queue, &leases).expect("an ack");
    }
}

#[test]
fn s21_a_subscription_routes_matching_events_into_its_queue() {
    on_both_stores(|launch| {
        let server = launch.start();
        let mut client = server.client();
        for queue in ["all", "some"] {
            client.create_queue(queue, json!({})).expect("it is created");
        }
        publish(&mut client, &[event("before", "order.paid", "/a")]).expect("it is published");
        subscribe(&mut client, "all", json!({ "queue": "all" }));
        subscribe(
            &mut client,
            "some",
            json!({ "queue": "some", "types": ["order.*", "order.paid", "user"], "sources": ["/a", "/b"] }),
        );
        server.kill();

        let server = launch.start();
        let mut client = server.client();
        let events = [
            event("1", "order.paid", "/a"),
            event("2", "user", "/b"),
            event("3", "user.made", "/a"),
            event("4", "order.paid", "/a/b"),
            event("5", "order", "/a"),
        ];
        publish(&mut client, &events).expect("they are published");
        assert_eq!(drain(&mut client, "all"), ["1", "2", "3", "4", "5"]);
        assert_eq!(drain(&mut client, "some"), ["1", "2"]);

        for (paused, id) in [(true, "dropped"), (false, "resumed")] {
            let body = json!({ "spec": { "paused": paused } });
            client.call("PATCH", "/v1/subscriptions/all", &[], Some(&body)).expect("it is updated");
            publish(&mut client, &[event(id, "t", "/a")]).expect("it is published");
        }
        assert_eq!(drain(&mut client, "all"), ["resumed"]);

        client.call("DELETE", "/v1/queues/some", &[], None).expect("it is deleted");
        let ready = &status(&mut client, "some")["conditions"][0];
        assert!(ready["type"] == "Ready" && ready["status"] == "False" && ready["reason"] != "", "{ready}");
        publish(&mut client, &[event("6", "order.paid", "/a")]).expect("the other subscription goes on");
        assert_eq!(drain(&mut client, "all"), ["6"]);
    });
}

#[test]
fn s22_a_publish_is_deduplicated_on_source_and_id() {
    on_both_stores(|launch| {
        let server = launch.start();
        let mut client = server.client();
        client.create_queue("q", json!({})).expect("it is created");
        subscribe(&mut client, "s", json!({ "queue": "q" }));
        let first =
            publish(&mut client, &[event("1", "t", "/a"), event("1", "t", "/a")]).expect("it is published");
        assert_eq!(first["events"][0], first["events"][1]);
        server.kill();

        let server = launch.start();
        let mut client = server.client();
        let again =
            publish(&mut client, &[event("1", "t", "/a"), event("1", "t", "/b")]).expect("it is published");
        assert_eq!(again["events"][0], first["events"][0]);
        assert_ne!(again["events"][1]["uid"], first["events"][0]["uid"]);
        let mut changed = event("1", "t", "/a");
        changed["data"]["a"] = json!(2);
        let conflict =
            publish(&mut client, &[event("2", "t", "/a"), changed]).expect_err("the payload differs");
        assert_eq!(conflict.code(), "event_conflict");
        assert_eq!(drain(&mut client, "q"), ["1", "1"]);
    });
}

#[test]
fn killing_the_server_during_a_fan_out_to_1000_subscriptions_loses_and_duplicates_nothing() {
    const QUEUES: usize = 10;
    const EVENTS: usize = 30;
    on_both_stores(|launch| {
        let mut server = launch.start();
        let mut client = server.client();
        (0..QUEUES)
            .for_each(|queue| client.create_queue(&format!("q{queue}"), json!({})).expect("it is created"));
        for id in 0..1_000 {
            subscribe(&mut client, &format!("s{id}"), json!({ "queue": format!("q{}", id % QUEUES) }));
        }
        let events: Vec<_> = (0..EVENTS).map(|id| event(&id.to_string(), "t", "/a")).collect();
        let mut interrupted = 0;
        // Each publish repeats the earlier events, as a producer would that missed its response.
        for count in [10, 20, EVENTS] {
            publish(&mut client, &events[..count]).expect("they are published");
            server.kill();
            server = launch.start();
            client = server.client();
            interrupted += usize::from(status(&mut client, "s999")["pending_count"] != "0");
        }
        // Not asserted, because it depends on timing. The simulator asserts that it interrupts fan-outs.
        println!("{interrupted} of 3 restarts found an unfinished fan-out");
        eventually("the fan-outs finish", || {
            (990..1_000).all(|id| status(&mut client, &format!("s{id}"))["pending_count"] == "0")
        });
        let expected: BTreeMap<_, _> = (0..EVENTS).map(|id| (id.to_string(), 1_000 / QUEUES)).collect();
        for queue in 0..QUEUES {
            let mut counts = BTreeMap::new();
            drain(&mut client, &format!("q{queue}"))
                .into_iter()
                .for_each(|id| *counts.entry(id).or_insert(0) += 1);
            assert_eq!(counts, expected, "q{queue}");
        }
    });
}
