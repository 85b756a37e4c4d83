//! Exhausted storage: requests that add data fail, everything else works, and no job is harmed.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::job::{JobEntry, JobValue};
use millpond_rules::record::Record;
use millpond_runtime::{Engine, EngineSettings};
use millpond_store::MemoryDisk;
use millpond_test_stores::new_store;
use millpond_test_wait::eventually_async;
use serde_json::json;

use super::steps::fenced;
use super::streams::Viewer;
use super::{Jobs, field};
use crate::harness::{HOME, ManualClock, Server, refused};

async fn on_disk(disk: &MemoryDisk) -> Jobs {
    let clock = Arc::new(ManualClock::default());
    let engine = Engine::start_with_clock(EngineSettings::default(), Arc::new(disk.clone()), clock.clone());
    let jobs = Jobs { server: Server::over(engine).await, clock, store: new_store() };
    jobs.create("done", json!({})).await;
    jobs.create("q", json!({ "on_complete": "done", "expire_in": "60s", "retry_limit": 0 })).await;
    jobs
}

async fn set_exhausted(jobs: &Jobs, disk: &MemoryDisk, exhausted: bool) {
    disk.set_space_exhausted(exhausted);
    eventually_async("space is measured", async || {
        jobs.server.engine.nudge();
        jobs.server.engine.survey_conditions(HOME).await.and_then(|own| own.space_exhausted)
            == Some(exhausted)
    })
    .await;
}

#[tokio::test]
async fn a_completion_that_adds_data_waits_for_space_without_losing_its_lease() {
    let disk = MemoryDisk::default();
    let jobs = on_disk(&disk).await;
    let [running, deleted] = [jobs.send(json!({})).await, jobs.send(json!({})).await];
    jobs.fetch().await;
    jobs.call_on("done", "send", json!({ "jobs": [{}] })).await.ok();
    let other = jobs.call_on("done", "fetch", json!({})).await.ok()["jobs"][0]["id"].clone();
    set_exhausted(&jobs, &disk, true).await;

    for (queue, verb, body) in [
        ("q", "complete", json!({ "jobs": [{ "id": running }] })),
        ("q", "fail", json!({ "jobs": [{ "id": running }] })),
        ("done", "complete", json!({ "jobs": [{ "id": other, "output": 1 }] })),
        ("q", "fetch", json!({})),
        ("q", "schedule", json!({ "expression": "* * * * *" })),
    ] {
        let reply = jobs.call_on(queue, verb, body).await;
        assert_eq!(reply.refusal(), refused(507, "storage_full"), "{queue}:{verb}");
        assert!(reply.json()["detail"].as_str().is_some_and(|text| text.contains("until they are purged")));
    }
    jobs.call_on("done", "complete", json!({ "jobs": [{ "id": other }] })).await.ok();
    jobs.call_on("done", "purge", json!({ "states": ["completed"] })).await.ok();
    assert!(jobs.settle("delete", &deleted).await);
    assert_eq!(jobs.server.get("/readyz").await.status, 200);
    for _ in 0..5 {
        jobs.pass(40).await;
    }
    assert_eq!(jobs.get(&running).await["state"], "active");

    set_exhausted(&jobs, &disk, false).await;
    assert!(jobs.settle("complete", &running).await);
    assert_eq!(field(&jobs.all("done").await, "state"), json!(["created"]));
}

#[tokio::test]
async fn a_cancelled_call_is_deleted_while_its_child_runs_on_for_another() {
    let disk = MemoryDisk::default();
    let jobs = on_disk(&disk).await;
    let stored_calls = || {
        let is_call =
            |record: &&Record| matches!(record, Record::Job(JobEntry { value: JobValue::Call(_), .. }));
        disk.dump(HOME).records.iter().filter(is_call).count()
    };
    let call = json!({ "jobs": [{ "queue": "q", "dedup_key": "k" }] });
    jobs.call_on("done", "send", json!({ "jobs": [{}, {}] })).await.ok();
    let [creator, sharer] = [jobs.take("done").await, jobs.take("done").await];
    let child = jobs.await_call(&creator, call.clone()).await;
    assert_eq!(jobs.await_call(&sharer, call).await, child);
    let of_creator = json!({ "jobs": [{ "id": creator["id"] }] });
    jobs.call_on("done", "cancel", of_creator.clone()).await.ok();
    jobs.pass(0).await;
    assert_eq!(stored_calls(), 2);

    set_exhausted(&jobs, &disk, true).await;
    jobs.call_on("done", "delete", of_creator).await.ok();
    eventually_async("the call is deleted", async || stored_calls() == 1).await;
    assert_eq!(jobs.get(&child).await["state"], "created");

    set_exhausted(&jobs, &disk, false).await;
    jobs.call_on("done", "cancel", json!({ "jobs": [{ "id": sharer["id"] }] })).await.ok();
    jobs.pass(0).await;
    assert_eq!(jobs.get(&child).await["state"], "cancelled");
}

#[tokio::test]
async fn a_schedule_waits_for_space() {
    let disk = MemoryDisk::default();
    let jobs = on_disk(&disk).await;
    jobs.call("schedule", json!({ "expression": "0 * * * *", "missed": "once" })).await.ok();
    set_exhausted(&jobs, &disk, true).await;
    jobs.clock.advance(Duration::from_secs(7_200));
    jobs.server.engine.nudge();
    assert_eq!(jobs.all("q").await, json!([]));
    set_exhausted(&jobs, &disk, false).await;
    jobs.pass(0).await;
    assert_eq!(field(&jobs.all("q").await, "state"), json!(["created"]));
}

#[tokio::test]
async fn a_report_that_has_no_room_does_not_fail_its_settlement() {
    let disk = MemoryDisk::default();
    let jobs = on_disk(&disk).await;
    jobs.call_on("done", "send", json!({ "jobs": [{}] })).await.ok();
    let job = jobs.call_on("done", "fetch", json!({})).await.ok()["jobs"][0].take();
    set_exhausted(&jobs, &disk, true).await;
    let target =
        json!({ "id": job["id"], "lease_generation": job["lease_generation"], "report": { "progress": 1 } });
    assert_eq!(
        jobs.call_on("done", "complete", json!({ "jobs": [target] })).await.ok()["ids"],
        json!([job["id"]])
    );
}

#[tokio::test]
async fn stored_chunks_can_be_repeated() {
    let disk = MemoryDisk::default();
    let jobs = on_disk(&disk).await;
    let job = jobs.started_job().await;
    jobs.emit(&job, 1, json!([{ "data": 1 }])).await;
    set_exhausted(&jobs, &disk, true).await;
    jobs.emit(&job, 1, json!([{ "data": 1 }])).await;
    assert_eq!(Viewer::of(&job["id"]).text(&jobs).await, json!([1]));
}

#[tokio::test]
async fn the_last_chunks_of_a_settlement_become_a_gap() {
    let disk = MemoryDisk::default();
    let jobs = on_disk(&disk).await;
    let job = jobs.started_job().await;
    set_exhausted(&jobs, &disk, true).await;
    let report = json!({ "number": 1, "logs": ["line"], "chunks": [{ "data": 1 }, { "data": 2 }] });
    let only_chunks = fenced(&job, json!({ "number": 1, "chunks": report["chunks"] }));
    assert_eq!(jobs.call("report", only_chunks).await.refusal(), refused(507, "storage_full"));
    jobs.end_run("release", &job, json!({ "report": report })).await;
    assert_eq!(Viewer::of(&job["id"]).text(&jobs).await, json!(["dropped"]));
}
