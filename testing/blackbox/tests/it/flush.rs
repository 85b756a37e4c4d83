//! Writes are flushed before they are acknowledged. Killing a process loses nothing in the page cache, so
//! only a system call trace can show this: a WAL flush must begin and end between each write request and its
//! response.

use std::path::Path;

use millpond_blackbox::binary;
use millpond_blackbox::client::{Client, Lease, deliveries, event};
use millpond_blackbox::server::Launch;
use millpond_blackbox::trace::{self, Step};
use serde_json::{Value, json};

const QUEUE: &str = "work";
/// The header that identifies a request in the trace.
const MARK: &str = "x-mark";
const ROUNDS: usize = 10;
const SENDERS: usize = 4;

#[test]
fn every_response_to_a_write_follows_a_wal_flush() {
    let steps = traced(|launch| launch);
    let marks = marks();
    assert_eq!(unflushed(&steps, &marks), Vec::<&str>::new());
}

#[test]
fn canary_a_server_that_does_not_flush_is_found() {
    let steps = traced(|launch| launch.program(binary::unflushed()));
    let marks = marks();
    assert_eq!(unflushed(&steps, &marks), marks);
}

/// Runs the load under strace.
fn traced(choose: impl FnOnce(Launch) -> Launch) -> Vec<Step> {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let trace = directory.path().join("trace");
    let launch = choose(Launch::on_files(&directory.path().join("data"))).run_by(&trace::wrapper(&trace));
    let server = launch.start();
    server.client().create_queue(QUEUE, json!({})).expect("the queue is made");
    let mut client = server.client();
    for round in 0..ROUNDS {
        exchange(&mut client, "send", &format!("send-{round}."), &json!({"events": [event("1", "one")]}));
        let response = exchange(&mut client, "lease", &format!("lease-{round}."), &json!({}));
        let lease = deliveries(&response).pop().expect("a message").lease;
        exchange(&mut client, "ack", &format!("ack-{round}."), &leases(&lease));
    }
    std::thread::scope(|scope| {
        for sender in 0..SENDERS {
            let mut client = server.client();
            scope.spawn(move || {
                for round in 0..ROUNDS {
                    let mark = format!("concurrent-{sender}-{round}.");
                    exchange(&mut client, "send", &mark, &json!({"events": [event("1", "one")]}));
                }
            });
        }
    });
    server.stop();
    read(&trace)
}

fn read(trace: &Path) -> Vec<Step> {
    trace::parse(&std::fs::read_to_string(trace).expect("the trace can be read"))
}

fn exchange(client: &mut Client, verb: &str, mark: &str, body: &Value) -> Value {
    let target = format!("/v1/queues/{QUEUE}:{verb}");
    client.call("POST", &target, &[(MARK, mark)], Some(body)).expect("a response")
}

fn leases(lease: &Lease) -> Value {
    let generation = lease.generation.to_string();
    json!({"leases": [{"message_id": lease.message_id, "lease_generation": generation}]})
}

/// Returns the marks of all requests. Each ends in a dot, so that none is a prefix of another.
fn marks() -> Vec<String> {
    let rounds =
        (0..ROUNDS).flat_map(|round| ["send", "lease", "ack"].map(|verb| format!("{verb}-{round}.")));
    let concurrent =
        (0..SENDERS).flat_map(|sender| (0..ROUNDS).map(move |round| format!("concurrent-{sender}-{round}.")));
    rounds.chain(concurrent).collect()
}

/// Returns the requests that were acknowledged without a WAL flush.
fn unflushed<'a>(steps: &[Step], marks: &'a [String]) -> Vec<&'a str> {
    let is_unflushed = |mark: &&String| !has_flush(until_response(steps, mark));
    marks.iter().filter(is_unflushed).map(String::as_str).collect()
}

/// Returns the steps between a request's arrival and its response.
fn until_response<'a>(steps: &'a [Step], mark: &str) -> &'a [Step] {
    let arrives = |step: &Step| step.received() && step.arguments.contains(&format!("{MARK}: {mark}"));
    let arrival = steps.iter().position(arrives).unwrap_or_else(|| panic!("{mark} is not in the trace"));
    let socket = steps[arrival].arguments.split(',').next().expect("a socket");
    let after = &steps[arrival + 1..];
    let is_response = |step: &Step| {
        step.sends() && step.arguments.starts_with(socket) && step.arguments.contains("HTTP/1.1 200 OK")
    };
    let response = after.iter().position(is_response).unwrap_or_else(|| panic!("{mark} has no response"));
    &after[..response]
}

/// Returns whether a flush begins and ends within these steps.
fn has_flush(steps: &[Step]) -> bool {
    steps.iter().enumerate().any(|(begin, first)| {
        let ends = |step: &Step| step.thread == first.thread && step.result == Some(0) && step.flushes_log();
        first.flushes_log() && first.enters && steps[begin..].iter().any(ends)
    })
}
