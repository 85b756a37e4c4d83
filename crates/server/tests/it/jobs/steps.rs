//! Steps, sleeps and signals.

use std::sync::Arc;

use axum::http::Method;
use millpond_rules::job::limits::PAGE_BYTES;
use millpond_runtime::{Engine, EngineSettings};
use millpond_test_stores::new_store;
use serde_json::{Value, json};

use super::{DAY, Jobs, assert_refused, field};
use crate::harness::{ManualClock, Reply, Server};

pub(super) fn path(id: &Value, rest: &str) -> String {
    format!("/v1/jobQueues/q/jobs/{}{rest}", id.as_str().expect("an ID"))
}

pub(super) fn fenced(job: &Value, mut body: Value) -> Value {
    (body["id"], body["lease_generation"]) = (job["id"].clone(), job["lease_generation"].clone());
    body
}

pub(super) fn approval() -> Value {
    json!({ "kind": "wait", "name": "approval", "duration": "30d" })
}

/// Returns the scope of a job that was sent to `q`.
pub(super) fn scope(id: &Value) -> String {
    format!("q:{}", id.as_str().expect("an ID"))
}

/// Returns the fields with these names, which spaces separate.
pub(super) fn pick(object: &Value, names: &str) -> Value {
    names.split(' ').map(|name| object[name].clone()).collect()
}

impl Jobs {
    pub(super) async fn with_quota(bytes: u64) -> Self {
        let (mut settings, store, clock) =
            (EngineSettings::default(), new_store(), Arc::<ManualClock>::default());
        settings.environment.core.bytes = bytes;
        let engine = Engine::start_with_clock(settings, Arc::new(store.clone()), clock.clone());
        let jobs = Self { server: Server::over(engine).await, clock, store };
        jobs.create("q", json!({})).await;
        jobs
    }

    pub(super) async fn next_job(&self) -> Value {
        self.post_as_current("/v1/jobQueues/q:fetch", json!({})).await["jobs"][0].clone()
    }

    /// Sends the request of a worker that replays failed steps.
    pub(super) async fn post_as_current(&self, path: &str, body: Value) -> Value {
        let headers = [("content-type", "application/json"), ("millpond-steps", "2")];
        self.server.call(Method::POST, path, &headers, body.to_string()).await.ok()
    }

    /// Fails or releases a job as its worker.
    pub(super) async fn end_run(&self, verb: &str, job: &Value, target: Value) {
        assert_eq!(
            self.call(verb, json!({ "jobs": [fenced(job, target)] })).await.ok()["ids"],
            json!([job["id"]])
        );
    }

    pub(super) async fn journal(&self, id: &Value) -> Value {
        self.server.get(&path(id, "/steps")).await.ok()
    }

    pub(super) async fn assert_explained(&self, id: &Value, part: &str) {
        let why = self.server.get(&path(id, ":why")).await.ok();
        assert!(why["sentence"].as_str().expect("text").contains(part), "{why}");
    }

    pub(super) async fn started_job(&self) -> Value {
        self.send(json!({})).await;
        self.next_job().await
    }

    pub(super) async fn store_step(&self, job: &Value, step: Value) -> Value {
        self.call("step", json!({ "steps": [fenced(job, step)] })).await.ok()["results"][0].take()
    }

    async fn release_for(&self, job: &Value, number: &Value) -> Reply {
        self.call("release", json!({ "jobs": [fenced(job, json!({ "wait_for": [number] }))] })).await
    }

    pub(super) async fn suspend(&self, job: &Value, step: Value) {
        self.release_for(job, &self.store_step(job, step).await["step"]["number"]).await.ok();
    }

    pub(super) async fn signal(&self, id: &Value, data: &str) -> Reply {
        self.server
            .post(&path(id, ":signal"), json!({ "name": "approval", "data": data, "idempotency_key": data }))
            .await
    }

    pub(super) async fn results(&self, id: &Value) -> Value {
        field(&self.journal(id).await["steps"], "result")
    }
}

#[tokio::test]
async fn the_first_result_stands_through_a_retry_and_a_restart() {
    let jobs = Jobs::with(json!({})).await;
    let first = jobs.started_job().await;
    assert_eq!(first.get("step_count"), None);
    assert_eq!(jobs.store_step(&first, json!({ "name": "pay", "result": null })).await["outcome"], "stored");
    assert!(jobs.settle("fail", &first["id"]).await);
    assert_refused(
        &jobs.call("update", json!({ "id": first["id"], "job": { "data": 1 } })).await,
        "job.data",
    );

    let jobs = jobs.restart(60).await;
    let second = jobs.next_job().await;
    assert_eq!(second["step_count"], 1);
    assert_eq!(jobs.store_step(&first, json!({ "name": "late" })).await, json!({ "outcome": "stale" }));
    let found = jobs.store_step(&second, json!({ "name": "pay", "result": 2 })).await;
    assert_eq!((&found["outcome"], found["step"].get("result")), (&json!("found"), Some(&Value::Null)));
    jobs.store_step(&second, json!({ "name": "pay", "occurrence": 2, "result": 3 })).await;
    assert_eq!(jobs.results(&first["id"]).await, json!([null, 3]));
}

#[tokio::test]
async fn a_suspended_job_outlasts_its_retention_without_an_attempt_or_attention() {
    for (kind, reason, state) in
        [("sleep", "sleeping", "completed"), ("wait", "waiting_for_signal", "timed_out")]
    {
        let jobs = Jobs::with(json!({ "retry_limit": 0, "retention": "2d" })).await;
        let (job, step) =
            (jobs.started_job().await, json!({ "kind": kind, "name": "approval", "duration": "30d" }));
        jobs.suspend(&job, step.clone()).await;
        jobs.pass(29 * DAY).await;
        assert_eq!(jobs.overview_of("q").await["attention"], json!([]));
        let (why, waiting) = (
            jobs.server.get(&path(&job["id"], ":why")).await.ok(),
            jobs.get(&job["id"]).await["waiting_for"].take(),
        );
        let ending = format!("\"approval\" until {}", waiting["deadline"].as_str().expect("a time"));
        assert!(
            why["reason"] == reason && why["sentence"].as_str().expect("text").ends_with(&ending),
            "{why}"
        );
        assert!(jobs.next_job().await.is_null());

        jobs.pass(DAY).await;
        jobs.signal(&job["id"], "late").await.ok();
        let again = jobs.next_job().await;
        assert_eq!(again["retry_count"], 0);
        assert_eq!(jobs.store_step(&again, step).await["step"]["state"], state);
        assert_eq!(jobs.results(&job["id"]).await, json!([null, "late"]));
    }
}

#[tokio::test]
async fn signals_arrive_once_and_in_order_whenever_they_are_sent() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.send(json!({})).await;
    let wait = |occurrence: u32| json!({ "kind": "wait", "name": "approval", "occurrence": occurrence });
    for (data, created) in [("a", true), ("b", true), ("a", false)] {
        assert_eq!(jobs.signal(&id, data).await.ok()["created"], created);
    }
    let job = jobs.next_job().await;
    for (occurrence, data) in [(1, "a"), (2, "b"), (1, "a")] {
        assert_eq!(jobs.store_step(&job, wait(occurrence)).await["step"]["result"], data);
    }
    let number = jobs.store_step(&job, wait(3)).await["step"]["number"].take();
    jobs.signal(&id, "before the release").await.ok();
    assert_refused(&jobs.release_for(&job, &json!(99)).await, "wait_for");
    jobs.release_for(&job, &number).await.ok();

    let job = jobs.next_job().await;
    assert_eq!(jobs.store_step(&job, wait(3)).await["step"]["result"], "before the release");
    jobs.suspend(&job, wait(4)).await;
    assert_eq!(jobs.get(&id).await["waiting_for"], json!({ "kind": "wait", "name": "approval" }));
    let jobs = jobs.restart(60).await;
    jobs.signal(&id, "last").await.ok();
    assert_eq!(jobs.store_step(&jobs.next_job().await, wait(4)).await["step"]["result"], "last");
    assert!(jobs.settle("complete", &id).await);
    assert_eq!(jobs.signal(&id, "last").await.ok()["created"], false);
}

#[tokio::test]
async fn a_wait_that_failed_its_job_is_repeated_after_a_retry_or_a_redrive() {
    for redrives in [false, true] {
        let jobs = Jobs::with(json!({})).await;
        jobs.create("dead", json!({})).await;
        jobs.send(json!({ "dead_letter": "dead" })).await;
        let job = jobs.next_job().await;
        let fail = async |step: u32| {
            let target = fenced(&job, json!({ "failed_step": step }));
            jobs.call("fail", json!({ "terminal": true, "jobs": [target] })).await
        };
        jobs.store_step(&job, json!({ "name": "pay" })).await;
        jobs.store_step(&job, approval()).await;
        for not_an_ended_wait in 0..3 {
            assert_refused(&fail(not_an_ended_wait).await, "failed_step");
        }
        jobs.signal(&job["id"], "invalid").await.ok();
        fail(1).await.ok();
        if redrives {
            jobs.server.post("/v1/jobQueues/dead:redrive", json!({})).await.ok();
        } else {
            assert!(jobs.settle("retry", &job["id"]).await);
        }

        let again = jobs.next_job().await;
        assert_eq!(jobs.store_step(&again, json!({ "name": "pay" })).await["outcome"], "found");
        jobs.suspend(&again, approval()).await;
        jobs.signal(&job["id"], "valid").await.ok();
        assert_eq!(jobs.store_step(&jobs.next_job().await, approval()).await["step"]["result"], "valid");
        assert!(jobs.settle("complete", &again["id"]).await);
        let refusal = String::from_utf8(jobs.signal(&job["id"], "late").await.body).expect("text");
        assert!(refusal.contains(again["id"].as_str().expect("an ID")), "{refusal}");
    }
}

#[tokio::test]
async fn a_resumed_job_waits_on_unless_its_steps_are_discarded() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let id = &job["id"];
    jobs.suspend(&job, json!({ "kind": "sleep", "name": "embargo", "duration": "1d" })).await;
    jobs.signal(id, "kept").await.ok();
    assert!(jobs.settle("cancel", id).await && jobs.settle("resume", id).await);
    assert_eq!(jobs.get(id).await["waiting_for"]["name"], "embargo");

    assert!(jobs.settle("cancel", id).await);
    jobs.call("resume", json!({ "jobs": [{ "id": id, "discard_steps": true }] })).await.ok();
    let again = jobs.next_job().await;
    assert!(again["step_count"].is_null() && again["step_scope"] == scope(id) + ".1", "{again}");
    assert_eq!(jobs.results(id).await, json!(["kept"]));
}

#[tokio::test]
async fn a_suspended_job_frees_its_slot_and_keeps_its_fifo_key() {
    let jobs = Jobs::with(json!({ "policy": "key_strict_fifo", "concurrency_max": 1 })).await;
    for (data, key) in [(1, "a"), (2, "a"), (3, "b")] {
        jobs.send(json!({ "data": data, "singleton_key": key })).await;
    }
    let first = jobs.next_job().await;
    jobs.suspend(&first, approval()).await;
    let other = jobs.next_job().await;
    assert!(other["data"] == 3 && jobs.settle("complete", &other["id"]).await);
    assert!(jobs.next_job().await.is_null());
    for (name, states) in [("other", json!([])), ("approval", json!(["timed_out"]))] {
        let ended = jobs.server.post(&path(&first["id"], ":wake"), json!({ "name": name })).await.ok();
        assert_eq!(field(&ended["steps"], "state"), states);
    }
    assert_eq!(jobs.fetch().await, json!([1]));
}

#[tokio::test]
async fn a_step_past_a_limit_is_refused_by_name() {
    let jobs = Jobs::with(json!({ "policy": "short" })).await;
    let assert_limit = async |job: &Value, step: Value, limit: &str| {
        let error = jobs.store_step(job, step).await["error"].to_string();
        assert!(error.contains("approval") && error.contains(limit), "{error}");
    };
    let sized = |occurrence: u32, bytes: usize| json!({ "name": "approval", "occurrence": occurrence, "result": "x".repeat(bytes - 2) });
    let job = jobs.started_job().await;
    assert_limit(&job, approval(), "policy short").await;
    assert_limit(&job, json!({ "name": "approval\0" }), "U+0000").await;
    assert_limit(&job, sized(1, (1 << 20) + 1), "limit 1048576").await;
    for occurrence in 1..16 {
        assert_eq!(jobs.store_step(&job, sized(occurrence, 1 << 20)).await["outcome"], "stored");
    }
    assert_limit(&job, sized(16, 1 << 20), "limit 16777216").await;
    let page = jobs.server.get(&path(&job["id"], "/steps?page_token=13")).await.ok();
    assert_eq!(json!([field(&page["steps"], "number"), page["next_page_token"]]), json!([[13], "14"]));

    let job = jobs.started_job().await;
    for hundred in 0..10 {
        let steps: Vec<_> = (1..=100).map(|n| fenced(&job, sized(hundred * 100 + n, 2))).collect();
        jobs.call("step", json!({ "steps": steps })).await.ok();
    }
    assert_limit(&job, sized(1_001, 2), "1000 steps").await;
}

#[tokio::test]
async fn steps_count_towards_the_quota_until_their_job_is_deleted() {
    let jobs = Jobs::with_quota(10_000).await;
    let job = jobs.started_job().await;
    let step = json!({ "name": "large", "result": "x".repeat(11_000) });
    assert_eq!(jobs.store_step(&job, step).await["outcome"], "stored");
    assert_eq!(jobs.call("send", json!({ "jobs": [{}] })).await.json()["code"], "byte_limit");
    assert_eq!(jobs.signal(&job["id"], "early").await.json()["code"], "byte_limit");
    jobs.suspend(&job, approval()).await;
    jobs.signal(&job["id"], "awaited").await.ok();
    assert!(jobs.settle("delete", &job["id"]).await);
    jobs.send(json!({})).await;
}

#[tokio::test]
async fn an_upsert_and_a_redrive_leave_a_suspended_job_alone() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("other", json!({})).await;
    let id = jobs.send(json!({ "singleton_key": "k", "data": 1 })).await;
    jobs.suspend(&jobs.next_job().await, approval()).await;
    jobs.call("update", json!({ "singleton_key": "k", "upsert": true, "job": { "data": 2 } })).await.ok();
    assert_eq!(jobs.call("redrive", json!({ "destination": "other" })).await.ok()["skipped_count"], 1);
    assert_eq!(field(&jobs.all("other").await, "data"), json!([2]));
    jobs.signal(&id, "yes").await.ok();
    jobs.call("redrive", json!({ "destination": "other" })).await.ok();
    let moved = jobs.all("other").await[1].take();
    assert_eq!(json!([moved["data"], moved["step_count"], moved["step_scope"]]), json!([1, 1, scope(&id)]));
}

#[tokio::test]
async fn jobs_whose_journals_exceed_one_commit_all_time_out_and_expire() {
    let jobs = Jobs::with(json!({ "retry_limit": 0, "expire_in": "60s", "delete_after": "1h" })).await;
    let step = json!({ "name": "large", "result": "x".repeat((1 << 20) - 2) });
    let count = (PAGE_BYTES >> 20) + 2;
    for _ in 0..count {
        jobs.store_step(&jobs.started_job().await, step.clone()).await;
    }
    jobs.pass(120).await;
    assert_eq!(jobs.status().await["failed_count"], count);
    jobs.pass(DAY).await;
    assert_eq!(jobs.status().await["failed_count"], 0);
}

#[tokio::test]
async fn a_settlement_that_takes_several_commits_applies_once_to_each_job() {
    let jobs = Jobs::with(json!({ "retry_limit": 1 })).await;
    let mut ids = Vec::new();
    for _ in 0..(PAGE_BYTES >> 20) + 2 {
        ids.push(jobs.started_job().await["id"].take());
    }
    let targets: Vec<_> = ids.iter().chain(&ids[..1]).map(|id| json!({ "id": id })).collect();
    let output = "x".repeat((1 << 20) - 2);
    let failed = jobs.call("fail", json!({ "jobs": targets, "output": output })).await;
    assert_eq!(failed.ok()["ids"], json!(ids));
    assert_eq!(jobs.status().await["failed_count"], 0);
}

#[tokio::test]
async fn jobs_with_one_id_have_different_scopes_and_a_key_is_an_id() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("other", json!({})).await;
    let (key, id) = (json!("0123456789abcdef0123456789abcdef"), "01234567-89ab-cdef-0123-456789abcdef");
    for queue in ["q", "other"] {
        jobs.call_on(queue, "send", json!({ "jobs": [{ "id": key }] })).await.ok();
        let job = jobs.call_on(queue, "fetch", json!({})).await.ok()["jobs"][0].take();
        assert_eq!(pick(&job, "id step_scope"), json!([id, format!("{queue}:{id}")]));
    }
    assert_eq!(jobs.get(&key).await["id"], id);
}

#[tokio::test]
async fn a_redriven_job_gets_its_signals_after_the_jobs_before_it_are_cleaned_up() {
    for (first_kept_for, destination) in [("3s", "q"), ("3s", "other"), ("1d", "other")] {
        let jobs = Jobs::with(json!({})).await;
        let spec = json!({ "retry_limit": 0, "dead_letter": "dead", "delete_after": "3s" });
        jobs.create("dead", json!({})).await;
        jobs.create("other", spec.clone()).await;
        jobs.server.patch("/v1/jobQueues/q", spec).await.ok();
        let id = jobs.send(json!({ "delete_after": first_kept_for })).await;
        let mut job = jobs.next_job().await;
        for queue in ["q", destination] {
            jobs.call_on(queue, "fail", json!({ "jobs": [{ "id": job["id"] }] })).await.ok();
            jobs.pass(5).await;
            jobs.call_on("dead", "redrive", json!({ "destination": destination })).await.ok();
            job = jobs.call_on(destination, "fetch", json!({})).await.ok()["jobs"][0].take();
        }
        let jobs = jobs.restart(5).await;
        assert_eq!(job["step_scope"], scope(&id));
        assert_eq!(pick(&jobs.signal(&id, "yes").await.ok(), "queue id"), pick(&job, "queue id"));
    }
}
