//! Samples of the waiting jobs of workflows.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{checkout, success};
use crate::jobs::calls::with;
use crate::jobs::steps::pick;
use crate::jobs::{Jobs, assert_refused, field};

impl Jobs {
    /// Returns the ID of a job of this version that waits for a signal after some steps.
    async fn waiting_job(&self, version: u32, steps: u32, name: &str) -> Value {
        let job = self.started_job().await;
        let of_version = |step| with(step, "workflow", checkout(version));
        for order in 1..=steps {
            self.store_step(&job, of_version(success(&format!("step {order}"), order))).await;
        }
        self.suspend(&job, of_version(json!({ "kind": "wait", "name": name, "order": 0 }))).await;
        job["id"].clone()
    }

    async fn sample(&self, body: Value) -> Value {
        self.server.post("/v1/jobs:sampleWaiting", body).await.ok()
    }
}

#[tokio::test]
async fn versions_positions_and_awaited_steps_take_turns() {
    let jobs = Jobs::with(json!({})).await;
    let mut common = Vec::new();
    for _ in 0..12 {
        common.push(jobs.waiting_job(1, 0, "approval").await);
    }
    let other_step = jobs.waiting_job(1, 0, "review").await;
    let other_position = jobs.waiting_job(1, 2, "approval").await;
    let other_version = jobs.waiting_job(2, 0, "approval").await;
    let jobs = jobs.restart(1).await;

    let sample = jobs.sample(json!({ "size": 5 })).await;
    let expected = json!([common[0], other_position, other_step, common[1], other_version]);
    assert_eq!(field(&sample["jobs"], "id"), expected);
    assert_eq!(pick(&sample["jobs"][2], "queue workflow step"), json!(["q", checkout(1), "review"]));
    assert_eq!(field(&sample["workflows"], "waiting_count"), json!([14, 1]));
    assert_eq!(field(&sample["workflows"], "sampled_count"), json!([4, 1]));
    let small = jobs.sample(json!({ "size": 1 })).await;
    assert_eq!(field(&small["jobs"], "id"), json!([other_position]));
    assert_eq!(pick(&small, "position_count sampled_position_count"), json!([3, 1]));
    assert_eq!(jobs.sample(json!({})).await["jobs"].as_array().map(Vec::len), Some(15));
}

#[tokio::test]
async fn names_that_contain_an_id_neither_shrink_the_sample_nor_hide_another_step() {
    let jobs = Jobs::with(json!({})).await;
    for order in 0..30 {
        jobs.waiting_job(1, 0, &format!("approve-{order}")).await;
    }
    for rare in ["approve", "approved", "audit", "review"] {
        let id = jobs.waiting_job(1, 0, rare).await;
        let sampled = field(&jobs.sample(json!({ "size": 16 })).await["jobs"], "id");
        assert!(sampled.as_array().is_some_and(|ids| ids.len() == 16 && ids.contains(&id)), "{rare}");
    }
    let all = field(&jobs.sample(json!({})).await["jobs"], "step");
    let distinct: BTreeSet<_> = all.as_array().expect("a list").iter().map(Value::as_str).collect();
    assert_eq!((all.as_array().map(Vec::len), distinct.len()), (Some(34), 34));
}

#[tokio::test]
async fn a_sample_is_full_however_its_names_divide() {
    let jobs = Jobs::with(json!({})).await;
    for name in ('a'..='t')
        .map(|letter| format!("approve-{letter}"))
        .chain(["again", "audit", "pay"].map(String::from))
    {
        jobs.waiting_job(1, 0, &name).await;
    }
    for size in [2, 3, 7, 20, 22, 23, 24, 60, 1_000] {
        let sampled = field(&jobs.sample(json!({ "size": size })).await["jobs"], "id");
        let distinct: BTreeSet<_> = sampled.as_array().expect("a list").iter().map(Value::as_str).collect();
        assert_eq!(distinct.len(), size.min(23), "of {size}");
    }
}

#[tokio::test]
async fn a_workflow_that_races_a_signal_against_a_sleep_is_waiting_until_that_ends() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.write(&job, json!({ "kind": "sleep", "name": "deadline", "duration": "60s", "order": 0 })).await;
    jobs.write(&job, json!({ "kind": "wait", "name": "approval", "order": 0 })).await;
    jobs.end_run("release", &job, json!({ "wait_for": [0, 1] })).await;
    let waiting = jobs.get(&job["id"]).await;
    assert_eq!(waiting["status"], "waiting");
    assert_eq!(waiting["waiting_for"], json!({ "kind": "wait", "name": "approval", "sleep": "deadline" }));
    jobs.pass(60).await;
    assert_eq!(jobs.get(&job["id"]).await["status"], "ready");
}

#[tokio::test]
async fn only_the_queued_jobs_of_workflows_in_the_named_queues_are_sampled() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("other", json!({})).await;
    let task = jobs.started_job().await;
    jobs.suspend(&task, json!({ "kind": "wait", "name": "approval" })).await;
    let cancelled = jobs.waiting_job(1, 0, "approval").await;
    assert!(jobs.settle("cancel", &cancelled).await);
    let ready = jobs.waiting_job(1, 0, "approval").await;
    jobs.signal(&ready, "yes").await.ok();
    let sample = jobs.sample(json!({ "queues": ["q"] })).await;
    assert_eq!(sample["jobs"], json!([{ "queue": "q", "id": ready, "workflow": checkout(1) }]));
    assert_eq!(jobs.sample(json!({ "queues": ["other"] })).await["workflows"], json!([]));
    jobs.fetch_version(1).await;
    assert_eq!(jobs.sample(json!({})).await["workflows"], json!([]));

    let request = async |body| jobs.server.post("/v1/jobs:sampleWaiting", body).await;
    assert_refused(&request(json!({ "size": 1001 })).await, "size");
    assert_eq!(request(json!({ "queues": ["missing"] })).await.json()["missing"], json!(["missing"]));
}
