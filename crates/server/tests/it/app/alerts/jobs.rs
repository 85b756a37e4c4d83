//! The alerts of job queues.

use serde_json::{Value, json};

use crate::app::{DAY, World};

fn worker() -> Value {
    json!({ "id": "00000000-0000-4000-8000-000000000001", "host": "web", "process_id": 7 })
}

impl World {
    async fn watching(rule: Value) -> Self {
        let world = Self::empty().await;
        world.configure(json!([rule])).await;
        world
    }

    async fn on_jobs(&self, call: &str, body: Value) -> Value {
        self.server.post(&format!("/v1/jobQueues/{call}"), body).await.ok()
    }

    /// Creates a job queue with ten ready jobs.
    async fn job_queue(&self, name: &str, settings: Value) {
        self.server.post(&format!("/v1/jobQueues?queue_id={name}"), settings).await.ok();
        self.on_jobs(&format!("{name}:send"), json!({ "jobs": vec![json!({}); 10] })).await;
    }

    async fn end_job(&self, queue: &str, verb: &str) {
        let job = self.on_jobs(&format!("{queue}:fetch"), json!({})).await["jobs"][0].take();
        let mut body = json!({ "jobs": [{ "id": job["id"] }] });
        if verb == "fail" {
            body["jobs"][0]["lease_generation"] = job["lease_generation"].clone();
            body["output"] = json!({ "message": "connection refused" });
        }
        self.on_jobs(&format!("{queue}:{verb}"), body).await;
    }

    /// Returns the subjects of all alerts after this time. Rules run at the end of a batch, hence the two reads.
    async fn subjects_after(&self, seconds: u64) -> Value {
        self.pass(seconds);
        self.alerts().await;
        self.raised("subject").await
    }
}

#[tokio::test]
async fn an_open_breaker_alerts_only_under_its_own_rule() {
    let world = World::watching(json!({ "backlog": 100, "retry_depth": 100 })).await;
    for queue in ["a", "b"] {
        world.job_queue(queue, json!({ "circuit_breaker": { "failures": 2 }, "retry_limit": 0 })).await;
        world.end_job(queue, "fail").await;
    }
    world.end_job("a", "fail").await;
    assert_eq!(world.subjects_after(1).await, json!([]));
    world.configure(json!([{ "queue": "b", "breaker": true }])).await;
    assert_eq!(world.subjects_after(1).await, json!([]));
    world.end_job("b", "fail").await;
    assert_eq!(world.subjects_after(1).await, json!(["b"]));
    world.configure(json!([{ "breaker": true }])).await;
    assert_eq!(world.subjects_after(1).await, json!(["a", "b"]));
    assert_eq!(world.raised("kind").await, json!(["breaker_open", "breaker_open"]));
}

#[tokio::test]
async fn final_failures_are_counted_by_day_and_across_restarts() {
    let world = World::watching(json!({ "failed_jobs": 2 })).await;
    world.job_queue("retried", json!({ "retry_limit": 5 })).await;
    world.job_queue("a", json!({ "retry_limit": 0, "expire_in": "5s" })).await;
    world.end_job("a", "fail").await;
    world.pass(DAY);
    for verb in ["fail", "complete", "cancel"] {
        world.end_job("a", verb).await;
        world.end_job("retried", "fail").await;
    }
    assert_eq!(world.subjects_after(1).await, json!([]));

    let world = world.restart(1).await;
    world.on_jobs("a:fetch", json!({})).await;
    world.pass(60);
    world.end_job("a", "complete").await;
    assert_eq!(
        world.raised("message").await,
        json!(["2 jobs of a failed for good since 00:00 UTC (threshold 2)."])
    );
    world.end_job("a", "fail").await;
    assert_eq!(world.raised("kind").await, json!(["jobs_failed"]));
}

#[tokio::test]
async fn workers_get_the_full_time_after_a_restart_and_their_absence_alerts_daily() {
    let world = World::watching(json!({ "no_worker": "5m" })).await;
    world.job_queue("a", json!({})).await;
    assert_eq!(world.subjects_after(1).await, json!([]));
    let world = world.restart(600).await;
    // The last wait is long enough to close an idle environment.
    for seconds in [0, 1, 298] {
        assert_eq!(world.subjects_after(seconds).await, json!([]));
    }
    assert_eq!(world.subjects_after(2).await, json!(["a"]));
    assert_eq!(world.subjects_after(DAY).await, json!(["a"]));
    assert_eq!(world.subjects_after(301).await, json!(["a", "a"]));
    assert_eq!(world.raised("kind").await[0], "worker_missing");
}

#[tokio::test]
async fn no_worker_is_missing_from_a_paused_held_busy_polled_empty_or_dead_letter_queue() {
    let world = World::watching(json!({ "no_worker": "30s" })).await;
    world.server.post("/v1/jobQueues?queue_id=empty", json!({})).await.ok();
    for queue in ["paused", "held", "busy", "dead"] {
        world.job_queue(queue, json!({})).await;
    }
    world.job_queue("polled", json!({ "retry_limit": 0, "dead_letter": "dead" })).await;
    world.server.post("/v1/queues/paused:pause", json!({})).await.ok();
    world.on_jobs("held:hold", json!({ "delay": "1h" })).await;
    world.on_jobs("busy:fetch", json!({})).await;
    for _ in 0..4 {
        world.end_job("polled", "fail").await;
        assert_eq!(world.subjects_after(20).await, json!([]));
    }
    world.server.post("/v1/queues/paused:resume", json!({})).await.ok();
    assert_eq!(world.subjects_after(1).await, json!([]));
    assert_eq!(world.subjects_after(29).await, json!(["polled"]));
    assert_eq!(world.subjects_after(1).await, json!(["paused", "polled"]));
}

#[tokio::test]
async fn a_worker_that_stops_watching_is_missing_although_it_holds_jobs() {
    let world = World::watching(json!({ "no_worker": "30s" })).await;
    world.job_queue("a", json!({})).await;
    world.on_jobs("a:fetch", json!({ "worker": worker(), "fetch_number": 1, "max_jobs": 10 })).await;
    for number in 1..=3 {
        let queues = json!([{ "queue": "a", "slots": 10, "max_jobs": 1 }]);
        let watch = json!({ "worker": worker(), "number": number, "queues": queues });
        world.server.post("/v1/workers:watch", watch).await.ok();
        assert_eq!(world.subjects_after(20).await, json!([]));
    }
    assert_eq!(world.subjects_after(10).await, json!(["a"]));
    assert_eq!(
        world.raised("message").await,
        json!(["a has had no worker for 30s. Jobs: 0 ready, 10 active."])
    );
}
