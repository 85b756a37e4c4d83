//! A server with little memory copies, returns and deletes more steps and payloads than it can hold.

use millpond_blackbox::client::Client;
use millpond_blackbox::server::Launch;
use millpond_test_postgres::Cluster;
use millpond_test_wait::short_or_full;
use postgres::NoTls;
use serde_json::{Value, json};

use crate::both_stores::on_both_stores;
use crate::large_jobs::{CAPPED, PAYLOAD_BYTES, at_once, post};

/// The number of results in 15 MB.
const STEPS: usize = 75;

/// Starts jobs in the queue `q`, whose dead-letter queue is `dead`, and stores their steps. Returns their fences.
fn start_jobs(client: &mut Client, count: usize) -> Vec<Value> {
    post(client, "jobQueues?queue_id=dead", "{}");
    post(client, "jobQueues?queue_id=q", r#"{"retry_limit": 0, "dead_letter": "dead"}"#);
    post(client, "jobQueues/q:send", &json!({"jobs": vec![json!({}); count]}).to_string());
    let (fences, result) = (fetch(client), "x".repeat(PAYLOAD_BYTES));
    for fence in &fences {
        let step = |number| step(fence, number).replacen('{', &format!(r#"{{"result": "{result}","#), 1);
        post(client, "jobQueues/q:step", &steps((0..STEPS).map(step)));
    }
    fences
}

fn fetch(client: &mut Client) -> Vec<Value> {
    let fetched = post(client, "jobQueues/q:fetch", r#"{"max_jobs": 1000}"#);
    let fence = |job: &Value| json!({"id": job["id"], "lease_generation": job["lease_generation"]});
    list(&fetched["jobs"]).iter().map(fence).collect()
}

fn step(fence: &Value, number: usize) -> String {
    let mut step = fence.clone();
    step["name"] = json!(format!("step {number}"));
    step.to_string()
}

fn steps(steps: impl Iterator<Item = String>) -> String {
    format!(r#"{{"steps": [{}]}}"#, steps.collect::<Vec<_>>().join(","))
}

#[track_caller]
fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// Redrives the dead letters, and checks that this many jobs run again with their steps.
fn assert_redriven(client: &mut Client, count: usize) {
    post(client, "jobQueues/dead:redrive", "{}");
    let heirs = fetch(client);
    assert_eq!(heirs.len(), count);
    for number in [0, STEPS - 1] {
        let found = post(client, "jobQueues/q:step", &steps(heirs.iter().map(|heir| step(heir, number))));
        assert!(list(&found["results"]).iter().all(|own| own["step"]["result"] == "whole"), "{found}");
    }
}

#[test]
fn jobs_with_15_mb_of_steps_fail_together_and_are_redriven_and_purged_within_512_mib() {
    let count = short_or_full(4, 64);
    on_both_stores(|launch| {
        let server = launch.run_by(&CAPPED).start();
        let mut client = server.client();
        let fences = start_jobs(&mut client, count);
        let failed = post(&mut client, "jobQueues/q:fail", &json!({"jobs": fences}).to_string());
        assert_eq!(failed["ids"], fences.iter().map(|fence| fence["id"].clone()).collect::<Value>());
        assert_redriven(&mut client, count);
        let purged = post(&mut client, "jobQueues/q:purge", r#"{"states": ["active", "failed"]}"#);
        assert_eq!(purged["deleted_count"], 2 * count);
        println!("peak memory: {} MiB", server.peak_memory() >> 20);
        server.stop();
    });
}

#[test]
fn one_sql_transaction_fails_more_jobs_than_one_commit_can_copy() {
    let (cluster, count) = (Cluster::start().expect("PostgreSQL is installed"), short_or_full(3, 32));
    let server = Launch::on_database(&cluster.url("postgres"), "millpond").run_by(&CAPPED).start();
    let mut client = server.client();
    let fences = start_jobs(&mut client, count);
    post(&mut client, "jobQueues/q:fetch", r#"{"settled_by_sql": true}"#);
    let mut sql = postgres::Client::connect(&cluster.url("postgres"), NoTls).expect("it connects");
    let fail = "select millpond.fail_job('q', (f ->> 'id')::uuid, options => f - 'id') \
        from jsonb_array_elements($1::text::jsonb) f";
    let failed = sql.query(fail, &[&json!(fences).to_string()]).expect("the jobs are failed");
    assert!(failed.iter().all(|row| row.get(0)));
    millpond_test_wait::eventually("the intake is empty", || {
        sql.query("select from millpond.intake", &[]).expect("it is read").is_empty()
    });
    assert_redriven(&mut client, count);
    server.stop();
}

#[test]
fn concurrent_publishes_of_the_largest_size_fit_in_512_mib() {
    on_both_stores(|launch| {
        let server = launch.run_by(&CAPPED).start();
        let mut client = server.client();
        for number in 0..64 {
            post(&mut client, &format!("jobQueues?queue_id=q{number}"), "{}");
            post(&mut client, &format!("jobQueues/q{number}:subscribe"), r#"{"event": "e"}"#);
        }
        let body = format!(r#"{{"event": "e", "job": {{"data": "{}"}}}}"#, "x".repeat(1_000_000));
        let publish = |client: &mut Client| list(&post(client, "jobs:publish", &body)["results"]).len();
        let clients = short_or_full(2, 10);
        assert_eq!(at_once(&server, clients, publish), 64 * clients);
        server.stop();
    });
}

#[test]
fn combined_calls_that_ask_for_gigabytes_get_what_fits_within_512_mib() {
    let directory = tempfile::tempdir().expect("a directory is created");
    let server = Launch::of(directory.path()).run_by(&CAPPED).start();
    let mut client = server.client();
    let fences = start_jobs(&mut client, 1);
    let combine = |client: &mut Client, verb: &str, body: &str| {
        let call = format!(r#"{{"queue": "q", "verb": "{verb}", "body": {body}}}"#);
        post(client, "jobs:combine", &format!(r#"{{"calls": [{}]}}"#, vec![call; 100].join(",")))["results"]
            .take()
    };
    let repeats = |count| steps((0..count).map(|_| step(&fences[0], 0)));

    let results = combine(&mut client, "step", &repeats(STEPS));
    let (served, refused): (Vec<_>, Vec<_>) = list(&results).iter().partition(|own| own["status"] == 200);
    assert_eq!(served[0]["body"]["results"][STEPS - 1]["step"]["result"], "whole");
    assert!(refused.iter().all(|own| own["body"]["code"] == "server_overloaded"), "{refused:?}");
    let too_many = combine(&mut client, "step", &repeats(100))[0].take();
    assert_eq!(too_many["status"], 400);
    assert!(too_many.to_string().contains("83 of these"), "{too_many}");

    for _ in 0..short_or_full(11, 100) {
        post(&mut client, "jobQueues/q:send", &json!({"jobs": vec![json!({}); 1_000]}).to_string());
    }
    let results = combine(&mut client, "fetch", r#"{"max_jobs": 1000, "include_metadata": true}"#);
    assert!(list(&results).iter().all(|own| list(&own["body"]["jobs"]).len() == 100));
    server.stop();
}
