//! Two regions: `iad1` forwards to `fra1`, which is behind a proxy that the tests break.

mod database_outages;

use std::io::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream;
use millpond_api::name::EnvironmentName;
use millpond_api::time;
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::config::{HOLDING_ENVIRONMENT, RawRegions, Secret};
use millpond_server::{AccessControl, CONNECTIONS, Trust, bind, serve_connection};
use millpond_store::StoreFactory;
use millpond_test_stores::new_store;
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use super::{GROUP, Message, PARTS, batches, error, messages, sent};
use crate::access::ADMIN;
use crate::gate::GatedDisk;
use crate::harness::{HOME, ManualClock, Reply, Server, refused};

const TOPIC: &str = "/r/fra1/api/v3/topic/orders";
const OTHER: &str = "orgs/acme/projects/shop/envs/live";
const DAY: u64 = 86_400;

#[derive(Clone, Copy, Default)]
enum Proxy {
    #[default]
    Up,
    Down,
    /// Passes on the next send, loses its response, and is then down.
    LosesResponse,
    /// Passes everything back to `iad1`.
    Backup,
    /// Passes every health check, as if the next one were still to come.
    SeemsReady,
    /// Also breaks off the response to every send after its headers.
    CutsOff,
}

struct Pair {
    iad1: Server,
    fra1: Server,
    proxy: Arc<Mutex<Proxy>>,
    clock: Arc<ManualClock>,
    home_disk: GatedDisk,
}

#[derive(Default)]
struct Options {
    proxy: Proxy,
    region_key: Option<&'static str>,
    deferred_bytes: Option<u64>,
    home_messages: Option<u64>,
    is_home_open: bool,
    never_defers: bool,
    /// Whether `fra1` has `iad1` as a peer.
    knows_neighbour: bool,
}

async fn region(
    raw: RawRegions,
    admin: Option<&str>,
    messages: Option<u64>,
    clock: Arc<ManualClock>,
    store: Arc<dyn StoreFactory>,
) -> Server {
    let (regions, mut settings) = (raw.resolve().expect("valid"), EngineSettings::default());
    settings.environment.core.dedup_keys = 1;
    settings.environment.core.messages = messages.unwrap_or(u64::MAX);
    let engine = Engine::start_with_overrides(
        settings,
        millpond_runtime::Overrides {
            environments: [regions.holding_environment()].into(),
            ..Default::default()
        },
        store,
        clock,
    );
    engine.create_environment(HOLDING_ENVIRONMENT).await.expect("it is created");
    let access = AccessControl::load(&engine, admin, None).await.expect("keys are read");
    let alias = [("dev1".to_owned(), EnvironmentName::parse("home", HOME).expect("valid"))];
    Server::made(engine, CONNECTIONS, |app| {
        app.with_access(access).with_vercel_regions(alias).with_regions(&regions, &Trust::default())
    })
    .await
}

fn proxy(state: Arc<Mutex<Proxy>>, home: Router, backup: Router) -> Router {
    Router::new().fallback(async move |request: Request| {
        let now = *state.lock().expect("no panic");
        match now {
            Proxy::Down => StatusCode::SERVICE_UNAVAILABLE.into_response(),
            Proxy::Backup => backup.oneshot(request).await.into_response(),
            Proxy::LosesResponse if request.method() == Method::POST => {
                assert!(home.oneshot(request).await.into_response().status().is_success());
                *state.lock().expect("no panic") = Proxy::Down;
                StatusCode::BAD_GATEWAY.into_response()
            }
            Proxy::CutsOff if request.method() == Method::POST => {
                cut_off(home.oneshot(request).await.into_response())
            }
            Proxy::SeemsReady | Proxy::CutsOff if request.uri().path().ends_with("/readyz") => {
                "{}".into_response()
            }
            _ if request.headers().contains_key(ACCEPT_ENCODING) => {
                compressed(home.oneshot(request).await.into_response()).await
            }
            _ => home.oneshot(request).await.into_response(),
        }
    })
}

fn cut_off(response: Response) -> Response {
    let rest = async {
        // The headers are flushed while the body is pending.
        tokio::task::yield_now().await;
        Err::<Bytes, _>(std::io::Error::other("cut off"))
    };
    response.map(|_| Body::from_stream(stream::once(rest)))
}

async fn compressed(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&to_bytes(body, usize::MAX).await.expect("it is whole")).expect("it is in memory");
    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Response::from_parts(head, encoder.finish().expect("it is in memory").into())
}

fn serve(listener: TcpListener, router: Router, server: &Server) {
    let shutdown = server.shutdown.watch();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve_connection(stream, router.clone(), shutdown.clone()));
        }
    });
}

/// Makes a request such as `GET /v1/queues`. A null body is not sent.
async fn call(server: &Server, key: &str, request: &str, body: Value) -> Reply {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let headers = [("authorization", &*format!("Bearer {key}")), ("content-type", "application/json")];
    server
        .call(
            method.parse().expect("a method"),
            path,
            &headers,
            if body.is_null() { String::new() } else { body.to_string() },
        )
        .await
}

async fn admin(server: &Server, request: &str) -> Reply {
    call(server, ADMIN, request, Value::Null).await
}

impl Pair {
    async fn start(options: Options) -> Self {
        let listener = bind(([127, 0, 0, 1], 0).into()).await.expect("a free port");
        let neighbour = RawRegions {
            name: "iad1".to_owned(),
            peers: vec![format!("fra1=http://{}", listener.local_addr().expect("an address"))],
            defer_for: if options.never_defers { Vec::new() } else { vec!["fra1".to_owned()] },
            deferred_bytes: options.deferred_bytes,
            key: Some(Secret(options.region_key.unwrap_or(ADMIN).to_owned())),
            key_file: None,
        };
        let (clock, state) = (Arc::new(ManualClock::default()), Arc::new(Mutex::new(options.proxy)));
        let back = bind(([127, 0, 0, 1], 0).into()).await.expect("a free port");
        let peer = format!("iad1=http://{}", back.local_addr().expect("an address"));
        let peers = options.knows_neighbour.then_some(peer).into_iter().collect();
        let home = RawRegions { name: "fra1".to_owned(), peers, ..RawRegions::default() };
        let (home_key, home_disk) = ((!options.is_home_open).then_some(ADMIN), GatedDisk::default());
        let fra1 =
            region(home, home_key, options.home_messages, clock.clone(), Arc::new(home_disk.clone())).await;
        // The quotas of its own tenants do not limit what it holds.
        let iad1 = region(neighbour, Some(ADMIN), Some(1), clock.clone(), Arc::new(new_store())).await;
        serve(listener, proxy(state.clone(), fra1.router.clone(), iad1.router.clone()), &fra1);
        serve(back, iad1.router.clone(), &iad1);
        if options.knows_neighbour {
            let is_up = async || admin(&fra1, "GET /v1/regions").await.ok()["regions"][1]["state"] == "up";
            eventually_async("fra1 has checked its neighbour", is_up).await;
        }
        let pair = Self { iad1, fra1, proxy: state, clock, home_disk };
        pair.until("state", if matches!(options.proxy, Proxy::Down | Proxy::Backup) { "down" } else { "up" })
            .await;
        pair
    }

    async fn with(proxy: Proxy) -> Self {
        Self::start(Options { proxy, ..Options::default() }).await
    }

    fn set(&self, proxy: Proxy) {
        *self.proxy.lock().expect("no panic") = proxy;
    }

    fn pass(&self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
        self.iad1.engine.nudge();
        self.fra1.engine.nudge();
    }

    /// Moves the clock until a request has its response. Before the outage, that could cause a commit.
    async fn passing_time(&self, request: impl Future<Output = Reply>) -> Reply {
        let ticks = eventually_async("the request ends", async || {
            if self.home_disk.is_down(HOME) {
                self.pass(1);
            }
            false
        });
        tokio::select! {
            reply = request => reply,
            _ = ticks => unreachable!("the condition is never met"),
        }
    }

    /// Returns `fra1` as its neighbour lists it.
    async fn listed(&self) -> Value {
        admin(&self.iad1, "GET /v1/regions").await.ok()["regions"][1].take()
    }

    async fn until(&self, field: &str, value: impl Into<Value>) {
        let value = value.into();
        eventually_async(&format!("{field} is {value}"), async || self.listed().await[field] == value).await;
    }

    /// Ends an outage after this long, and waits until no send is left to relocate.
    async fn recover_after(&self, seconds: u64) {
        self.until("state", "down").await;
        self.pass(seconds);
        self.set(Proxy::Up);
        self.until("deferred_count", 0).await;
    }

    async fn post(&self, key: &str, path: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Reply {
        let bearer = format!("Bearer {key}");
        self.iad1.call(Method::POST, path, &[&[("authorization", &*bearer)], headers].concat(), body).await
    }

    /// Sends to `fra1` itself.
    async fn post_home(&self, key: &str, path: &str, body: Vec<u8>) -> Reply {
        let headers = [("authorization", &*format!("Bearer {key}")), batches::CONTENT_TYPE];
        self.fra1.call(Method::POST, path, &headers, body).await
    }

    async fn defer(&self, key: &str, headers: &[(&str, &str)], body: impl Into<Body>) {
        let reply = self.post(key, TOPIC, headers, body).await;
        assert_eq!((reply.status.as_u16(), reply.json()), (202, json!({ "deferred": true })));
    }

    /// Receives from `fra1` through its neighbour, sorted by payload.
    async fn receive(&self, headers: &[(&str, &str)]) -> Vec<Message> {
        let all =
            [&[PARTS, ("vqs-max-messages", "10"), ("vqs-visibility-timeout-seconds", "0")], headers].concat();
        let mut found = messages(&self.post(ADMIN, &format!("/r/fra1{GROUP}"), &all, "").await);
        found.sort_by(|one, other| one.payload.cmp(&other.payload));
        found
    }

    async fn payloads(&self) -> Vec<Vec<u8>> {
        self.receive(&[]).await.into_iter().map(|message| message.payload).collect()
    }

    /// Creates a key in `fra1`, and returns its ID and secret.
    async fn key(&self, parent: &str, scope: &str, is_copied: bool) -> [String; 2] {
        key(&self.fra1, is_copied.then_some(&self.iad1), parent, scope).await
    }
}

async fn key(origin: &Server, copied_to: Option<&Server>, parent: &str, scope: &str) -> [String; 2] {
    let key = call(origin, ADMIN, "POST /v1/keys", json!({ "scopes": [scope], "parent": parent })).await.ok();
    let [id, secret] = ["key_id", "secret"].map(|field| key[field].as_str().expect("a string").to_owned());
    if let Some(other) = copied_to {
        let copy = admin(origin, &format!("GET /v1/keys/{id}:export")).await.ok();
        call(other, ADMIN, "POST /v1/keys:import", copy).await.ok();
    }
    [id, secret]
}

fn holding(rest: &str) -> String {
    format!("/v1/{HOLDING_ENVIRONMENT}/queues/fra1{rest}")
}

#[tokio::test]
async fn data_is_stored_only_in_the_region_that_the_path_names_last() {
    let pair = Pair::with(Proxy::Up).await;
    let [_, key] = pair.key(HOME, "events:publish", false).await;
    for prefix in ["/r/fra1", "/r/iad1/r/fra1", "/proxy/r/fra1", "/r/fra1/proxy", "/r/fra1/r/dev1"] {
        sent(&pair.post(&key, &format!("{prefix}/api/v3/topic/orders"), &[], prefix).await);
    }
    assert_eq!(pair.payloads().await.len(), 5);
    admin(&pair.iad1, "POST /r/fra1/v1/jobQueues?queue_id=q").await.ok();
    admin(&pair.fra1, "GET /v1/jobQueues/q").await.ok();
    assert_eq!(admin(&pair.iad1, "GET /r/fra1/r/iad1/v1/jobQueues/q").await.code(), "queue_not_found");
    assert_eq!(admin(&pair.iad1, "GET /v1/topics/orders").await.code(), "topic_not_found");
    assert_eq!(pair.post("wrong", TOPIC, &[], "1").await.status, 401);
    assert_eq!(pair.post(ADMIN, TOPIC, &[("origin", "http://other.example")], "1").await.status, 403);
}

#[tokio::test]
async fn an_unknown_region_a_loop_and_a_region_without_keys_are_errors() {
    let pair = Pair::start(Options { proxy: Proxy::Backup, is_home_open: true, ..Options::default() }).await;
    assert_eq!(admin(&pair.iad1, "GET /r/sin1/v1/queues").await.refusal(), refused(400, "region_not_found"));
    let unknown = error(&pair.post(ADMIN, "/r/sin1/api/v3/topic/t", &[], "1").await);
    assert_eq!(unknown, (400, r#"region is "sin1", expected one of iad1, fra1"#.to_owned()));
    assert_eq!(admin(&pair.iad1, "GET /r/fra1/v1/queues").await.refusal(), refused(421, "region_loop"));
    let (status, text) = error(&pair.post(ADMIN, TOPIC, &[], "1").await);
    assert!(status == 421 && text.ends_with("of region iad1: check --peer-region fra1=URL"), "{text}");
    pair.set(Proxy::Up);
    assert_eq!(
        call(&pair.iad1, "any", "GET /r/fra1/v1/queues", Value::Null).await.code(),
        "host_not_allowed"
    );
}

#[tokio::test]
async fn a_load_balancer_that_turns_to_its_backup_is_an_outage() {
    for never_defers in [false, true] {
        let pair = Pair::start(Options { never_defers, ..Options::default() }).await;
        pair.set(Proxy::Backup);
        assert_eq!(pair.post(ADMIN, TOPIC, &[], "1").await.status, if never_defers { 500 } else { 202 });
        let job = call(&pair.iad1, ADMIN, "POST /r/fra1/v1/jobQueues/q:send", json!({ "jobs": [{}] })).await;
        assert_eq!(job.refusal(), refused(503, "region_unavailable"));
    }
}

#[tokio::test]
async fn a_relocated_send_keeps_its_times_its_deployment_and_its_key() {
    let pair = Pair::with(Proxy::Down).await;
    let (sent_at, pinned) = (pair.iad1.engine.now().as_millis(), ("vqs-deployment-id", "dpl_1"));
    let headers = [
        pinned,
        ("content-type", "text/csv"),
        ("vqs-idempotency-key", "k"),
        ("vqs-delay-seconds", "600"),
        ("vqs-retention-seconds", "900"),
    ];
    pair.defer(ADMIN, &headers, "once").await;
    pair.defer(ADMIN, &headers, "twice").await;
    pair.defer(ADMIN, &[("vqs-retention-seconds", "60")], "expires").await;
    pair.defer(ADMIN, &[("vqs-retention-seconds", "604800"), ("vqs-delay-seconds", "604800")], "late").await;
    let why = admin(&pair.iad1, &format!("GET {}", holding(":why"))).await.ok();
    assert!(why["sentence"].to_string().contains("4 deferred sends wait for region fra1"), "{why}");
    let metrics = String::from_utf8(admin(&pair.iad1, "GET /metrics").await.body).expect("text");
    for line in [
        r#"millpond_region_deferred_messages{region="fra1",state="waiting"} 4"#,
        r#"millpond_region_up{region="fra1"} 0"#,
    ] {
        assert!(metrics.contains(line), "{line}");
    }
    pair.recover_after(599).await;
    pair.until("expired_count", 1).await;
    assert!(sent(&pair.post(ADMIN, TOPIC, &headers, "again").await).starts_with("dup_"));
    assert_eq!(pair.receive(&[]).await, []);
    pair.pass(1);
    let found = pair.receive(&[pinned]).await;
    let found: Vec<_> =
        found.iter().map(|own| (&*own.payload, &*own.content_type, &*own.expires_at)).collect();
    assert_eq!(found, [(&b"once"[..], "text/csv", &*time::render_millis(sent_at + 900_000))]);
    pair.pass(9 * DAY);
    assert_eq!(pair.payloads().await, [b"late"]);
}

#[tokio::test]
async fn a_send_whose_response_was_lost_is_stored_once_even_after_its_own_key_has_expired() {
    let week = [("vqs-retention-seconds", "604800"), ("vqs-idempotency-key", "k")];
    for payload in [b"small".to_vec(), vec![7; 600_000]] {
        let pair = Pair::with(Proxy::LosesResponse).await;
        let frames: Vec<_> =
            payload.chunks(70_000).map(|part| std::io::Result::Ok(Bytes::copy_from_slice(part))).collect();
        pair.defer(ADMIN, &week, Body::from_stream(stream::iter(frames))).await;
        pair.recover_after(6 * DAY).await;
        assert!(pair.payloads().await == [payload]);
        assert_eq!(pair.listed().await["refused_count"], 0);
    }
}

#[tokio::test]
async fn the_first_send_of_a_key_wins_although_it_takes_longer_to_relocate() {
    let (pair, first) = (Pair::with(Proxy::Down).await, vec![7; 600_000]);
    for payload in [first.clone(), b"second".to_vec()] {
        pair.defer(ADMIN, &[("vqs-idempotency-key", "k")], payload).await;
    }
    pair.recover_after(60).await;
    assert!(pair.payloads().await == [first]);
}

#[tokio::test]
async fn each_valid_part_of_a_batch_is_deferred_and_stored_once() {
    let large = vec![b'z'; 600_000];
    for proxy in [Proxy::Down, Proxy::LosesResponse] {
        let pair = Pair::with(proxy).await;
        let body = batches::body(&[(&[], b""), (&[("vqs-delay-seconds", "x")], b"bad"), (&[], &large)]);
        let results = pair.post(ADMIN, &format!("{TOPIC}/batch"), &[batches::CONTENT_TYPE], body).await.ok()
            ["results"]
            .take();
        let deferred = json!({ "status": "deferred", "messageId": null });
        assert_eq!(
            [&results[0], &results[1]["statusCode"], &results[2]],
            [&deferred, &json!(400), &deferred]
        );
        pair.recover_after(60).await;
        assert!(pair.payloads().await == [&[][..], &large]);
    }
}

#[tokio::test]
async fn only_a_key_that_the_neighbour_knows_for_that_environment_defers() {
    let pair = Pair::with(Proxy::Down).await;
    let [_, unknown] = pair.key(HOME, "events:publish", false).await;
    let (status, text) = error(&pair.post(&unknown, TOPIC, &[], "1").await);
    assert!(status == 500 && text.ends_with("cannot defer the send: the access key is unknown"), "{text}");
    for (parent, scope) in [(OTHER, "events:publish"), (HOME, "events:read")] {
        let [_, key] = pair.key(parent, scope, true).await;
        assert_eq!(pair.post(&key, "/r/fra1/r/dev1/api/v3/topic/orders", &[], "1").await.status, 403);
        let listed = call(&pair.iad1, &key, "GET /v1/regions", Value::Null).await.ok();
        assert_eq!(listed["regions"][1], json!({ "id": "fra1", "state": "down", "defers": true }));
    }
    for (parent, scope, request) in [("*", "events:publish", "POST"), ("orgs/millpond", "admin", "GET")] {
        let [_, key] = pair.key(parent, scope, true).await;
        let path = holding(if request == "POST" { ":send" } else { "" });
        assert_eq!(call(&pair.iad1, &key, &format!("{request} {path}"), Value::Null).await.status, 403);
    }
    assert_eq!(pair.listed().await["deferred_count"], 0);
}

#[tokio::test]
async fn a_send_that_its_region_refuses_is_a_dead_letter_that_can_be_replayed() {
    let pair = Pair::with(Proxy::Down).await;
    let [id, revoked] = pair.key(HOME, "events:publish", true).await;
    // The neighbour creates this key, so only the neighbour has its environment.
    let [_, early] = key(&pair.iad1, Some(&pair.fra1), OTHER, "events:publish").await;
    pair.defer(&revoked, &[], "1").await;
    pair.defer(&early, &[], "2").await;
    admin(&pair.fra1, &format!("POST /v1/keys/{id}:revoke")).await.ok();
    pair.recover_after(60).await;
    let failures = admin(&pair.iad1, &format!("GET {}", holding("/failures"))).await.ok().to_string();
    assert!(failures.contains("was revoked") && failures.contains("does not exist"), "{failures}");
    admin(&pair.fra1, "POST /v1/orgs/acme/projects/shop/envs?env_id=live").await.ok();
    admin(&pair.iad1, &format!("POST {}", holding(":replay"))).await.ok();
    pair.until("deferred_count", 0).await;
    assert_eq!(pair.listed().await["refused_count"], 1);
    assert_eq!(
        admin(&pair.fra1, &format!("GET /v1/{OTHER}/topics/orders")).await.ok()["status"]["ready_count"],
        "1"
    );
    assert_eq!(pair.receive(&[]).await, []);
}

#[tokio::test]
async fn a_full_region_and_a_wrong_region_key_only_delay_relocation() {
    let full = Options { home_messages: Some(1), ..Options::default() };
    let wrong = Options { region_key: Some("a-key-that-fra1-lacks"), ..Options::default() };
    for (options, cause, waiting) in [(full, "limit", 1), (wrong, "MILLPOND_REGION_KEY", 2)] {
        let pair = Pair::start(Options { proxy: Proxy::Down, ..options }).await;
        pair.defer(ADMIN, &[], "1").await;
        pair.defer(ADMIN, &[], "2").await;
        pair.set(Proxy::Up);
        eventually_async(cause, async || pair.listed().await["error"].to_string().contains(cause)).await;
        pair.until("deferred_count", waiting).await;
        if waiting == 1 {
            admin(&pair.fra1, "DELETE /v1/topics/orders").await.ok();
            eventually_async("the last is relocated", async || {
                pair.pass(1);
                pair.listed().await["deferred_count"] == 0
            })
            .await;
            assert_eq!(pair.payloads().await.len(), 1);
        }
        assert_eq!(pair.listed().await["refused_count"], 0);
    }
}

#[tokio::test]
async fn a_full_holding_queue_names_its_limit() {
    let pair =
        Pair::start(Options { proxy: Proxy::Down, deferred_bytes: Some(2_000), ..Options::default() }).await;
    pair.defer(ADMIN, &[], vec![1; 1_000]).await;
    let reply = pair.post(ADMIN, TOPIC, &[], vec![2; 1_000]).await;
    assert_eq!((error(&reply).0, reply.header("millpond-error-code")), (429, "deferred_limit"));
    assert!(error(&reply).1.ends_with("limit 2000 bytes (--max-deferred-bytes)"), "{:?}", error(&reply));
    assert_eq!(pair.listed().await["deferred_count"], 1);
}

#[tokio::test]
async fn an_import_neither_revives_nor_widens_nor_shadows_a_key() {
    let pair = Pair::with(Proxy::Up).await;
    let [id, _] = pair.key(HOME, "events:read", true).await;
    let copy = admin(&pair.fra1, &format!("GET /v1/keys/{id}:export")).await.ok();
    let import = async |field: &str, value: Value| {
        let mut changed = copy.clone();
        changed[field] = value;
        call(&pair.iad1, ADMIN, "POST /v1/keys:import", changed).await
    };
    admin(&pair.iad1, &format!("POST /v1/keys/{id}:revoke")).await.ok();
    let key = import("parent", json!("*")).await.ok();
    assert_eq!([&key["state"], &key["parent"]], ["revoked", HOME]);
    assert_eq!(import("key_id", json!("key_0000000000000000")).await.code(), "invalid_state");
    assert_eq!(import("key_id", json!("admin")).await.code(), "invalid_field");
    assert_eq!(import("sha256", json!("00")).await.code(), "invalid_field");
}

#[tokio::test]
async fn an_invalid_send_is_refused_as_such_when_its_region_has_just_failed() {
    let pair = Pair::with(Proxy::Up).await;
    pair.set(Proxy::Down);
    assert_eq!(pair.post(ADMIN, TOPIC, &[("vqs-delay-seconds", "x")], "1").await.status, 400);
}
