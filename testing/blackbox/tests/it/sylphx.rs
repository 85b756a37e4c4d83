//! Tests the numbered rules in `docs/compatibility/sylphx.md` with plain HTTP requests to the real binary.
//! Rules that span hours or days are in the server's tests, under the same numbers, with a controlled clock.
//!
//! Tests wait for a message to become visible and never sleep.

mod dead_letters;
mod errors;
mod leasing;
mod resources;
mod sending;
mod settling;
mod worker;

use millpond_blackbox::client::Client;
use millpond_blackbox::http::{Connection, Request, Response};
use millpond_blackbox::server::{Launch, Server};
use serde_json::{Value, json};

const JSON: (&str, &str) = ("content-type", "application/json");

/// The path of the queue under test.
const Q: &str = "/v1/queues/q";

/// A server with the queue `q`.
struct Fixture {
    directory: tempfile::TempDir,
    server: Server,
    client: Client,
}

impl Fixture {
    fn new(spec: Value) -> Self {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let server = Launch::of(directory.path()).start();
        let client = server.client();
        let mut bed = Self { directory, server, client };
        bed.create("q", spec);
        bed
    }

    fn create(&mut self, queue: &str, spec: Value) -> Value {
        self.post(&format!("/v1/queues?queue_id={queue}"), json!({ "spec": spec }))
    }

    /// Returns the response body of a request that must succeed.
    #[track_caller]
    fn call(&mut self, method: &str, path: &str, body: Option<&Value>) -> Value {
        match self.client.call(method, path, &[], body) {
            Ok(answer) => answer,
            Err(error) => panic!("{method} {path}: {error:?}"),
        }
    }

    #[track_caller]
    fn get(&mut self, path: &str) -> Value {
        self.call("GET", path, None)
    }

    #[track_caller]
    fn delete(&mut self, path: &str) -> Value {
        self.call("DELETE", path, None)
    }

    #[track_caller]
    fn post(&mut self, path: &str, body: Value) -> Value {
        self.call("POST", path, Some(&body))
    }

    /// Returns the problem details of a request that must fail with this status and code.
    #[track_caller]
    fn refused(&mut self, method: &str, path: &str, body: Option<&Value>, status: u16, code: &str) -> Value {
        let body = body.map(Value::to_string).unwrap_or_default();
        let response = self.raw(method, path, &[JSON], body.as_bytes());
        problem(&response, status, code)
    }

    /// Sends a POST that must fail.
    #[track_caller]
    fn post_refused(&mut self, path: &str, body: Value, status: u16, code: &str) -> Value {
        self.refused("POST", path, Some(&body), status, code)
    }

    /// Sends a raw request and returns the whole response.
    fn raw(&mut self, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
        let request = Request { method, target, headers, body };
        self.client.exchange(&request).expect("an answer")
    }

    /// Sends events with these IDs to `q`, and returns the message IDs.
    #[track_caller]
    fn send(&mut self, ids: &[&str]) -> Vec<String> {
        let events: Vec<Value> = ids.iter().map(|id| event(id)).collect();
        strings(&self.post(&format!("{Q}:send"), json!({ "events": events }))["message_ids"])
    }

    /// Leases messages from a queue.
    #[track_caller]
    fn lease(&mut self, queue: &str, options: Value) -> Vec<Value> {
        let answer = self.post(&format!("/v1/queues/{queue}:lease"), options);
        answer["messages"].as_array().expect("messages").clone()
    }

    /// Leases one message from `q`, waiting up to 10 s.
    #[track_caller]
    fn take(&mut self, lease_seconds: u64) -> Value {
        let options = json!({ "visibility_timeout": format!("{lease_seconds}s"), "wait": "10s" });
        self.lease("q", options).pop().expect("a message")
    }

    /// Settles messages, and returns the stale leases.
    #[track_caller]
    fn settle(&mut self, queue: &str, verb: &str, messages: &[Value]) -> Value {
        let leases: Vec<&Value> = messages.iter().map(|message| &message["lease"]).collect();
        self.post(&format!("/v1/queues/{queue}:{verb}"), json!({ "leases": leases }))["stale_leases"].clone()
    }

    /// Sends one event to `q`, nacks it until it is a dead letter, and returns its message ID.
    #[track_caller]
    fn bury(&mut self, id: &str) -> String {
        let sent = self.send(&[id]).remove(0);
        loop {
            let held = self.lease("q", json!({}));
            if held.is_empty() {
                return sent;
            }
            assert_eq!(held[0]["message_id"], sent.as_str());
            assert_eq!(self.settle("q", "nack", &held), json!([]));
        }
    }

    /// Returns the ready, leased, delayed and dead-letter counts from a queue's `status`.
    #[track_caller]
    fn counts(&mut self, queue: &str) -> [u64; 4] {
        let status = self.get(&format!("/v1/queues/{queue}"))["status"].take();
        ["ready_count", "leased_count", "delayed_count", "dead_letter_count"]
            .map(|name| number(&status[name]))
    }

    /// Lists a queue's dead letters.
    #[track_caller]
    fn dead_letters(&mut self, queue: &str) -> Vec<Value> {
        let answer = self.get(&format!("/v1/queues/{queue}/dead-letters?page_size=100"));
        answer["messages"].as_array().expect("messages").clone()
    }

    /// Opens a connection with a waiting long poll.
    fn poll(&self, options: &Value) -> Connection {
        let mut poll = Connection::open(self.server.address()).expect("it connects");
        let (target, body) = (format!("{Q}:lease"), options.to_string());
        let request = Request { method: "POST", target: &target, headers: &[JSON], body: body.as_bytes() };
        poll.send(&request).expect("it is sent");
        self.server.wait_until_read(&poll);
        poll
    }
}

/// Checks an error response and returns its problem details.
#[track_caller]
fn problem(response: &Response, status: u16, code: &str) -> Value {
    let text = String::from_utf8_lossy(&response.body);
    assert_eq!(response.status, status, "{text}");
    assert_eq!(response.header("content-type"), Some("application/problem+json"), "{text}");
    let problem: Value = serde_json::from_str(&text).expect("a problem");
    assert_eq!(problem["code"], code, "{text}");
    problem
}

/// Parses a response that must be a success.
#[track_caller]
fn answered(response: &Response) -> Value {
    let text = String::from_utf8_lossy(&response.body);
    assert_eq!(response.status, 200, "{text}");
    serde_json::from_str(&text).expect("JSON")
}

fn event(id: &str) -> Value {
    json!({ "id": id, "source": "/tests", "type": "example.made", "data": { "n": 1 } })
}

#[track_caller]
fn strings(list: &Value) -> Vec<String> {
    list.as_array().expect("a list").iter().map(|item| item.as_str().expect("a string").to_owned()).collect()
}

#[track_caller]
fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).expect("a number as text")
}

/// Returns the event IDs of messages.
fn event_ids(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["event"]["id"].as_str().expect("an id")).collect()
}
