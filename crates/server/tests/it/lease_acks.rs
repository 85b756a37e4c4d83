//! `:lease` with `acks`.

use serde_json::{Value, json};

use crate::harness::{Server, event};

const PATH: &str = "/v1/queues/q:lease";

/// Returns a server with three messages in a queue that allows one lease at a time, and that lease.
async fn with_lease() -> (Server, Value) {
    let server = Server::with_queue(json!({ "concurrency_max": 1 })).await;
    server.send(&["a", "b", "c"]).await;
    let lease = server.lease(json!({})).await[0]["lease"].clone();
    (server, lease)
}

#[tokio::test]
async fn the_ack_makes_room_for_the_lease_and_a_repeat_reports_it_as_stale() {
    let (server, lease) = with_lease().await;
    let first = server.post(PATH, json!({ "acks": [lease] })).await.ok();
    assert_eq!((&first["stale_leases"], &first["messages"][0]["event"]["id"]), (&json!([]), &json!("b")));

    let second = server.post(PATH, json!({ "acks": [lease] })).await.ok();
    assert_eq!(second, json!({ "messages": [], "stale_leases": [lease] }));
    let counters = server.view().await.counters;
    assert_eq!((counters.total_acked, counters.leased, counters.ready), (1, 1, 1));
}

async fn commits(server: &Server) -> u64 {
    let page = String::from_utf8(server.get("/metrics").await.body).expect("utf-8");
    let count = page.lines().find_map(|line| line.strip_prefix("millpond_commits_total "));
    count.expect("a commit count").parse().expect("an integer")
}

/// A round can start between the two commands, so this waits for a request where none does.
#[tokio::test]
async fn the_ack_and_the_lease_share_a_commit() {
    let (server, mut lease) = with_lease().await;
    for number in 0..200 {
        server.send(&[&number.to_string()]).await;
        let before = commits(&server).await;
        let response = server.post(PATH, json!({ "acks": [lease] })).await.ok();
        assert_eq!(response["stale_leases"], json!([]));
        lease = response["messages"][0]["lease"].clone();
        assert!(lease.is_object(), "{response}");
        if commits(&server).await == before + 1 {
            return;
        }
    }
    panic!("no request made exactly one commit");
}

#[tokio::test]
async fn an_invalid_request_acks_nothing() {
    let (server, lease) = with_lease().await;
    for (body, field) in [
        (json!({ "acks": [lease], "wait": "1s" }), "acks"),
        (json!({ "acks": [lease], "max_messages": 101 }), "max_messages"),
        (json!({ "acks": vec![&lease; 101] }), "acks"),
        (json!({ "acks": [lease, {}] }), "acks[1].message_id"),
    ] {
        let response = server.post(PATH, body).await;
        assert_eq!((response.status.as_u16(), &response.json()["field"]), (400, &json!(field)));
    }
    assert_eq!(server.post("/v1/queues/missing:lease", json!({ "acks": [lease] })).await.status, 404);
    assert_eq!(server.view().await.counters.total_acked, 0);
}

#[tokio::test]
async fn a_worker_loop_can_start_with_no_acks_on_a_new_group() {
    let server = Server::start().await;
    server.post_nothing("/v1/topics?topic_id=t").await.ok();
    server.post("/v1/topics/t:send", json!({ "events": [event("a"), event("b")] })).await.ok();
    let mut acks = json!([]);
    for expected in [json!("a"), json!("b"), Value::Null] {
        let body = json!({ "group": "g", "start": "earliest", "max_in_flight": 1, "acks": acks });
        let response = server.post("/v1/topics/t:lease", body).await.ok();
        assert_eq!(
            (&response["stale_leases"], &response["messages"][0]["event"]["id"]),
            (&json!([]), &expected)
        );
        acks = json!([response["messages"][0]["lease"]]);
    }
}
