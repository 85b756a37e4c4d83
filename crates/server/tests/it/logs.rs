//! Request logging.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request};
use millpond_api::name::EnvironmentName;
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::{Dialer, Front, Transport, serve_connection};
use millpond_store::{MemoryDisk, Owner, ServerEntry, Servers, Standing};
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};
use tower::ServiceExt as _;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing_subscriber::EnvFilter;

use crate::gate::GatedDisk;
use crate::harness::{HOME, Reply, Server, event, refused};

/// A capture of this thread's log, which lasts until it is dropped.
pub(crate) struct Log {
    written: Arc<Mutex<Vec<u8>>>,
    _here: DefaultGuard,
    /// With only one subscriber, `tracing` disables a log statement that another test's thread reaches first.
    _second: Dispatch,
}

#[derive(Clone)]
struct Sink(Arc<Mutex<Vec<u8>>>);

impl io::Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no panic").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Starts capturing, as with `--log FILTER --log-format json`.
    pub(crate) fn start(filter: &str) -> Self {
        let written = Arc::new(Mutex::new(Vec::new()));
        let sink = Sink(Arc::clone(&written));
        let log = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(filter));
        let log = log.json().flatten_event(true).with_span_list(false).with_writer(move || sink.clone());
        Self {
            written,
            _second: Dispatch::new(NoSubscriber::new()),
            _here: tracing::subscriber::set_default(log.finish()),
        }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.written.lock().expect("no panic").clone()).expect("utf-8")
    }

    /// Returns the lines with this message.
    pub(crate) fn lines(&self, message: &str) -> Vec<Value> {
        let text = self.text();
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("json"));
        lines.filter(|line| line["message"] == message).collect()
    }
}

fn request_id(reply: &Reply) -> &str {
    reply.header("millpond-request-id")
}

#[tokio::test]
async fn a_request_is_logged_with_its_id_but_without_its_content() {
    let server = Server::start().await;
    server.post("/v1/queues?queue_id=secret-queue", json!({})).await.ok();
    let log = Log::start("info");
    let path = "/v1/queues/secret-queue:send";
    let sent = server.post(path, json!({ "events": [event("secret-event")] })).await;
    let refused = server.post(path, json!({ "secret-field": "secret-value" })).await;
    let lines = log.lines("answered");
    assert_eq!(lines.len(), 2);
    for (line, (reply, status)) in lines.iter().zip([(sent, 200), (refused, 400)]) {
        assert_eq!(line["span"]["request_id"], request_id(&reply));
        assert_eq!(line["span"]["method"], "POST");
        assert_eq!(line["span"]["route"], "queues/{queue}:send");
        assert_eq!(line["status"], status);
        assert!(line["duration_ms"].as_f64().is_some_and(|duration| duration > 0.0), "{line}");
    }
    assert!(!log.text().contains("secret"), "{}", log.text());
}

#[tokio::test]
async fn an_unknown_method_is_not_logged_verbatim() {
    let server = Server::start().await;
    let log = Log::start("info");
    let method = Method::from_bytes(b"SECRET").expect("a token");
    server.call(method, "/secret", &[("millpond-request-id", "secret id")], "").await;
    let lines = log.lines("answered");
    assert_eq!((&lines[0]["span"]["method"], &lines[0]["span"]["route"]), (&json!("other"), &json!("other")));
    assert!(!log.text().to_lowercase().contains("secret"), "{}", log.text());
}

#[tokio::test]
async fn ordinary_requests_are_not_logged_by_default() {
    let server = Server::with_queue(json!({})).await;
    let log = Log::start("warn");
    server.send(&["1"]).await;
    server.lease(json!({})).await;
    assert_eq!(log.text(), "");
}

#[tokio::test]
async fn a_client_may_choose_a_well_formed_id() {
    let server = Server::start().await;
    let log = Log::start("info");
    let id = "trace-4bf92f3577b34da6";
    let reply = server.call(Method::GET, "/healthz", &[("millpond-request-id", id)], "").await;
    assert_eq!(request_id(&reply), id);
    assert_eq!(log.lines("answered")[0]["span"]["request_id"], id);
    let reply = server.call(Method::GET, "/nowhere", &[("millpond-request-id", id)], "").await;
    assert_eq!((reply.code().as_str(), reply.json()["instance"].as_str()), ("not_found", Some(id)));
    let reply = server.call(Method::GET, "/healthz", &[("millpond-request-id", "a b")], "").await;
    assert!(request_id(&reply).starts_with("req_"));
}

#[tokio::test(start_paused = true)]
async fn a_slow_request_logs_a_warning_with_its_phases() {
    let disk = GatedDisk::default();
    let engine = Engine::start(EngineSettings::default(), Arc::new(disk.clone()));
    let server = Server::over(engine).await;
    server.post("/v1/queues?queue_id=q", json!({})).await.ok();
    let log = Log::start("warn");
    for (held, slow) in [(Duration::from_millis(999), 0), (Duration::from_millis(1_500), 1)] {
        let gate = disk.hold(HOME);
        let sending = server.begin_send();
        disk.begun(HOME).await;
        tokio::time::advance(held).await;
        drop(gate);
        assert_eq!(sending.await.expect("an answer"), 200);
        assert_eq!(log.lines("slow request").len(), slow, "{held:?}");
    }
    let line = &log.lines("slow request")[0];
    assert_eq!(line["level"], "WARN");
    assert_eq!((&line["method"], &line["route"]), (&json!("POST"), &json!("queues/{queue}:send")));
    assert!(line["request_id"].as_str().is_some_and(|id| id.starts_with("req_")), "{line}");
    for (field, value) in
        [("duration_ms", 1_500.0), ("engine_ms", 1_500.0), ("body_ms", 0.0), ("wait_ms", 0.0)]
    {
        assert_eq!(line[field].as_f64(), Some(value), "{field}: {line}");
    }
    let page = server.get("/metrics").await;
    let page = String::from_utf8(page.body).expect("utf-8");
    assert!(page.contains("\nmillpond_http_slow_requests_total 1\n"), "{page}");
}

/// Returns the code and the number of requests in each line about the start, the course and the end of an outage.
fn outage_lines(log: &Log) -> Value {
    let of = |message| -> Value {
        log.lines(message).iter().map(|line| json!([line["code"], line["requests"]])).collect()
    };
    json!([of("requests are failing"), of("requests are still failing"), of("requests have stopped failing")])
}

async fn set_space_low(server: &Server, disk: &MemoryDisk, is_low: bool) {
    disk.set_space_low(is_low);
    let expected = format!("millpond_environment_space_low{{environment=\"{HOME}\"}} {}", u8::from(is_low));
    eventually_async("space is measured", async || {
        server.engine.nudge();
        String::from_utf8_lossy(&server.get("/metrics").await.body).contains(&expected)
    })
    .await;
}

#[tokio::test]
async fn a_full_disk_is_logged_at_its_start_every_minute_and_at_its_end() {
    let disk = MemoryDisk::default();
    let server = Server::over(Engine::start(EngineSettings::default(), Arc::new(disk.clone()))).await;
    server.post("/v1/queues?queue_id=q", json!({})).await.ok();
    set_space_low(&server, &disk, true).await;
    let log = Log::start("warn");
    // Not during a scrape, whose timeouts would then fire at once.
    tokio::time::pause();
    for _ in 0..3 {
        for _ in 0..10 {
            assert_eq!(server.begin_send().await.expect("a response"), 507);
        }
        tokio::time::advance(Duration::from_secs(30)).await;
        server.get("/v1/queues/q").await.ok();
    }
    let (started, counted) = (json!([["storage_full", null]]), json!([["storage_full", 21]]));
    assert_eq!(outage_lines(&log), json!([started, counted, []]), "reads do not end it");

    tokio::time::resume();
    set_space_low(&server, &disk, false).await;
    server.send(&["1"]).await;
    server.send(&["2"]).await;
    assert_eq!(outage_lines(&log), json!([started, counted, [["storage_full", 30]]]));
    assert!(log.lines("request failed").is_empty(), "{}", log.text());
    let page = String::from_utf8(server.get("/metrics").await.body).expect("utf-8");
    assert!(page.contains("millpond_http_refused_total{code=\"storage_full\"} 30\n"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn overload_is_one_outage_although_some_requests_succeed() {
    let disk = GatedDisk::default();
    let settings = EngineSettings { mailbox_commands: 1, ..EngineSettings::default() };
    let server = Server::over(Engine::start(settings, Arc::new(disk.clone()))).await;
    server.post("/v1/queues?queue_id=q", json!({})).await.ok();
    let log = Log::start("warn,millpond_server::request=debug");
    for _ in 0..3 {
        let gate = disk.hold(HOME);
        let sending = server.begin_send();
        disk.begun(HOME).await;
        let reply = server.post("/v1/queues/q:send", json!({ "events": [event("1")] })).await;
        assert_eq!(reply.refusal(), refused(429, "server_overloaded"));
        tokio::time::advance(Duration::from_secs(2)).await;
        drop(gate);
        assert_eq!(sending.await.expect("a response"), 200);
    }
    tokio::time::advance(Duration::from_secs(3)).await;
    server.send(&["1"]).await;
    assert_eq!(outage_lines(&log), json!([[["server_overloaded", null]], [], [["server_overloaded", 3]]]));
    assert_eq!((log.lines("request failed").len(), log.lines("slow request").len()), (3, 0));
}

/// The view of a server that forwards to an owner, if the flag says that there is one.
#[derive(Default)]
struct Forwarding(AtomicBool);

impl Servers for Forwarding {
    fn own_id(&self) -> &str {
        "forwarder"
    }

    fn standing(&self) -> Standing {
        Standing::CutOff
    }

    fn owner(&self, _: &str) -> Owner {
        let owner = Owner::Other { id: "owner".to_owned(), url: String::new(), is_overdue: false };
        if self.0.load(Ordering::SeqCst) { owner } else { Owner::Pending }
    }

    fn is_alone(&self) -> bool {
        true
    }

    fn generation(&self) -> Option<u64> {
        None
    }

    fn has_changed_lately(&self) -> bool {
        false
    }

    fn is_running(&self, _: &str) -> Option<bool> {
        Some(true)
    }

    fn list(&self) -> Vec<ServerEntry> {
        Vec::new()
    }

    fn synchronous_standbys(&self) -> Option<u32> {
        None
    }
}

#[tokio::test]
async fn a_forwarder_logs_an_outage_once_and_its_end() {
    let owner = Server::start().await;
    let (router, watch) = (owner.router.clone(), owner.shutdown.watch());
    let dialer = Dialer::new(move |_| {
        let (client, stream) = tokio::io::duplex(1 << 16);
        tokio::spawn(serve_connection(stream, router.clone(), watch.clone()));
        std::future::ready(Ok(client))
    });
    let (servers, home) =
        (Arc::new(Forwarding::default()), EnvironmentName::parse("home", HOME).expect("valid"));
    let front = Front::new(servers.clone(), &home, Transport::Socket(dialer), false, owner.shutdown.watch());
    let list = async || {
        let request = Request::get("/v1/queues").header("host", "localhost").body(Body::empty());
        let Ok(response) = front.router().oneshot(request.expect("a valid request")).await;
        response.status()
    };
    let log = Log::start("warn");
    tokio::time::pause();
    for _ in 0..3 {
        assert_eq!(list().await, 503);
    }
    tokio::time::advance(Duration::from_secs(5)).await;
    tokio::time::resume();
    servers.0.store(true, Ordering::SeqCst);
    assert_eq!(list().await, 200);
    assert_eq!(
        outage_lines(&log),
        json!([[["storage_unavailable", null]], [], [["storage_unavailable", 3]]])
    );
    assert!(log.lines("request failed").is_empty(), "{}", log.text());
}
