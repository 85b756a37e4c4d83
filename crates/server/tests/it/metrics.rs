//! `/metrics`, read with a third-party parser.

mod details;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Method;
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::{CONNECTIONS, serve_connection};
use millpond_test_stores::{Kind, new_store};
use millpond_test_wait::eventually_async;
use openmetrics_parser::{PrometheusType, PrometheusValue, prometheus::parse_prometheus};
use serde_json::json;
use tokio::io::{AsyncWriteExt as _, duplex};

use crate::gate::GatedDisk;
use crate::harness::{HOME, ManualClock, Server, event, lease_request, leases, read_head, refused};

/// A scrape: its text, and its values keyed by metric name and sorted labels.
struct Page {
    text: String,
    types: BTreeMap<String, &'static str>,
    values: BTreeMap<String, f64>,
}

impl Page {
    async fn of(server: &Server) -> Self {
        let reply = server.get("/metrics").await;
        assert_eq!(reply.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
        assert_eq!(reply.status, 200);
        Self::parse(String::from_utf8(reply.body).expect("utf-8"))
    }

    fn parse(text: String) -> Self {
        let parsed = parse_prometheus(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let (mut types, mut values) = (BTreeMap::new(), BTreeMap::new());
        for family in parsed.families.values() {
            let kind = match family.family_type {
                PrometheusType::Counter => "counter",
                PrometheusType::Gauge => "gauge",
                PrometheusType::Histogram => "histogram",
                PrometheusType::Summary | PrometheusType::Unknown => panic!("{family:?}"),
            };
            types.insert(family.family_name.clone(), kind);
            for sample in family.iter_samples() {
                let labels = sample.get_labelset().expect("labels");
                let mut labels: Vec<_> =
                    labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
                labels.sort();
                let mut put = |suffix: &str, value: f64| {
                    let name = format!("{}{suffix}", family.family_name);
                    let key = if labels.is_empty() { name } else { format!("{name} {}", labels.join(" ")) };
                    assert!(values.insert(key.clone(), value).is_none(), "{key} is there twice");
                };
                match &sample.value {
                    PrometheusValue::Counter(counter) => put("", counter.value.as_f64()),
                    PrometheusValue::Gauge(gauge) => put("", gauge.as_f64()),
                    PrometheusValue::Histogram(histogram) => {
                        let buckets: Vec<_> =
                            histogram.buckets.iter().map(|bucket| bucket.count.as_f64()).collect();
                        assert!(buckets.is_sorted(), "{}: {buckets:?}", family.family_name);
                        let count = histogram.count.expect("a count") as f64;
                        assert_eq!(buckets.last(), Some(&count));
                        put("_count", count);
                        put("_sum", histogram.sum.expect("a sum").as_f64());
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        Self { text, types, values }
    }

    #[track_caller]
    fn value(&self, key: &str) -> f64 {
        let value = self.values.get(key);
        *value.unwrap_or_else(|| panic!("no {key} in\n{:#?}", self.values.keys().collect::<Vec<_>>()))
    }

    /// Returns a metric of the default environment.
    #[track_caller]
    fn home(&self, metric: &str) -> f64 {
        self.value(&format!("millpond_environment_{metric} environment={HOME}"))
    }

    /// Returns a metric of the queue `q` in the default environment.
    #[track_caller]
    fn queue(&self, metric: &str) -> f64 {
        self.value(&format!("millpond_queue_{metric} environment={HOME} queue=q"))
    }

    #[track_caller]
    fn messages(&self, state: &str) -> f64 {
        self.value(&format!("millpond_queue_messages environment={HOME} queue=q state={state}"))
    }

    /// Returns the changes since `before`, except in metrics that depend on elapsed time.
    fn changes_since(&self, before: &Self) -> BTreeMap<String, f64> {
        let passes = |key: &str| {
            key.starts_with("process_") || key.contains("_seconds_sum") || key.contains("_busy_seconds")
        };
        let values = self.values.iter().filter(|(key, _)| !passes(key));
        let changes =
            values.map(|(key, value)| (key.clone(), value - before.values.get(key).unwrap_or(&0.0)));
        changes.filter(|(_, change)| *change != 0.0).collect()
    }
}

fn engine(settings: EngineSettings) -> (Engine, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::default());
    (Engine::start_with_clock(settings, Arc::new(new_store()), clock.clone()), clock)
}

async fn server_on_a_clock() -> (Server, Arc<ManualClock>) {
    let (engine, clock) = engine(EngineSettings::default());
    let server = Server::over(engine).await;
    server.post("/v1/queues?queue_id=q", json!({})).await.ok();
    (server, clock)
}

/// Lets the open environments become idle and be closed.
async fn close(server: &Server, clock: &ManualClock) {
    // A pending sweep counts as activity and restarts the idle minute.
    eventually_async("the environments close", async || {
        let is_closed = server.engine.stats().environments_open == 0;
        if !is_closed {
            clock.advance(Duration::from_secs(5));
            server.engine.nudge();
        }
        is_closed
    })
    .await;
}

pub(crate) fn document(name: &str) -> String {
    let path = format!("{}/../../docs/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[tokio::test]
async fn the_exported_and_documented_metrics_match() {
    let server = Server::with_queue(json!({})).await;
    server.send(&["1"]).await;
    let page = Page::of(&server).await;
    let documented: BTreeMap<String, String> = document("reference/metrics.md")
        .lines()
        .filter_map(|line| line.strip_prefix("| `"))
        .map(|row| {
            let (name, rest) = row.split_once('`').expect("a name in backticks");
            let kind = rest.split('|').nth(1).expect("a type").trim();
            (name.to_owned(), kind.to_owned())
        })
        .collect();
    let exported: BTreeMap<String, String> =
        page.types.iter().map(|(name, kind)| (name.clone(), (*kind).to_owned())).collect();
    assert_eq!(exported, documented);
}

#[tokio::test]
async fn names_and_order_follow_the_conventions() {
    let server = Server::with_queue(json!({})).await;
    let page = Page::of(&server).await;
    for (name, kind) in &page.types {
        assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
        assert!(name.starts_with("millpond_") || name.starts_with("process_"), "{name}");
        assert_eq!(name.ends_with("_total"), *kind == "counter", "{name}");
    }
    // Each family is contiguous: help, type, samples.
    let mut family = "";
    let mut seen = BTreeSet::new();
    let mut lines = page.text.lines();
    while let Some(line) = lines.next() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, help) = help.split_once(' ').expect("a help text");
            assert!(help.ends_with('.') && seen.insert(name), "{line}");
            let kind = lines.next().and_then(|line| line.strip_prefix("# TYPE "));
            assert!(kind.is_some_and(|kind| kind.starts_with(&format!("{name} "))), "{line}");
            family = name;
        } else {
            let name = line.split(['{', ' ']).next().expect("a name");
            let suffix = name.strip_prefix(family);
            assert!(matches!(suffix, Some("" | "_bucket" | "_sum" | "_count")), "{line} in {family}");
        }
    }
}

#[tokio::test]
async fn alerts_name_metrics_that_exist() {
    let server = Server::with_queue(json!({})).await;
    let page = Page::of(&server).await;
    let alerts = document("alerts.yml");
    let words = alerts.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let named: BTreeSet<_> = words.filter(|word| word.starts_with("millpond_")).collect();
    for name in &named {
        let histogram = name.strip_suffix("_bucket").unwrap_or(name);
        assert!(page.types.contains_key(*name) || page.types.get(histogram) == Some(&"histogram"), "{name}");
    }
    assert_eq!(alerts.matches("- alert: ").count(), 20);
    assert!(named.len() >= 5, "{named:?}");
}

/// The expected changes, apart from byte counts, after one scrape, a send of three messages, a lease of two,
/// an ack, a nack with a delay and a refused send. A send writes two rows per message, each later command
/// one, and every command writes the counters. The nack also writes the message's attempt history and the
/// queue's last failure.
const CHANGES: &str = "
millpond_commands_total 4
millpond_commit_commands_count 4
millpond_commit_commands_sum 4
millpond_commit_duration_seconds_count 4
millpond_commit_rows_total 16
millpond_commit_wait_seconds_count 4
millpond_commits_total 4
millpond_environment_messages environment=HOME state=delayed 1
millpond_environment_messages environment=HOME state=ready 1
millpond_environment_messages_acked_total environment=HOME 1
millpond_environment_messages_delivered_total environment=HOME 2
millpond_environment_messages_sent_total environment=HOME 3
millpond_http_refused_total code=malformed_json 1
millpond_http_request_duration_seconds_count status=2xx verb=ack 1
millpond_http_request_duration_seconds_count status=2xx verb=lease 1
millpond_http_request_duration_seconds_count status=2xx verb=metrics 1
millpond_http_request_duration_seconds_count status=2xx verb=nack 1
millpond_http_request_duration_seconds_count status=2xx verb=send 1
millpond_http_request_duration_seconds_count status=4xx verb=send 1
millpond_http_requests_total status=2xx verb=ack 1
millpond_http_requests_total status=2xx verb=lease 1
millpond_http_requests_total status=2xx verb=metrics 1
millpond_http_requests_total status=2xx verb=nack 1
millpond_http_requests_total status=2xx verb=send 1
millpond_http_requests_total status=4xx verb=send 1
millpond_queue_messages environment=HOME queue=q state=delayed 1
millpond_queue_messages environment=HOME queue=q state=ready 1
millpond_queue_messages_acked_total environment=HOME queue=q 1
millpond_queue_messages_delivered_total environment=HOME queue=q 2
millpond_queue_messages_sent_total environment=HOME queue=q 3
millpond_queue_demand environment=HOME queue=q 1
";

#[tokio::test]
async fn counters_change_by_exactly_the_work_done() {
    let (server, _) = server_on_a_clock().await;
    let before = Page::of(&server).await;

    let mut bytes_in = 0;
    let mut bytes_out = 0;
    let mut call = async |path: &str, body: String| {
        bytes_in += body.len();
        let headers = [("content-type", "application/json")];
        let reply = server.call(Method::POST, path, &headers, body).await;
        bytes_out += reply.body.len();
        reply
    };
    let events = json!({ "events": [event("1"), event("2"), event("3")] });
    call("/v1/queues/q:send", events.to_string()).await.ok();
    let leased = call("/v1/queues/q:lease", json!({ "max_messages": 2 }).to_string()).await.ok();
    let leased = leased["messages"].as_array().expect("a list");
    call("/v1/queues/q:ack", leases(&leased[..1]).to_string()).await.ok();
    let mut nack = leases(&leased[1..]);
    nack["delay"] = json!("100s");
    call("/v1/queues/q:nack", nack.to_string()).await.ok();
    let reply = call("/v1/queues/q:send", "{".to_owned()).await;
    assert_eq!(reply.refusal(), refused(400, "malformed_json"));

    let after = Page::of(&server).await;
    let changes = CHANGES.lines().filter(|line| !line.is_empty()).map(|line| {
        let (key, change) = line.rsplit_once(' ').expect("a change");
        (key.replace("HOME", HOME), change.parse::<f64>().expect("a number"))
    });
    let mut expected: BTreeMap<String, f64> = changes.collect();
    expected.insert("millpond_http_request_body_bytes_total".to_owned(), bytes_in as f64);
    let bytes_out = bytes_out + before.text.len();
    expected.insert("millpond_http_response_body_bytes_total".to_owned(), bytes_out as f64);
    if Kind::of_tests().reports_flushes() {
        expected.insert("millpond_commit_flush_seconds_count".to_owned(), 4.0);
    }
    assert_eq!(after.changes_since(&before), expected);
    assert_eq!(after.value("millpond_http_requests_in_flight"), 1.0, "this one");
}

#[tokio::test]
async fn ages_grow_with_the_clock() {
    let (server, clock) = server_on_a_clock().await;
    clock.advance(Duration::from_secs(10));
    let page = Page::of(&server).await;
    assert_eq!(page.queue("oldest_ready_age_seconds"), 0.0);
    assert_eq!(page.queue("consumer_age_seconds"), 10.0, "since the queue was made");
    server.send(&["1"]).await;
    clock.advance(Duration::from_millis(30_500));
    let page = Page::of(&server).await;
    assert_eq!(page.queue("oldest_ready_age_seconds"), 30.5);
    assert_eq!(page.home("oldest_ready_age_seconds"), 30.5);
    assert_eq!(page.queue("consumer_age_seconds"), 40.5);
    server.lease(json!({})).await;
    clock.advance(Duration::from_secs(1));
    let page = Page::of(&server).await;
    assert_eq!(page.queue("oldest_ready_age_seconds"), 0.0);
    assert_eq!(page.queue("consumer_age_seconds"), 1.0);
    assert_eq!([page.messages("leased"), page.messages("ready")], [1.0, 0.0]);
}

#[tokio::test]
async fn pauses_and_long_polls_are_reported() {
    let (server, clock) = server_on_a_clock().await;
    server.post_nothing("/v1/queues/q:pause").await.ok();
    let (mut client, stream) = duplex(1 << 10);
    let serving = tokio::spawn(serve_connection(stream, server.router.clone(), server.shutdown.watch()));
    client.write_all(lease_request(1).as_bytes()).await.expect("written");
    server.until(|view| view.waiting == 1).await;
    clock.advance(Duration::from_secs(5));
    let page = Page::of(&server).await;
    assert_eq!([page.queue("paused"), page.home("queues_paused")], [1.0, 1.0]);
    assert_eq!([page.queue("waiting_calls"), page.home("waiting_calls")], [1.0, 1.0]);
    assert_eq!(page.queue("consumer_age_seconds"), 0.0, "somebody is there");
    assert_eq!(page.value("millpond_commands_waiting"), 1.0);
    assert_eq!(page.value("millpond_http_requests_in_flight"), 2.0, "the lease call and this one");

    drop(client);
    serving.await.expect("it ends");
    let page = Page::of(&server).await;
    assert_eq!(page.value("millpond_http_requests_total status=hung_up verb=lease"), 1.0);
    assert_eq!(page.value("millpond_http_requests_in_flight"), 1.0);
}

#[tokio::test]
async fn a_closed_environment_is_reported_without_opening_it() {
    let (server, clock) = server_on_a_clock().await;
    server.send(&["1", "2"]).await;
    let sent_at = clock.now();
    close(&server, &clock).await;
    for _ in 0..2 {
        clock.advance(Duration::from_secs(20));
        let page = Page::of(&server).await;
        assert_eq!(page.value("millpond_environments state=open"), 0.0);
        assert_eq!(page.value("millpond_metrics_environments_left_out"), 0.0);
        assert_eq!([page.messages("ready"), page.queue("messages_sent_total")], [2.0, 2.0]);
        assert_eq!(server.engine.stats().environments_open, 0);
    }
    let page = Page::of(&server).await;
    assert_eq!(page.queue("oldest_ready_age_seconds"), (clock.now() - sent_at).as_secs_f64());

    server.send(&["3"]).await;
    let page = Page::of(&server).await;
    assert_eq!(page.value("millpond_environments state=open"), 1.0);
    assert_eq!(page.messages("ready"), 3.0);
    assert_eq!(server.engine.environments_remembered().len(), 0);
}

#[tokio::test]
async fn an_environment_that_is_unused_since_startup_is_opened_once() {
    for closed_entries in [100, 0] {
        let (store, clock) = (new_store(), Arc::new(ManualClock::default()));
        let settings = EngineSettings { closed_entries, ..EngineSettings::default() };
        let start =
            || Server::over(Engine::start_with_clock(settings, Arc::new(store.clone()), clock.clone()));
        let server = start().await;
        server.post("/v1/queues?queue_id=q", json!({})).await.ok();
        server.send(&["1", "2"]).await;
        close(&server, &clock).await;
        server.engine.shut_down().await;

        let server = start().await;
        let is_shown = async || Page::of(&server).await.text.contains("queue=\"q\"");
        eventually_async("the queue is reported", is_shown).await;
        assert_eq!(Page::of(&server).await.messages("ready"), 2.0);
        close(&server, &clock).await;
        eventually_async("it is known", async || {
            server.engine.environments_unseen().await.is_ok_and(|names| names.is_empty())
        })
        .await;
        assert_eq!(is_shown().await, closed_entries > 0);
        assert_eq!(server.engine.stats().environments_open, 0);
    }
}

#[tokio::test]
async fn the_oldest_ready_age_is_loaded_for_a_later_scrape() {
    let (server, clock) = server_on_a_clock().await;
    server.send(&["1"]).await;
    let sent_at = clock.now();
    close(&server, &clock).await;
    // Without a lease, a reopened environment knows the number of ready messages but not their age.
    server.view().await;
    let key = format!("millpond_queue_oldest_ready_age_seconds environment={HOME} queue=q");
    let first = Page::of(&server).await;
    assert_eq!((first.messages("ready"), first.values.get(&key)), (1.0, None));
    loop {
        let page = Page::of(&server).await;
        if let Some(age) = page.values.get(&key) {
            assert_eq!(*age, (clock.now() - sent_at).as_secs_f64());
            break;
        }
    }
}

#[tokio::test]
async fn queues_beyond_the_limit_appear_only_in_totals() {
    const QUEUES: usize = 600;
    let (engine, _) = engine(EngineSettings::default());
    let server = Server::bounded(engine, 3, CONNECTIONS).await;
    for number in 0..QUEUES {
        server.post(&format!("/v1/queues?queue_id=q-{number:03}"), json!({})).await.ok();
    }
    for queue in ["q-000", "q-299", "q-599"] {
        let path = format!("/v1/queues/{queue}:send");
        server.post(&path, json!({ "events": [event("1")] })).await.ok();
    }
    let page = Page::of(&server).await;
    assert_eq!(page.home("queues"), 600.0);
    assert_eq!(page.home("messages_sent_total"), 3.0);
    assert_eq!(page.value(&format!("millpond_environment_messages environment={HOME} state=ready")), 3.0);
    assert_eq!(page.value("millpond_metrics_queues_left_out"), 597.0);
    let shown: Vec<_> = page.values.keys().filter(|key| key.starts_with("millpond_queue_paused")).collect();
    let all = ["q-000", "q-001", "q-002"];
    let all = all.map(|queue| format!("millpond_queue_paused environment={HOME} queue={queue}"));
    assert_eq!(shown, all.iter().collect::<Vec<_>>());

    // A deleted queue's counts stay in the total.
    assert_eq!(server.delete("/v1/queues/q-299").await.status, 200);
    let page = Page::of(&server).await;
    assert_eq!([page.home("queues"), page.home("messages_sent_total")], [599.0, 3.0]);
}

/// Uses real time, because with a paused clock the timeout would fire before the other environment's thread
/// responds.
#[tokio::test]
async fn an_unresponsive_environment_is_left_out() {
    const OTHER: &str = "orgs/o/projects/p/envs/other";
    let disk = GatedDisk::default();
    let engine = Engine::start(EngineSettings::default(), Arc::new(disk.clone()));
    let server = Server::over(engine).await;
    server.engine.create_environment(OTHER).await.expect("it is made");
    server.post("/v1/queues?queue_id=q", json!({})).await.ok();
    server.post(&format!("/v1/{OTHER}/queues?queue_id=q"), json!({})).await.ok();

    let gate = disk.hold(HOME);
    let sending = server.begin_send();
    disk.begun(HOME).await;
    let page = Page::of(&server).await;
    assert_eq!(page.value("millpond_metrics_environments_left_out"), 1.0);
    assert_eq!(page.value(&format!("millpond_environment_queues environment={OTHER}")), 1.0);
    assert!(!page.text.contains(&format!("environment=\"{HOME}\"")), "nothing is shown that is not durable");

    drop(gate);
    assert_eq!(sending.await.expect("an answer"), 200);
    let page = Page::of(&server).await;
    assert_eq!(page.value("millpond_metrics_environments_left_out"), 0.0);
    assert_eq!(page.messages("ready"), 1.0);
}

#[tokio::test]
async fn overload_rejections_are_counted() {
    let disk = GatedDisk::default();
    let settings = EngineSettings { mailbox_commands: 1, ..EngineSettings::default() };
    let server = Server::over(Engine::start(settings, Arc::new(disk.clone()))).await;
    server.post("/v1/queues?queue_id=q", json!({})).await.ok();
    let gate = disk.hold(HOME);
    let sending = server.begin_send();
    disk.begun(HOME).await;
    let reply = server.post("/v1/queues/q:lease", json!({})).await;
    assert_eq!(reply.refusal(), refused(429, "server_overloaded"));
    drop(gate);
    assert_eq!(sending.await.expect("an answer"), 200);
    let page = Page::of(&server).await;
    assert_eq!(page.value("millpond_commands_overloaded_total bound=commands"), 1.0);
    assert_eq!(page.value("millpond_commands_overloaded_total bound=bytes"), 0.0);
    assert_eq!(page.value("millpond_http_refused_total code=server_overloaded"), 1.0);
}

#[tokio::test]
async fn undelivered_responses_are_counted() {
    let server = Server::with_queue(json!({})).await;
    server.send(&["1", "2", "3"]).await;
    let (mut client, stream) = duplex(64);
    let serving = tokio::spawn(serve_connection(stream, server.router.clone(), server.shutdown.watch()));
    client.write_all(lease_request(10).as_bytes()).await.expect("written");
    read_head(&mut client).await;
    drop(client);
    serving.await.expect("it ends");
    server.until(|view| view.counters.leased == 0).await;
    let page = Page::of(&server).await;
    assert_eq!(page.value("millpond_receipts_undone_total"), 1.0);
    assert_eq!(page.value("millpond_grants_undone_total"), 3.0);
    assert_eq!(page.queue("messages_undone_total"), 3.0);
}

#[tokio::test]
async fn a_cross_site_scrape_is_refused() {
    let server = Server::start().await;
    for (header, status, code) in [
        (("host", "evil.example"), 421, "host_not_allowed"),
        (("origin", "http://evil.example"), 403, "cross_origin"),
        (("sec-fetch-site", "cross-site"), 403, "cross_origin"),
    ] {
        let reply = server.call(Method::GET, "/metrics", &[header], Body::empty()).await;
        assert_eq!(reply.refusal(), refused(status, code));
    }
    let page = Page::of(&server).await;
    assert_eq!(page.value("millpond_http_requests_total status=4xx verb=metrics"), 3.0);
    assert_eq!(page.value("millpond_http_refused_total code=cross_origin"), 2.0);
}

#[tokio::test]
async fn a_scrape_takes_no_parameters() {
    let server = Server::start().await;
    assert_eq!(server.get("/metrics?name=x").await.refusal(), refused(400, "unknown_field"));
}
