//! Every check reports an environment that is stalled or has failed, and stops when it recovers.

use std::sync::Arc;
use std::time::Duration;

use millpond_runtime::{CLOCKS_DISAGREE, Cause, Engine, EngineSettings, STALL_AFTER};
use millpond_store::{MemoryDisk, StoreCause, StoreError, StoreErrorKind};
use millpond_test_wait::eventually_async;
use serde_json::json;

use crate::gate::GatedDisk;
use crate::hang_ups::listen;
use crate::harness::{HOME, ManualClock, Server, refused};
use crate::jobs::stalled_disk::{assert_succeeds, begin, begin_send};
use crate::logs::Log;
use crate::metrics::document;

const OTHER: &str = "orgs/o/projects/p/envs/other";
const SECOND: Duration = Duration::from_secs(1);

struct World {
    server: Server,
    disk: GatedDisk,
    clock: Arc<ManualClock>,
}

impl World {
    /// Starts a server whose environment has not been opened.
    async fn closed() -> Self {
        let (disk, clock) = (GatedDisk::default(), Arc::<ManualClock>::default());
        let engine =
            Engine::start_with_clock(EngineSettings::default(), Arc::new(disk.clone()), clock.clone());
        Self { server: Server::over(engine).await, disk, clock }
    }

    async fn with_queue() -> Self {
        let world = Self::closed().await;
        world.server.post("/v1/queues?queue_id=q", json!({})).await.ok();
        world
    }

    /// Sends four times, five seconds apart, while every commit fails.
    async fn fail_commits(&self, error: fn() -> StoreError) {
        self.disk.fail_commits(HOME, Some(error));
        for _ in 0..4 {
            self.clock.advance(5 * SECOND);
            assert!(self.server.begin_send().await.expect("a response").is_server_error());
        }
    }
}

/// Checks that the API and the metrics report these states and causes of the default environment, and how readiness responds.
async fn assert_reports(server: &Server, expected: Option<(&str, &str)>, readiness: u16) {
    let listed =
        expected.map(|(state, cause)| json!([{ "environment": HOME, "state": state, "cause": cause }]));
    assert_eq!(server.get("/v1/servers").await.ok()["problems"], listed.unwrap_or_default());
    let page = String::from_utf8(server.get("/metrics").await.body).expect("utf-8");
    let series: Vec<_> =
        page.lines().filter(|line| line.starts_with("millpond_environment_unhealthy")).collect();
    let sample = |(state, cause)| {
        format!(r#"millpond_environment_unhealthy{{environment="{HOME}",state="{state}",cause="{cause}"}} 1"#)
    };
    assert_eq!(series, Vec::from_iter(expected.map(sample)));
    // Readiness passes if listing the environments is slow.
    eventually_async("readiness agrees", async || server.get("/readyz").await.status == readiness).await;
    assert_eq!(server.get("/healthz").await.status, 200);
}

async fn until_fine(server: &Server) {
    eventually_async("it recovers", async || server.engine.problems().is_empty()).await;
    assert_reports(server, None, 200).await;
}

#[tokio::test]
async fn a_commit_that_hangs_is_a_stall_until_it_ends() {
    let World { server, disk, clock } = World::with_queue().await;
    let held = disk.hold(HOME);
    let sending = server.begin_send();
    disk.begun(HOME).await;
    clock.advance(STALL_AFTER - SECOND);
    assert_eq!(server.get("/readyz").await.status, 200);

    clock.advance(SECOND);
    assert_reports(&server, Some(("stalled", "write_hangs")), 503).await;
    let reply = server.get("/readyz").await;
    assert_eq!(reply.refusal(), refused(503, "storage_unavailable"));
    let detail = reply.json()["detail"].to_string();
    assert!(detail.contains("write_hangs") && !detail.contains(HOME), "{detail}");

    // The engine's own thread, whose log is not captured, can be first to log it. Each minute brings a reminder.
    let log = Log::start("warn");
    let line = eventually_async("it is logged", async || {
        clock.advance(60 * SECOND);
        server.engine.nudge();
        log.lines("an environment is stalled").pop()
    })
    .await;
    assert_eq!([&line["environment"], &line["cause"]], [HOME, "write_hangs"]);

    drop(held);
    assert_eq!(sending.await.expect("a response"), 200);
    until_fine(&server).await;
}

#[tokio::test]
async fn commits_that_keep_failing_are_a_stall_although_the_store_reopens() {
    let unavailable: fn() -> StoreError = || StoreError::new(StoreErrorKind::Unavailable, "commit");
    let locked =
        || StoreError::new(StoreErrorKind::Unavailable, "commit").with_cause(StoreCause::LockTimeout);
    for (error, cause) in [(unavailable, "unavailable"), (locked, "locked")] {
        let world = World::with_queue().await;
        world.fail_commits(error).await;
        assert_reports(&world.server, Some(("stalled", cause)), 503).await;
        world.disk.fail_commits(HOME, None);
        world.clock.advance(5 * SECOND);
        world.server.send(&["1"]).await;
        until_fine(&world.server).await;
    }
}

#[tokio::test]
async fn damage_that_is_met_again_and_again_is_reported_and_leaves_the_server_ready() {
    let world = World::with_queue().await;
    world.fail_commits(|| StoreError::new(StoreErrorKind::Corrupt, "a page")).await;
    assert_reports(&world.server, Some(("failed", "damaged")), 200).await;
}

#[tokio::test]
async fn a_corrupt_environment_leaves_the_server_ready_only_among_others() {
    let World { server, disk, clock } = World::closed().await;
    disk.fail_opens(HOME, Some(|| StoreError::new(StoreErrorKind::Corrupt, "a file")));
    assert_eq!(server.get("/v1/queues").await.code(), "storage_corrupt");
    assert_reports(&server, Some(("failed", "corrupt")), 503).await;
    server.engine.create_environment(OTHER).await.expect("it is created");
    assert_reports(&server, Some(("failed", "corrupt")), 200).await;

    disk.fail_opens(HOME, None);
    clock.advance(5 * SECOND);
    server.engine.nudge();
    until_fine(&server).await;
}

#[tokio::test]
async fn an_environment_that_a_wrong_clock_keeps_closed_leaves_the_server_ready() {
    let World { server, disk, .. } = World::closed().await;
    let refuse = || {
        StoreError::new(StoreErrorKind::Unavailable, CLOCKS_DISAGREE).with_cause(StoreCause::ClocksDisagree)
    };
    disk.fail_opens(HOME, Some(refuse));
    assert_eq!(server.get("/v1/queues").await.code(), "storage_unavailable");
    assert_reports(&server, Some(("failed", "clock")), 200).await;
}

#[tokio::test]
async fn a_full_disk_is_reported_and_leaves_the_server_ready() {
    let disk = MemoryDisk::default();
    let server = Server::over(Engine::start(EngineSettings::default(), Arc::new(disk.clone()))).await;
    server.post("/v1/queues?queue_id=q", json!({})).await.ok();
    for expected in [Some(("failed", "full")), None] {
        disk.set_space_exhausted(expected.is_some());
        eventually_async("space is measured", async || {
            server.engine.nudge();
            server.engine.problems().is_empty() == expected.is_none()
        })
        .await;
        assert_reports(&server, expected, 200).await;
    }
}

#[tokio::test]
async fn an_open_that_hangs_is_a_stall_unless_it_migrates() {
    let World { server, disk, clock } = World::closed().await;
    let held = disk.hold_opens(HOME);
    let sending = server.begin_send();
    disk.begun(HOME).await;
    disk.set_migrating(true);
    clock.advance(3_600 * SECOND);
    assert_eq!(server.get("/readyz").await.status, 200);
    disk.set_migrating(false);
    assert_eq!(server.get("/readyz").await.status, 200, "the rest of the open has its own time");

    clock.advance(STALL_AFTER);
    assert_reports(&server, Some(("stalled", "open_hangs")), 503).await;
    drop(held);
    assert_eq!(sending.await.expect("a response"), 404);
    until_fine(&server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_checks_respond_while_more_environments_hang_than_there_are_threads() {
    let World { server, disk, clock } = World::with_queue().await;
    let address = listen(&server).await;
    let names: Vec<_> =
        (0..EngineSettings::default().writer_threads).map(|n| format!("{OTHER}{n}")).collect();
    for name in &names {
        server.engine.create_environment(name).await.expect("it is created");
        server.post(&format!("/v1/{name}/jobQueues?queue_id=q"), json!({})).await.ok();
    }
    let (mut held, mut clients) = (Vec::new(), Vec::new());
    for name in &names {
        held.push(disk.hold(name));
        clients.push(begin_send(address, name, 0).await);
        disk.begun(name).await;
    }
    clock.advance(STALL_AFTER);
    eventually_async("the idle environment waits for a writer", async || {
        server.engine.nudge();
        let mut problems = server.engine.problems().into_iter();
        problems.any(|problem| &*problem.environment == HOME && problem.cause == Cause::WritersBlocked)
    })
    .await;
    for path in ["/healthz", "/metrics", "/v1/servers"] {
        assert_succeeds(begin(address, &format!("GET {path}"), "").await).await;
    }
    assert_eq!(server.get("/readyz").await.status, 503);
    drop(held);
    for client in clients {
        assert_succeeds(client).await;
    }
    until_fine(&server).await;
}

/// The runtime has one thread, which would wait for the commit if it closed the store itself.
#[tokio::test]
async fn losing_the_ownership_lease_during_a_hung_commit_blocks_no_request_thread() {
    let World { server, disk, .. } = World::with_queue().await;
    let held = disk.hold(HOME);
    let first = server.begin_send();
    disk.begun(HOME).await;
    disk.renew_hold();
    let second = server.begin_send();
    eventually_async("the loss is noticed", async || server.engine.has_failed(HOME)).await;
    assert_eq!(server.get("/healthz").await.status, 200);
    drop(held);
    assert!(first.await.expect("a response").is_server_error(), "its outcome is unknown");
    assert_eq!(second.await.expect("a response"), 200);
}

#[test]
fn every_cause_is_documented_with_its_state() {
    let page = document("operations/monitoring.md");
    for cause in Cause::ALL {
        assert!(page.contains(&format!("| `{}` | {} |", cause.name(), cause.state())), "{cause:?}");
    }
}
