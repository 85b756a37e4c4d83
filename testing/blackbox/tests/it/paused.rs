//! `serve --paused` delivers nothing through any protocol, keeps what is overdue, and leaves no pause behind.

use std::net::TcpListener;

use millpond_blackbox::client::event;
use millpond_blackbox::http::{Request, Response};
use millpond_blackbox::server::{Launch, Server};
use millpond_test_postgres::Cluster;
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::both_stores::on_both_stores;

fn post(server: &Server, path: &str, body: Value) -> Value {
    server.client().call("POST", &format!("/v1/{path}"), &[], Some(&body)).expect(path)
}

fn get(server: &Server, path: &str) -> Value {
    server.client().call("GET", &format!("/v1/{path}"), &[], None).expect(path)
}

fn raw(server: &Server, method: &str, target: &str, body: &str) -> Response {
    let headers = [("Content-Type", "application/json"), ("Accept", "application/x-ndjson")];
    server
        .client()
        .exchange(&Request { method, target, headers: &headers, body: body.as_bytes() })
        .expect(target)
}

/// Returns a listener that never responds, and its URL.
fn endpoint() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    listener.set_nonblocking(true).expect("it is a socket");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    (listener, url)
}

fn send_job(server: &Server, queue: &str, job: Value) {
    post(server, &format!("jobQueues/{queue}:send"), json!({ "jobs": [job] }));
}

fn states(server: &Server, queue: &str) -> Vec<Value> {
    let found = post(server, &format!("jobQueues/{queue}:find"), json!({}));
    found["jobs"].as_array().expect("a list").iter().map(|job| job["state"].clone()).collect()
}

/// Leaves work for every kind of consumer, and an active job in `unwanted`.
fn fill(server: &Server) {
    for queue in ["jobs", "brief", "scheduled", "unwanted"] {
        post(server, &format!("jobQueues?queue_id={queue}"), json!({}));
    }
    for queue in ["jobs", "unwanted", "unwanted"] {
        send_job(server, queue, json!({}));
    }
    post(server, "jobQueues/unwanted:fetch", json!({}));
    server.client().create_queue("plain", json!({})).expect("it is created");
    server.client().send("plain", &[event("1", "a")], None).expect("it is sent");
    assert_eq!(raw(server, "POST", "/api/v3/topic/orders", "1").status, 201);
    let consumer = json!({ "queue": "app", "max_batch_timeout": "0s" });
    post(server, "app:deploy", json!({ "name": "shop", "bundle": "code", "consumers": [consumer] }));
    post(server, "app/queues/app:send", json!({ "messages": [{ "json": 1 }] }));
}

/// Returns whether each kind of consumer gets work.
fn deliveries(server: &Server) -> [bool; 4] {
    [
        post(server, "jobQueues/jobs:fetch", json!({}))["jobs"][0].is_object(),
        !server.client().lease("plain", 1, 0).expect("it responds").is_empty(),
        raw(server, "POST", "/api/v3/topic/orders/consumer/polled", "").status != 204,
        post(server, "app/queues/app:lease", json!({ "version": 1 }))["batch"].is_object(),
    ]
}

#[test]
fn a_paused_server_only_does_what_an_operator_asks_until_it_restarts() {
    on_both_stores(|launch| {
        let server = launch.start();
        fill(&server);
        server.stop();

        let server = launch.clone().argument("--paused").start();
        let ((pushes, target), (alerts, webhook)) = (endpoint(), endpoint());
        post(&server, "triggers", json!({ "topic": "orders", "group": "pushed", "target": target }));
        let settings = json!({ "webhook_url": webhook, "rules": [{ "queue": "scheduled", "backlog": 1 }] });
        server.client().call("PATCH", "/v1/alertSettings", &[], Some(&settings)).expect("alerts are on");
        send_job(&server, "scheduled", json!({}));
        post(&server, "jobQueues/scheduled:schedule", json!({ "expression": "* * * * * *" }));
        send_job(&server, "brief", json!({ "retention": "1s" }));
        assert_eq!(post(&server, "jobQueues/jobs:fetch", json!({ "wait": "1.1s" }))["jobs"], json!([]));

        assert_eq!(deliveries(&server), [false; 4]);
        assert_eq!([states(&server, "brief"), states(&server, "scheduled")], [["created"]; 2]);
        assert_eq!(get(&server, "queues/jobs:why")["why"]["reason"], "server_paused");
        assert_eq!(get(&server, "servers")["paused"], true);
        assert!(
            String::from_utf8_lossy(&raw(&server, "GET", "/ui/jobs", "").body)
                .contains("This server is paused")
        );

        server.client().send("unwanted", &[event("2", "becomes a job")], None).expect("it is sent");
        eventually("the message becomes a job", || {
            states(&server, "unwanted") == ["active", "created", "created"]
        });
        assert_eq!(post(&server, "jobs:cancel", json!({ "queue": "unwanted" }))["affected_count"], 3);
        post(&server, "jobQueues/unwanted:purge", json!({ "states": ["cancelled"] }));
        assert!(server.stop().log.contains("the server is paused"));
        assert!(pushes.accept().is_err() && alerts.accept().is_err());

        // No request opens the environment, so the server must know that it has work.
        let server = launch.start();
        eventually("the message is pushed", || pushes.accept().is_ok());
        eventually("the alert is sent", || alerts.accept().is_ok());
        eventually("the schedule fires", || states(&server, "scheduled").len() > 1);
        assert_eq!(deliveries(&server), [true; 4]);
        assert!(states(&server, "brief").is_empty() && states(&server, "unwanted").is_empty());
        server.kill();
    });
}

#[test]
fn a_paused_server_holds_what_is_meant_for_another_region() {
    let directories = [(); 2].map(|()| tempfile::tempdir().expect("a directory is created"));
    let other = Launch::of(directories[0].path()).argument("--region=fra1").start();
    let launch = Launch::of(directories[1].path())
        .argument("--region=iad1")
        .argument(&format!("--peer-region=fra1=http://{}", other.address()))
        .argument("--defer-for=fra1");
    let has_arrived = || raw(&other, "POST", "/api/v3/topic/orders/consumer/c", "").status == 200;

    let server = launch.clone().argument("--paused").start();
    eventually("the region is up", || get(&server, "regions")["regions"][1]["state"] == "up");
    assert_eq!(raw(&server, "POST", "/r/fra1/api/v3/topic/orders", "1").status, 202);
    let refusal = server.client().call("GET", "/r/fra1/v1/queues", &[], None).expect_err("it is refused");
    assert_eq!(refusal.code(), "region_unavailable");
    server.stop();
    let server = launch.clone().argument("--paused").start();
    eventually("the region is up", || get(&server, "regions")["regions"][1]["state"] == "up");
    assert_eq!(get(&server, "regions")["regions"][1]["deferred_count"], 1);
    server.stop();
    assert!(!has_arrived());

    let _server = launch.start();
    eventually("the send is relocated", has_arrived);
}

#[test]
fn a_paused_server_shares_its_schema_with_no_other() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let launch = Launch::on_database(&cluster.url("postgres"), "millpond");
    let paused = launch.clone().argument("--paused");
    let first = paused.start();
    post(&first, "jobQueues?queue_id=jobs", json!({}));
    let second = launch.start();
    assert_eq!(raw(&second, "GET", "/readyz", "").status, 503);
    assert_eq!(get(&first, "queues/jobs:why")["why"]["reason"], "server_paused");
    first.stop();
    assert_eq!(get(&second, "queues/jobs:why")["why"]["reason"], "empty");
    let refusal = String::from_utf8_lossy(&paused.run().stderr).into_owned();
    assert!(refusal.contains("serves this schema"), "{refusal}");
}
