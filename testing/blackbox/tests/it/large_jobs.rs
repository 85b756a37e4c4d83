//! A server with little memory serves many clients that all read large jobs at once.

use std::sync::Barrier;

use millpond_blackbox::client::Client;
use millpond_blackbox::http::Request;
use millpond_blackbox::server::Server;
use serde_json::{Value, json};

use crate::both_stores::on_both_stores;

const JOBS: usize = 1_600;
const JOBS_PER_SEND: usize = 16;
pub(crate) const PAYLOAD_BYTES: usize = 200_000;
const WORKERS: usize = 64;
const SLOTS: usize = 50;
const SEARCHES: usize = 32;
/// Runs the server with an `RLIMIT_DATA` of 512 MiB.
pub(crate) const CAPPED: [&str; 4] = ["sh", "-c", r#"ulimit -d 524288 && exec "$@""#, "sh"];

#[test]
fn searches_and_workers_read_large_jobs_from_a_server_capped_at_512_mib() {
    on_both_stores(|launch| {
        let server = launch.run_by(&CAPPED).start();
        let mut client = server.client();
        post(&mut client, "jobQueues?queue_id=q", "{}");
        let job = format!(r#"{{"data": "{}"}}"#, "x".repeat(PAYLOAD_BYTES));
        let batch = format!(r#"{{"jobs": [{}]}}"#, [job.as_str(); JOBS_PER_SEND].join(","));
        for _ in 0..JOBS / JOBS_PER_SEND {
            post(&mut client, "jobQueues/q:send", &batch);
        }

        let search =
            |client: &mut Client| whole_jobs(&post(client, "jobs:find", r#"{"page_size": 50}"#)).len();
        assert_eq!(at_once(&server, SEARCHES, search), SEARCHES * 50);
        assert_eq!(at_once(&server, WORKERS, work), JOBS);
        println!("peak memory: {} MiB", server.peak_memory() >> 20);
        server.stop();
    });
}

/// Runs clients that all begin together, and returns the sum of their results.
pub(crate) fn at_once(server: &Server, clients: usize, run: impl Fn(&mut Client) -> usize + Sync) -> usize {
    let (barrier, address) = (Barrier::new(clients), server.address());
    let one = || {
        barrier.wait();
        run(&mut Client::new(address))
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..clients).map(|_| scope.spawn(one)).collect();
        threads.into_iter().map(|thread| thread.join().expect("the client succeeds")).sum()
    })
}

/// Completes each batch along with the next fetch until none is left. Returns the number of completed jobs.
fn work(client: &mut Client) -> usize {
    let (mut body, mut completed) = (json!({"max_jobs": SLOTS}), 0);
    loop {
        let fetched = post(client, "jobQueues/q:fetch", &body.to_string());
        completed += fetched["completed_ids"].as_array().map_or(0, Vec::len);
        let jobs = whole_jobs(&fetched);
        if jobs.is_empty() {
            return completed;
        }
        let held = |job: &Value| json!({"id": job["id"], "lease_generation": job["lease_generation"]});
        body["complete"] = jobs.iter().map(held).collect();
    }
}

/// Returns the jobs of a response, each of which must have come with its payload.
fn whole_jobs(response: &Value) -> &[Value] {
    let jobs = response["jobs"].as_array().expect("a list");
    assert!(jobs.iter().all(|job| job["data"] == "whole"));
    jobs
}

/// Returns the response with `whole` in place of each payload, which a debug build would take long to parse.
pub(crate) fn post(client: &mut Client, path: &str, body: &str) -> Value {
    let (target, headers) = (format!("/v1/{path}"), [("content-type", "application/json")]);
    let request = Request { method: "POST", target: &target, headers: &headers, body: body.as_bytes() };
    let response = client.exchange(&request).expect("the server responds");
    let text = String::from_utf8(response.body).expect("it is UTF-8");
    assert_eq!(response.status, 200, "{text}");
    let parts = text.split('"').map(|part| if part.len() == PAYLOAD_BYTES { "whole" } else { part });
    serde_json::from_str(&parts.collect::<Vec<_>>().join("\"")).expect("it is JSON")
}
