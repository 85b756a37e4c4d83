//! When alerts are raised and retried. Their delivery is tested with the real binary.

mod jobs;

use millpond_rules::Command;
use millpond_rules::alert::{AlertCommand, Recipient};
use serde_json::{Value, json};

use super::{DAY, World, field};
use crate::harness::{HOME, event, refused};

impl World {
    async fn configure(&self, rules: Value) {
        self.patch("/v1/alertSettings", json!({ "emails": ["ops@example.com"], "rules": rules })).await.ok();
    }

    async fn alerts(&self) -> Value {
        self.server.get("/v1/alerts").await.ok()["alerts"].take()
    }

    async fn raised(&self, name: &str) -> Value {
        field(&self.alerts().await, name)
    }

    /// Runs one batch per outcome.
    async fn run_each(&self, outcomes: &[&str]) {
        for outcome in outcomes {
            self.send([1]).await;
            let leased = self.lease().await;
            self.try_settle(&leased, json!({ "outcome": outcome, "reason": "disk full" })).await.ok();
        }
    }
}

#[tokio::test]
async fn three_failed_batches_in_a_row_alert_once_a_day() {
    let world = World::with(json!({})).await;
    world.run_each(&["failed", "failed", "failed", "ok"]).await;
    assert_eq!(
        world.server.post("/v1/alerts:test", json!({})).await.refusal(),
        refused(409, "invalid_state")
    );
    world.configure(json!([])).await;
    world.run_each(&["failed", "failed", "ok", "failed", "timeout", "error"]).await;
    assert_eq!(world.alerts().await, json!([]));
    world.run_each(&["failed"]).await;
    assert_eq!(
        world.raised("message").await,
        json!(["3 batches of queue q failed in a row. Last error: disk full"])
    );

    let world = world.restart(1).await;
    world.run_each(&["failed"]).await;
    assert_eq!(world.raised("kind").await, json!(["queue_failed"]));
    world.pass(DAY);
    world.run_each(&["failed"]).await;
    assert_eq!(world.raised("subject").await, json!(["q", "q"]));
}

#[tokio::test]
async fn ninety_percent_of_the_daily_cap_alerts() {
    let world = World::with(json!({})).await;
    world.configure(json!([])).await;
    world.patch("/v1/app", json!({ "daily_operations_max": 10 })).await.ok();
    world.send(1..=8).await;
    assert_eq!(world.alerts().await, json!([]));
    world.send([9]).await;
    assert_eq!(world.raised("kind").await, json!(["queue_ops_cap"]));
    world.send([10]).await;
    assert_eq!(world.raised("kind").await, json!(["queue_ops_cap"]));
}

#[tokio::test]
async fn rules_watch_the_backlog_and_retry_depth_of_queues_job_queues_and_triggers() {
    let world = World::with(json!({ "retry_delay": "0s" })).await;
    let post = async |path: &str, body| world.server.post(&format!("/v1/{path}"), body).await.ok();
    post("jobQueues?queue_id=jobs", json!({})).await;
    post("topics?topic_id=t", json!({})).await;
    post("topics/t/groups?group_id=g", json!({})).await;
    post("triggers?trigger_id=hook", json!({ "topic": "t", "group": "g", "target": "http://127.0.0.1:9/" }))
        .await;
    let rules =
        json!([{ "backlog": 3 }, { "trigger": "hook", "backlog": 1 }, { "queue": "q", "retry_depth": 3 }]);
    world.configure(rules).await;

    world.send([1, 2]).await;
    post("jobQueues/jobs:send", json!({ "jobs": [{}, {}, {}] })).await;
    post("topics/t:send", json!({ "events": [event("e")] })).await;
    world.pass(1);
    world.app().await;
    assert_eq!(world.raised("subject").await, json!(["triggers/hook", "jobs"]));

    world.run("timeout").await;
    world.run("timeout").await;
    assert_eq!(world.raised("kind").await, json!(["backlog", "backlog"]));
    world.run("ok").await;
    assert_eq!(world.raised("kind").await, json!(["retry_depth", "backlog", "backlog"]));
}

#[tokio::test]
async fn invalid_settings_are_refused_and_change_nothing() {
    let world = World::with(json!({})).await;
    for (body, status, code) in [
        (json!({ "emails": ["a@example.com\r\nBcc: b@example.com"] }), 400, "invalid_field"),
        (json!({ "webhook_url": "ftp://127.0.0.1/" }), 400, "invalid_field"),
        (json!({ "emails": ["a@example.com"], "rules": [{ "queue": "q" }] }), 400, "invalid_field"),
        (json!({ "rules": [{ "queue": "typo", "backlog": 1 }] }), 404, "queue_not_found"),
        (json!({ "rules": [{ "breaker": false }] }), 400, "invalid_field"),
        (json!({ "rules": [{ "failed_jobs": 0 }] }), 400, "invalid_field"),
        (json!({ "rules": [{ "no_worker": "9s" }] }), 400, "invalid_field"),
        (json!({ "rules": [{ "trigger": "hook", "breaker": true }] }), 400, "invalid_field"),
        (json!({ "rules": [{ "queue": "q", "failed_jobs": 1 }] }), 400, "unsuited_resource"),
        (json!({ "rules": [{ "trigger": "typo", "backlog": 1 }] }), 404, "trigger_not_found"),
    ] {
        assert_eq!(world.patch("/v1/alertSettings", body).await.refusal(), refused(status, code));
    }
    assert_eq!(world.server.get("/v1/alertSettings").await.ok(), json!({ "emails": [], "rules": [] }));
}

#[tokio::test]
async fn a_delivery_is_retried_with_backoff_for_three_days() {
    let world = World::empty().await;
    let mut dispatches = world.server.engine.watch_alerts();
    world.configure(json!([])).await;
    world.server.post("/v1/alerts:test", json!({})).await.ok();
    let mut fail = async || {
        let (_, dispatch) = dispatches.recv().await.expect("an attempt");
        assert_eq!(dispatch.recipient, Recipient::Email("ops@example.com".into()));
        let report = Command::Alert(AlertCommand::Report(dispatch, Some("down".into())));
        world.server.engine.submit(HOME, report).await.expect("it is recorded");
        world.alerts().await[0]["deliveries"][0].take()
    };
    assert_eq!(fail().await["next_time"], "2023-11-14T22:13:21Z");
    world.pass(1);
    assert_eq!(fail().await["next_time"], "2023-11-14T22:13:23Z");
    world.pass(3 * DAY);
    let expected = json!({ "channel": "email", "recipient": "ops@example.com", "state": "abandoned", "attempts": 3, "error": "down" });
    assert_eq!(fail().await, expected);
}

#[tokio::test]
async fn crashes_alert_when_they_dead_letter_a_message() {
    let world = World::with(json!({})).await;
    world.configure(json!([])).await;
    world.send([1]).await;
    for _ in 0..10 {
        assert_eq!(world.alerts().await, json!([]));
        world.run("lost").await;
    }
    assert_eq!(world.raised("kind").await, json!(["queue_failed"]));
}
