//! A commit that stalls on the thread of its request, when the runtime has no other worker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_runtime::{Engine, EngineSettings};
use millpond_test_stores::{Kind, new_store};
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::Jobs;
use crate::gate::GatedDisk;
use crate::hang_ups::listen;
use crate::harness::{HOME, ManualClock, Server, read_answer};

const OTHER: &str = "orgs/o/projects/p/envs/other";

pub(super) async fn start() -> (Jobs, GatedDisk, SocketAddr) {
    let (disk, clock) = (GatedDisk::default(), Arc::<ManualClock>::default());
    let engine = Engine::start_with_clock(EngineSettings::default(), Arc::new(disk.clone()), clock.clone());
    let jobs = Jobs { server: Server::over(engine).await, clock, store: new_store() };
    jobs.create("q", json!({})).await;
    jobs.pass(0).await;
    let address = listen(&jobs.server).await;
    (jobs, disk, address)
}

/// Starts a request such as `GET /healthz` on a new connection.
pub(crate) async fn begin(address: SocketAddr, request: &str, body: &str) -> TcpStream {
    let mut client = TcpStream::connect(address).await.expect("a connection");
    let headers =
        format!("host: localhost\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    client
        .write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())
        .await
        .expect("written");
    client
}

pub(crate) async fn begin_send(address: SocketAddr, environment: &str, data: u64) -> TcpStream {
    let body = json!({ "jobs": [{ "data": data }] }).to_string();
    begin(address, &format!("POST /v1/{environment}/jobQueues/q:send"), &body).await
}

pub(crate) async fn assert_succeeds(mut client: TcpStream) {
    let (head, _) = read_answer(&mut client).await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn health_checks_and_other_environments_respond() {
    let (jobs, disk, address) = start().await;
    jobs.server.engine.create_environment(OTHER).await.expect("it is created");
    jobs.server.post(&format!("/v1/{OTHER}/jobQueues?queue_id=q"), json!({})).await.ok();
    let held = disk.hold(HOME);
    let stalled = begin_send(address, HOME, 0).await;
    disk.begun(HOME).await;
    assert_succeeds(begin(address, "GET /healthz", "").await).await;
    assert_succeeds(begin_send(address, OTHER, 0).await).await;
    assert!(stalled.try_read(&mut [0]).is_err(), "a send is not acknowledged before its commit");
    drop(held);
    assert_succeeds(stalled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn separate_clients_share_the_next_commits_in_their_order() {
    const CLIENTS: u64 = 40;
    let (jobs, disk, address) = start().await;
    let engine = &jobs.server.engine;
    let (held, before, mut clients) = (disk.hold(HOME), engine.stats().commits, Vec::new());
    for number in 0..CLIENTS {
        clients.push(begin_send(address, HOME, number).await);
        eventually_async("the send arrives", async || engine.metrics().commands_waiting > number).await;
    }
    drop(held);
    for client in clients {
        assert_succeeds(client).await;
    }
    let commits = engine.stats().commits - before;
    // Two fill the pipeline and one takes the rest. Sends whose intake read began before it was full get their own.
    let most = if matches!(Kind::of_tests(), Kind::Postgres(_)) { 4 } else { 3 };
    assert!(commits <= most, "there were {commits} commits");
    assert_eq!(jobs.fetch().await, Value::from_iter(0..CLIENTS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_worker_that_disconnects_during_its_commit_keeps_no_job() {
    let (jobs, disk, address) = start().await;
    let id = jobs.send(json!({ "data": 1 })).await;
    let held = disk.hold(HOME);
    let worker = begin(address, "POST /v1/jobQueues/q:fetch", "{}").await;
    disk.begun(HOME).await;
    let begun = Instant::now();
    drop(worker);
    // Once a later request has been served, the runtime has seen the disconnect.
    assert_succeeds(begin(address, "GET /healthz", "").await).await;
    eventually_async("the commit counts as slow", async || begun.elapsed() > Duration::from_millis(10)).await;
    drop(held);
    eventually_async("the lease is revoked", async || jobs.get(&id).await["state"] == "created").await;
    assert_eq!(jobs.fetch().await, json!([1]));
}
