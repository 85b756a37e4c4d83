//! Calls every row of the table of operations, under every prefix, with every kind of credential.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use millpond_api::access::{KeyRequest, Parent, Scope};
use millpond_api::name::EnvironmentName;
use millpond_runtime::clock::{Clock, Reading};
use millpond_runtime::{Engine, EngineSettings};
use millpond_test_stores::new_store;
use serde_json::Value;
use tower::ServiceExt as _;

use crate::access::{AccessControl, Keyring};
use crate::http::client::{CLIENT, Client};
use crate::operation::{Mount, Permission};
use crate::routes::operations::{OPERATIONS, Operation};
use crate::{AllowedHosts, App, RUNTIME_CACHE_BYTES_MIN, Shutdown, app};

const HOME: &str = "orgs/x/projects/x/envs/x";

struct Server {
    router: Router,
    keyring: Arc<Keyring>,
    _shutdown: Shutdown,
}

impl Server {
    /// Starts a server whose default environment, which is also the region `iad1`, may or may not exist.
    async fn start(home_exists: bool) -> Self {
        Self::on(Engine::start(EngineSettings::default(), Arc::new(new_store())), home_exists, None).await
    }

    async fn on(engine: Engine, home_exists: bool, unauthenticated_rate: Option<usize>) -> Self {
        if home_exists {
            engine.create_environment(HOME).await.expect("it is created");
        }
        let access =
            AccessControl::load(&engine, Some("the-admin-key-of-tests"), None).await.expect("keys are read");
        let keyring = Arc::clone(access.keyring().expect("keys are required"));
        let (home, shutdown) = (EnvironmentName::parse("home", HOME).expect("valid"), Shutdown::default());
        let hosts = AllowedHosts::new(([127, 0, 0, 1], 8400).into(), Vec::new());
        let served = App::new(engine, hosts, home.clone(), shutdown.watch())
            .with_access(access.with_unauthenticated_rate_limit(unauthenticated_rate))
            .with_runtime_cache(RUNTIME_CACHE_BYTES_MIN)
            .with_vercel_regions([("iad1".to_owned(), home)]);
        Self { router: app(served), keyring, _shutdown: shutdown }
    }

    async fn key(&self, parent: &str, scopes: &[Scope], expire_time: Option<i64>) -> String {
        let request = KeyRequest {
            scopes: scopes.to_vec(),
            grant: None,
            parent: None,
            display_name: String::new(),
            expire_time,
            rate_limit: None,
        };
        let parent = Parent::parse("parent", parent).expect("valid");
        self.keyring.create(request, &parent).await.expect("the key is created").1
    }

    /// Returns the status and the body, without its request ID.
    async fn call(&self, operation: &Operation, path: &str, key: Option<&str>) -> (u16, Value) {
        let mut request =
            Request::builder().method(operation.method.clone()).uri(path).header("host", "localhost");
        if let Some(key) = key {
            request = request.header("authorization", format!("Bearer {key}"));
        }
        let Ok(response) = self.router.clone().oneshot(request.body(Body::empty()).expect("valid")).await;
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("a whole body");
        let mut body: Value = serde_json::from_slice(&body).unwrap_or_default();
        body.as_object_mut().map(|fields| fields.remove("instance"));
        (status, body)
    }
}

/// Returns every operation with each of its paths, in which every parameter is `x`.
fn routes() -> Vec<(&'static Operation, String)> {
    let mut routes = Vec::new();
    for operation in OPERATIONS.iter() {
        let mut prefixes: Vec<_> =
            operation.mount.prefixes().iter().map(|(prefix, _)| (*prefix).to_owned()).collect();
        match operation.mount {
            Mount::Vercel => prefixes.push("/r/iad1/api/v3".to_owned()),
            Mount::Root => {}
            _ => prefixes.extend(prefixes.clone().iter().map(|prefix| format!("/sylphx{prefix}"))),
        }
        for prefix in prefixes {
            let template = format!("{prefix}/{}", operation.path);
            let parts = template.split('{').map(|part| part.split_once('}').map_or(part, |(_, rest)| rest));
            routes.push((operation, parts.collect::<Vec<_>>().join("x")));
        }
    }
    assert!(routes.len() > 2 * OPERATIONS.len());
    routes
}

#[tokio::test]
async fn only_health_checks_work_without_a_valid_key() {
    let server = Server::start(true).await;
    let revoked = server.key("*", &[Scope::Admin], None).await;
    server.keyring.revoke(|_| true).await.expect("it is revoked");
    let expired = server.key("*", &[Scope::Admin], Some(1)).await;
    for (operation, path) in routes() {
        for key in [None, Some("mpk_unknown"), Some("a.b.c"), Some(&revoked), Some(&expired)] {
            let expected = if path == "/healthz" || path == "/readyz" { 200 } else { 401 };
            assert_eq!(
                server.call(operation, &path, key).await.0,
                expected,
                "{} {path} with {key:?}",
                operation.method
            );
        }
    }
}

#[tokio::test]
async fn an_operation_accepts_exactly_its_declared_scopes() {
    use Scope::{Admin, Publish, Read, Write};
    let server = Server::start(true).await;
    for scopes in [&[Publish][..], &[Write], &[Read], &[Publish, Write], &[Publish, Write, Read], &[Admin]] {
        for parent in ["*", HOME] {
            let key = server.key(parent, scopes, None).await;
            for (operation, path) in routes() {
                let has = |scope| scopes.contains(scope) || scopes == [Admin];
                let is_allowed = operation.permission.scopes().iter().any(|needed| needed.iter().all(has))
                    && (parent == "*" || operation.permission != Permission::AdministersServer)
                    // These requests name no lease, so they only read.
                    && (has(&Read) || operation.permission != Permission::Downloads || !path.contains("/queues/"));
                let (status, body) = server.call(operation, &path, Some(&key)).await;
                let context =
                    format!("{} {path} with {scopes:?} on {parent}: {status} {body}", operation.method);
                assert_eq!(status != 403, is_allowed, "{context}");
                assert!(![401, 500].contains(&status), "{context}");
            }
        }
    }
}

#[tokio::test]
async fn a_foreign_key_cannot_tell_whether_an_environment_exists() {
    let (with, without) = (Server::start(true).await, Server::start(false).await);
    let foreign = "orgs/x/projects/x/envs/xx";
    let keys =
        [with.key(foreign, &[Scope::Admin], None).await, without.key(foreign, &[Scope::Admin], None).await];
    for (operation, path) in routes() {
        let (status, body) = with.call(operation, &path, Some(&keys[0])).await;
        let context = format!("{} {path}: {status} {body}", operation.method);
        if path.contains(HOME) {
            assert_eq!(status, 404, "{context}");
        } else if operation.mount == Mount::Vercel || path.contains("/cache") {
            assert_eq!(status, 403, "{context}");
        }
        // Each server names its own key.
        if !path.ends_with("/keys") && !path.ends_with("/credential") {
            assert_eq!(without.call(operation, &path, Some(&keys[1])).await, (status, body), "{context}");
        }
    }
}

/// A clock that shows the time which the test has set.
#[derive(Default)]
struct SetClock(std::sync::Mutex<Duration>);

impl Clock for SetClock {
    fn read(&self) -> Reading {
        Reading { monotonic: *self.0.lock().expect("no panic"), wall_millis: 1_700_000_000_000 }
    }
}

#[tokio::test]
async fn an_address_over_its_limit_can_use_only_the_keys_that_worked_before() {
    let clock = Arc::new(SetClock::default());
    let engine = Engine::start_with_clock(EngineSettings::default(), Arc::new(new_store()), clock.clone());
    let server = Server::on(engine, true, Some(2)).await;
    let (used, unused) =
        (server.key("*", &[Scope::Read], None).await, server.key("*", &[Scope::Read], None).await);
    let get = OPERATIONS.iter().find(|operation| operation.method == "GET").expect("there is one");
    let status = async |host: u8, path, key: Option<&str>| {
        CLIENT.scope(Client::at([127, 0, 0, host].into()), server.call(get, path, key)).await.0
    };
    let used = Some(used.as_str());
    for (key, expected) in [(used, 200), (None, 401), (Some("guess"), 401), (None, 429), (used, 200)] {
        assert_eq!(status(1, "/v1/queues", key).await, expected, "{key:?}");
    }
    assert_eq!(status(1, "/v1/queues", Some(&unused)).await, 429, "a right guess looks like a wrong one");
    assert_eq!(status(1, "/healthz", None).await, 200);
    assert_eq!(status(2, "/v1/queues", None).await, 401);
    *clock.0.lock().expect("no panic") = Duration::from_millis(500);
    assert_eq!(status(1, "/v1/queues", Some(&unused)).await, 200);
}
