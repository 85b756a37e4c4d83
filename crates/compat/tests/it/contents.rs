//! Serves a fixture and checks its contents against what the release returned. The clock stands still at the moment when the
//! fixture was written, so nothing in it ever expires.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use millpond_api::name::EnvironmentName;
use millpond_engine::clock::{Clock, Reading};
use millpond_engine::{Engine, EngineSettings};
use millpond_server::config::DEFAULT_ENVIRONMENT;
use millpond_server::{AllowedHosts, App, Shutdown, app};
use millpond_store::StoreFactory;
use millpond_test_wait::eventually;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tower::ServiceExt as _;

/// Fields that hold prose for people, or state that was never stored.
const NOT_COMPARED: [&str; 3] = ["message", "why", "pushes"];

/// Whether leases survive this way of opening the data.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Leases {
    Kept,
    Void,
}

struct Stopped(i64);

impl Clock for Stopped {
    fn read(&self) -> Reading {
        Reading { monotonic: Duration::ZERO, wall_millis: self.0 }
    }
}

pub(crate) struct Server {
    runtime: Runtime,
    engine: Engine,
    router: Router,
    expected: Value,
    _shutdown: Shutdown,
}

impl Server {
    pub(crate) fn start(factory: impl StoreFactory + 'static, expectations: &str) -> Self {
        let expected: Value = crate::fixture(expectations).parse().unwrap();
        let clock = Arc::new(Stopped(expected["written_at_ms"].as_i64().unwrap()));
        let engine = Engine::start_with_clock(EngineSettings::default(), Arc::new(factory), clock);
        let hosts = AllowedHosts::new(([127, 0, 0, 1], 8400).into(), Vec::new());
        let home = EnvironmentName::parse("home", DEFAULT_ENVIRONMENT).unwrap();
        let shutdown = Shutdown::default();
        let router = app(App::new(engine.clone(), hosts, home, shutdown.watch()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { runtime, engine, router, expected, _shutdown: shutdown }
    }

    pub(crate) fn assert_whole(&self, leases: Leases) {
        for call in self.expected["calls"].as_array().unwrap() {
            let [method, path, body, key] =
                ["method", "path", "body", "key"].map(|name| call[name].as_str().unwrap());
            let key = (!key.is_empty()).then_some(("idempotency-key", key));
            assert_contains(
                &self.call(method, path, key.as_slice(), body).parse().unwrap(),
                &call["response"],
                path,
            );
        }

        let large =
            format!("/v1/queues/files/messages/{}/data", self.expected["large_message"].as_str().unwrap());
        let sent: String = (0..700).map(|n| format!("{n:1000}")).collect();
        assert!(self.call("GET", &large, &[], "") == sent, "the chunked payload differs");

        assert_eq!(self.lease("queues/mail", &json!({}))["event"]["id"], "ready");
        for (group, next) in [("billing", "second"), ("billing", "third"), ("new", "first")] {
            assert_eq!(self.lease("topics/orders", &json!({"group": group}))["event"]["id"], next);
        }

        let ack = self.post("queues/held:ack", &json!({"leases": [self.expected["lease"]]}));
        assert_eq!(ack["stale_leases"] == json!([]), leases == Leases::Kept, "{ack}");
        if leases == Leases::Void {
            assert_eq!(self.lease("queues/held", &json!({}))["event"]["id"], "leased");
        }
    }

    pub(crate) fn lease(&self, resource: &str, options: &Value) -> Value {
        let path = format!("{resource}:lease");
        eventually(&format!("{resource} has a message"), || {
            self.post(&path, options)["messages"].get(0).cloned()
        })
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        self.call("POST", &format!("/v1/{path}"), &[], &body.to_string()).parse().unwrap()
    }

    /// Returns the body of a response that must be a success.
    pub(crate) fn call(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> String {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in
            [("host", "127.0.0.1:8400"), ("content-type", "application/json")].iter().chain(headers)
        {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body.to_owned())).unwrap();
        let (head, body) = self.runtime.block_on(self.router.clone().oneshot(request)).unwrap().into_parts();
        let body =
            String::from_utf8(self.runtime.block_on(to_bytes(body, usize::MAX)).unwrap().into()).unwrap();
        assert_eq!(head.status, 200, "{method} {path}: {body}");
        body
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.runtime.block_on(self.engine.shut_down());
    }
}

/// Asserts equality, except that objects may have gained fields.
fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            for (name, value) in expected.iter().filter(|(name, _)| !NOT_COMPARED.contains(&name.as_str())) {
                let found = actual.get(name).unwrap_or_else(|| panic!("{path} lacks {name}"));
                assert_contains(found, value, &format!("{path}.{name}"));
            }
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            actual
                .iter()
                .zip(expected)
                .for_each(|(actual, expected)| assert_contains(actual, expected, path));
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}
