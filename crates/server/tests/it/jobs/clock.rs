//! Jumps of the wall clock, and the reset of an environment that is ahead of it.

use std::time::Duration;

use millpond_test_wait::eventually_async;
use serde_json::{Value, json};

use super::{Jobs, field};
use crate::harness::{HOME, event, leases};
use crate::logs::Log;

const HOUR: i64 = 3_600;

impl Jobs {
    /// Moves only the wall clock.
    async fn jump(&self, seconds: i64) {
        self.clock.jump(seconds);
        self.pass(0).await;
    }

    async fn clock_ahead(&self) -> f64 {
        let page = String::from_utf8(self.server.get("/metrics").await.body).expect("utf-8");
        let line = page.lines().find(|line| line.starts_with("millpond_environment_clock_ahead_seconds{"));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("the metric")
    }

    async fn create_plain(&self, queue: &str, spec: Value) {
        self.server.post(&format!("/v1/queues?queue_id={queue}"), json!({ "spec": spec })).await.ok();
    }

    async fn plain(&self, queue: &str, verb: &str, body: Value) -> Value {
        self.server.post(&format!("/v1/queues/{queue}:{verb}"), body).await.ok()
    }

    async fn send_plain(&self, queue: &str) {
        self.plain(queue, "send", json!({ "events": [event("1")] })).await;
    }

    async fn lease_plain(&self, queue: &str) -> Vec<Value> {
        self.plain(queue, "lease", json!({})).await["messages"].as_array().cloned().unwrap_or_default()
    }
}

#[tokio::test]
async fn a_jobs_durations_keep_their_length_after_a_jump() {
    let jobs = Jobs::with(json!({ "expire_in": "900s", "retention": "1800s", "delete_after": "600s" })).await;
    jobs.jump(2 * HOUR).await;
    let running = jobs.send(json!({ "data": "running", "retry_limit": 0 })).await;
    let beating = jobs.send(json!({ "data": "beating", "retry_limit": 0, "heartbeat": "40s" })).await;
    let failing = jobs.send(json!({ "data": "failing", "retry_delay": "300s" })).await;
    let finished = jobs.send(json!({ "data": "finished" })).await;
    assert_eq!(jobs.fetch().await, json!(["running", "beating", "failing", "finished"]));
    assert!(jobs.settle("fail", &failing).await && jobs.settle("complete", &finished).await);
    jobs.send(json!({ "data": "soon", "delay": "10s" })).await;
    jobs.send(json!({ "data": "later", "delay": "300s" })).await;
    jobs.create("idle", json!({ "retention": "1800s" })).await;
    jobs.call_on("idle", "send", json!({ "jobs": [{}] })).await.ok();

    let mut fetched = Vec::new();
    for _ in 0..10 {
        jobs.pass(30).await;
        assert!(jobs.settle("touch", &beating).await);
        fetched.push(jobs.fetch().await);
    }
    let mut expected = vec![json!([]); 10];
    (expected[0], expected[9]) = (json!(["soon"]), json!(["failing", "later"]));
    assert_eq!(fetched, expected);
    assert_eq!(jobs.get(&finished).await["state"], "completed");
    jobs.pass(599).await;
    assert_eq!(jobs.get(&running).await["state"], "active");
    assert_eq!(jobs.lookup(&finished).await.status, 404);
    assert_eq!(field(&jobs.all("idle").await, "state"), json!(["created"]));
    for _ in 0..4 {
        jobs.pass(15).await;
    }
    assert_eq!(jobs.get(&running).await["state"], "failed");
    jobs.pass(841).await;
    assert_eq!(jobs.all("idle").await, json!([]));
}

#[tokio::test]
async fn a_messages_durations_keep_their_length_after_a_jump() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create_plain("leased", json!({ "visibility_timeout": "300s" })).await;
    jobs.create_plain("extended", json!({ "visibility_timeout": "10s" })).await;
    jobs.create_plain("delayed", json!({ "delay": "300s" })).await;
    jobs.create_plain("kept", json!({ "retention": "600s" })).await;
    jobs.jump(48 * HOUR).await;
    for queue in ["leased", "extended", "delayed", "kept"] {
        jobs.send_plain(queue).await;
    }
    assert_eq!(jobs.lease_plain("leased").await.len(), 1);
    let held = leases(&jobs.lease_plain("extended").await);
    for seconds in [60, 239] {
        jobs.plain("extended", "extend", json!({ "leases": held["leases"], "visibility_timeout": "240s" }))
            .await;
        jobs.pass(seconds).await;
    }
    for expected in [0, 1] {
        for queue in ["leased", "extended", "delayed"] {
            assert_eq!(jobs.lease_plain(queue).await.len(), expected, "{queue}");
        }
        jobs.pass(1).await;
    }
    assert_eq!(jobs.lease_plain("kept").await.len(), 1);
}

#[tokio::test]
async fn a_brief_jump_expires_nothing_even_if_it_opens_the_environment() {
    let jobs = Jobs::with(json!({ "retention": "3600s" })).await;
    jobs.send(json!({ "data": "stored" })).await;
    for is_closed in [false, true] {
        eventually_async("the environment closes", async || {
            jobs.clock.advance(Duration::from_secs(5));
            jobs.server.engine.nudge();
            !is_closed || jobs.server.engine.stats().environments_open == 0
        })
        .await;
        jobs.jump(2 * HOUR).await;
        jobs.pass(30).await;
        jobs.jump(-2 * HOUR).await;
        assert_eq!(field(&jobs.all("q").await, "data"), json!(["stored"]));
        assert_eq!(jobs.clock_ahead().await, 0.0);
    }
}

#[tokio::test]
async fn an_environment_that_is_ahead_is_reported_and_can_be_reset() {
    let log = Log::start("warn");
    let jobs = Jobs::with(json!({})).await;
    jobs.create("hourly", json!({})).await;
    jobs.create_plain("plain", json!({})).await;
    jobs.jump(2 * HOUR).await;
    jobs.pass(80).await;
    jobs.call_on("hourly", "schedule", json!({ "expression": "0 * * * *", "missed": "once" })).await.ok();
    jobs.send(json!({ "data": "stored" })).await;
    jobs.send_plain("plain").await;
    jobs.jump(-2 * HOUR).await;
    assert_eq!(jobs.clock_ahead().await, 7_200.0);
    eventually_async("the warning", async || {
        // The timer thread may have written this minute's warning, to another log.
        jobs.pass(60).await;
        log.text().contains("reset-clock")
    })
    .await;

    jobs.server.engine.shut_down().await;
    let (store, now) = (jobs.store.clone(), jobs.server.engine.now());
    let reset = move || [(); 2].map(|()| millpond_runtime::reset_clock(&store, HOME, now).expect("a reset"));
    let ahead = tokio::task::spawn_blocking(reset).await.expect("no panic");
    assert!(ahead[0] > Duration::from_secs(3_600) && ahead[1].is_zero(), "{ahead:?}");
    let jobs = jobs.restart(1).await;
    assert_eq!(jobs.clock_ahead().await, 0.0);
    let start_at = millpond_api::time::render(now.as_millis() + 3_600_000);
    jobs.send(json!({ "data": "in an hour", "start_at": start_at })).await;
    jobs.send_plain("plain").await;
    assert_eq!(jobs.fetch().await, json!(["stored"]));
    assert_eq!(
        jobs.plain("plain", "lease", json!({ "max_messages": 5 })).await["messages"].as_array().map(Vec::len),
        Some(2)
    );
    jobs.pass(3_598).await;
    assert!(!jobs.fetch().await.as_array().expect("a list").contains(&json!("in an hour")));
    jobs.pass(1).await;
    assert_eq!(jobs.fetch().await, json!(["in an hour"]));
    assert_eq!(field(&jobs.all("hourly").await, "state"), json!(["created"]));
}
