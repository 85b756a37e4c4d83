//! Serves a fixture. The clock starts at the moment when the fixture was written and moves only when a test advances
//! it, so nothing depends on today's date.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use millpond_api::name::EnvironmentName;
use millpond_runtime::clock::{Clock, Reading};
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::config::DEFAULT_ENVIRONMENT;
use millpond_server::{AccessControl, AllowedHosts, App, Shutdown, app};
use millpond_store::StoreFactory;
use millpond_test_wait::eventually;
use serde_json::Value;
use tokio::runtime::Runtime;
use tower::ServiceExt as _;

use crate::Release;

struct ManualClock {
    start_millis: i64,
    elapsed_millis: AtomicU64,
}

impl Clock for ManualClock {
    fn read(&self) -> Reading {
        let elapsed = self.elapsed_millis.load(Ordering::SeqCst);
        Reading {
            monotonic: Duration::from_millis(elapsed),
            wall_millis: self.start_millis + elapsed.cast_signed(),
        }
    }
}

/// Returns a service without a pusher, an alerter or peers, which would connect to the addresses in the fixture.
pub(crate) async fn without_deliveries(engine: &Engine, shutdown: &Shutdown) -> App {
    let access = AccessControl::load(engine, None, None).await.unwrap();
    let hosts = AllowedHosts::new(([127, 0, 0, 1], 8400).into(), Vec::new());
    let home = EnvironmentName::parse("home", DEFAULT_ENVIRONMENT).unwrap();
    App::new(engine.clone(), hosts, home, shutdown.watch()).with_access(access)
}

pub(crate) struct Server {
    pub(crate) release: Release,
    /// The recorded calls, and values such as leases and secrets.
    pub(crate) expected: Value,
    clock: Arc<ManualClock>,
    runtime: Runtime,
    pub(crate) engine: Engine,
    router: Router,
    _shutdown: Shutdown,
}

impl Server {
    /// Starts without an admin key, so only the keys in the fixture can authenticate.
    pub(crate) fn start(factory: impl StoreFactory + 'static, release: Release, expectations: &str) -> Self {
        let expected = release.json(expectations);
        let start_millis = expected["written_at_ms"].as_i64().unwrap();
        let clock = Arc::new(ManualClock { start_millis, elapsed_millis: AtomicU64::new(0) });
        let engine = Engine::start_with_clock(EngineSettings::default(), Arc::new(factory), clock.clone());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let shutdown = Shutdown::default();
        let router = app(runtime.block_on(without_deliveries(&engine, &shutdown)));
        Self { release, expected, clock, runtime, engine, router, _shutdown: shutdown }
    }

    /// Sets the clock to a number of seconds after the fixture was written.
    pub(crate) fn advance_to(&self, seconds: u64) {
        let before = self.clock.elapsed_millis.swap(seconds * 1_000, Ordering::SeqCst);
        assert!(before <= seconds * 1_000, "the clock only moves forward");
        self.engine.nudge();
    }

    pub(crate) fn lease(&self, resource: &str, options: &Value) -> Value {
        let path = format!("{resource}:lease");
        eventually(&format!("{resource} has a message"), || {
            self.post(&path, options)["messages"].get(0).cloned()
        })
    }

    pub(crate) fn get(&self, path: &str) -> Value {
        self.call("GET", &format!("/v1/{path}"), &[], "").parse().unwrap()
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Value {
        self.call("POST", &format!("/v1/{path}"), &[], &body.to_string()).parse().unwrap()
    }

    /// Returns the body of a response that must be a success.
    pub(crate) fn call(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> String {
        let (status, body) = self.call_as("admin_key", method, path, headers, body);
        assert_eq!(status, 200, "{method} {path}: {body}");
        body
    }

    /// Returns the status and body of a response. Sends the key with this name, if the fixture has one.
    pub(crate) fn call_as(
        &self,
        key: &str,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, String) {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in
            [("host", "127.0.0.1:8400"), ("content-type", "application/json")].iter().chain(headers)
        {
            request = request.header(*name, *value);
        }
        if let Some(secret) = self.expected[key].as_str() {
            request = request.header("authorization", format!("Bearer {secret}"));
        }
        let request = request.body(Body::from(body.to_owned())).unwrap();
        let (head, body) = self.runtime.block_on(self.router.clone().oneshot(request)).unwrap().into_parts();
        let body = self.runtime.block_on(to_bytes(body, usize::MAX)).unwrap();
        (head.status.as_u16(), String::from_utf8(body.into()).unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.runtime.block_on(self.engine.shut_down());
    }
}
