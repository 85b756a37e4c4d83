//! Finishes the batches of `fixtures/record/batches.sh`.

use millpond_test_postgres::Cluster;
use millpond_test_wait::eventually;
use serde_json::{Value, json};

use super::jobs::Queue;
use super::keys::status_as;
use crate::contents::assert_contains;
use crate::server::Server;

pub(super) fn assert_continue(server: &Server) {
    an_open_batch_waits_for_its_seal(server);
    a_failed_member_blocks_the_final_job(server);
    a_member_adds_nothing_twice(server);
    Queue(server, "batch-cancelled").assert_fetches(&[]);
}

fn path(server: &Server, name: &str) -> String {
    format!("jobBatches/{}", server.expected[format!("batch-{name}")].as_str().unwrap())
}

fn post(server: &Server, name: &str, verb: &str, body: &Value) -> Value {
    server.post(&format!("{}:{verb}", path(server, name)), body)
}

#[track_caller]
fn assert_finishes(server: &Server, name: &str, members: u64) {
    Queue(server, "finals").assert_completes(&[name]);
    let finished = json!({"state": "finished", "counts": {"total": members, "completed": members}});
    assert_contains(&server.get(&path(server, name)), &finished);
}

fn an_open_batch_waits_for_its_seal(server: &Server) {
    post(server, "open", "add", &json!({"jobs": [{"queue": "batch-open", "data": {"name": "new"}}]}));
    Queue(server, "batch-open").assert_completes(&["second", "third", "new"]);
    Queue(server, "finals").assert_fetches(&[]);
    post(server, "open", "add", &json!({"seal": true}));
    assert_finishes(server, "open", 4);
}

fn a_failed_member_blocks_the_final_job(server: &Server) {
    let members = Queue(server, "batch-blocked");
    members.assert_completes(&["third"]);
    Queue(server, "finals").assert_fetches(&[]);
    post(server, "blocked", "retry", &json!({}));
    members.assert_completes(&["second"]);
    assert_finishes(server, "blocked", 3);
}

/// The added job's ID is derived from the member, so the derivation is a stored format.
fn a_member_adds_nothing_twice(server: &Server) {
    let members = Queue(server, "batch-growing");
    let job = members.post("fetch", &json!({}))["jobs"][0].take();
    let member = json!({"queue": members.1, "id": job["id"], "lease_generation": job["lease_generation"]});
    let jobs = ["added", "new"].map(|name| json!({"queue": members.1, "data": {"name": name}}));
    post(server, "growing", "add", &json!({"member": member, "jobs": jobs}));
    members.act("complete", "second");
    members.assert_completes(&["third", "added", "new"]);
    assert_finishes(server, "growing", 5);
}

/// Finishes and deletes the batch of `intake.sql`, and checks that the role which created it can send, but not read.
pub(crate) fn assert_a_sender_fills_batches(server: &Server, cluster: &Cluster) {
    let queue = Queue(server, "intake-batch");
    queue.await_job("first", &json!({"cost": 7}));
    queue.assert_completes(&["first", "added"]);
    queue.assert_completes(&["final"]);
    let batch = format!("jobBatches/{}", queue.job("first")["batch_id"].as_str().unwrap());
    queue.act("delete", "final");
    eventually("the batch is deleted", || status_as(server, "admin_key", "GET", &batch) == 404);

    let send = r#"set role sender; select millpond.send_job('intake-batch', '{"name": "new"}')"#;
    cluster.sql("postgres", send).unwrap();
    queue.await_job("new", &json!({"state": "created"}));
    let refusal = cluster.sql("postgres", "set role sender; select from millpond.jobs").unwrap_err();
    assert!(format!("{refusal:?}").contains("permission denied"), "{refusal:?}");
}
