//! Waits that the handler has received, cancelled or left behind.

use serde_json::{Value, json};

use super::steps::{approval, fenced, path, pick};
use super::{Jobs, assert_refused, field};

fn wait(occurrence: u32) -> Value {
    json!({ "kind": "wait", "name": "approval", "occurrence": occurrence, "order": 0, "duration": format!("{occurrence}0s") })
}

impl Jobs {
    async fn address(&self, job: &Value, number: u32, mut step: Value) -> Value {
        step["name"] = json!("approval");
        step["number"] = json!(number);
        self.store_step(job, step).await
    }

    async fn store_runs(&self, job: &Value, count: u32) {
        let runs: Vec<_> =
            (1..=count).map(|n| fenced(job, json!({ "name": "run", "occurrence": n }))).collect();
        for steps in runs.chunks(100) {
            self.call("step", json!({ "steps": steps })).await.ok();
        }
    }
}

#[tokio::test]
async fn the_first_receipt_of_an_ended_wait_stands_even_in_a_full_journal() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    assert_eq!(jobs.address(&job, 0, json!({})).await["outcome"], "refused");
    jobs.store_step(&job, wait(1)).await;
    jobs.store_step(&job, wait(2)).await;
    jobs.store_runs(&job, 998).await;
    assert_eq!(jobs.store_step(&job, wait(3)).await["outcome"], "refused");
    assert_eq!(jobs.address(&job, 0, json!({ "order": 1 })).await["step"]["order"], 0);
    jobs.signal(&job["id"], "yes").await.ok();
    assert_eq!(jobs.address(&job, 0, json!({ "order": 2, "replay": "parsed" })).await["outcome"], "stored");
    for later in [json!({ "order": 3, "replay": 0 }), json!({ "cancel": true }), json!({})] {
        let step = jobs.address(&job, 0, later).await["step"].take();
        assert_eq!(pick(&step, "order replay result signal_number"), json!([2, "parsed", "yes", 1_000]));
        assert_eq!(step["signal_time"], step["end_time"]);
    }
    let cancelled = jobs.address(&job, 1, json!({ "cancel": true })).await;
    assert_eq!(pick(&cancelled["step"], "state superseded"), json!(["cancelled", true]));
}

#[tokio::test]
async fn a_cancelled_wait_passes_its_signal_on_or_returns_it_to_the_front() {
    // The longer journal has an index.
    for runs in [0, 40] {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        jobs.store_step(&job, wait(1)).await;
        jobs.store_step(&job, wait(2)).await;
        jobs.signal(&job["id"], "first").await.ok();
        jobs.store_runs(&job, runs).await;
        jobs.address(&job, 0, json!({ "cancel": true })).await;
        assert_eq!(jobs.address(&job, 1, json!({})).await["step"]["result"], "first");
        jobs.signal(&job["id"], "second").await.ok();
        jobs.address(&job, 1, json!({ "cancel": true })).await;
        let jobs = jobs.restart(1).await;
        for (occurrence, data) in [(1, "first"), (2, "second")] {
            assert_eq!(jobs.store_step(&job, wait(occurrence)).await["step"]["result"], data);
        }
    }
}

#[tokio::test]
async fn a_manual_retry_and_a_redrive_repeat_every_timeout_that_was_not_received() {
    for redrives in [false, true] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        jobs.create("dead", json!({})).await;
        let id = jobs.send(json!({ "dead_letter": "dead" })).await;
        let job = jobs.next_job().await;
        for occurrence in 1..=4 {
            jobs.store_step(&job, wait(occurrence)).await;
        }
        jobs.pass(20).await;
        jobs.address(&job, 0, json!({ "order": 1 })).await;
        jobs.end_run("fail", &job, json!({})).await;
        jobs.pass(10).await;
        if redrives {
            jobs.call_on("dead", "redrive", json!({})).await.ok();
        } else {
            assert!(jobs.settle("retry", &id).await);
        }
        let again = jobs.next_job().await;
        assert_eq!(
            field(&jobs.journal(&again["id"]).await["steps"], "superseded"),
            json!([null, true, true, null])
        );
        assert_eq!(
            pick(&jobs.store_step(&again, wait(3)).await["step"], "number state"),
            json!([4, "pending"])
        );
    }
}

#[tokio::test]
async fn lingering_makes_a_job_ready_without_ending_its_wait() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let wake = async |body| jobs.server.post(&path(&job["id"], ":wake"), body).await;
    wake(json!({ "linger": "5s" })).await.ok();
    jobs.suspend(&job, approval()).await;
    assert_refused(&wake(json!({ "linger": "1s", "name": "approval" })).await, "linger");
    wake(json!({ "linger": "1s" })).await.ok();
    let journal = jobs.journal(&jobs.next_job().await["id"]).await;
    assert_eq!(json!([journal["linger"], journal["steps"][0]["state"]]), json!(["5s", "pending"]));
}

#[tokio::test]
async fn why_names_a_signal_that_no_wait_takes() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.suspend(&job, json!({ "kind": "wait", "name": "approved" })).await;
    jobs.signal(&job["id"], "yes").await.ok();
    jobs.assert_explained(&job["id"], "no wait has taken the signal \"approval\"").await;
}

#[tokio::test]
async fn a_cancelled_sleep_reopens_in_place_with_its_deadline_even_in_a_full_journal() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let sleep = json!({ "kind": "sleep", "name": "approval", "order": 0, "duration": "10s" });
    let deadline = jobs.store_step(&job, sleep.clone()).await["step"]["deadline"].take();
    jobs.store_runs(&job, 999).await;
    for (state, end) in [("pending", &Value::Null), ("completed", &deadline), ("completed", &deadline)] {
        jobs.address(&job, 0, json!({ "cancel": true })).await;
        jobs.pass(6).await;
        let step = jobs.store_step(&job, sleep.clone()).await["step"].take();
        assert_eq!(
            pick(&step, "number state deadline end_time superseded"),
            json!([0, state, deadline, end, null])
        );
    }
}

#[tokio::test]
async fn a_reopened_wait_takes_only_a_signal_that_was_sent_before_its_deadline() {
    for (sent_after, state, next_result) in [(9, "completed", None), (10, "timed_out", Some("yes"))] {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        let deadline = jobs.store_step(&job, wait(1)).await["step"]["deadline"].take();
        jobs.address(&job, 0, json!({ "cancel": true })).await;
        jobs.pass(sent_after).await;
        jobs.signal(&job["id"], "yes").await.ok();
        let jobs = jobs.restart(5).await;
        assert_eq!(
            pick(&jobs.store_step(&job, wait(1)).await["step"], "state end_time"),
            json!([state, deadline])
        );
        assert_eq!(jobs.store_step(&job, wait(2)).await["step"]["result"], json!(next_result));
    }
}

#[tokio::test]
async fn a_signal_finds_a_wait_that_was_reopened_in_a_long_journal() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.store_step(&job, wait(1)).await;
    jobs.address(&job, 0, json!({ "cancel": true })).await;
    jobs.store_runs(&job, 40).await;
    jobs.suspend(&job, wait(1)).await;
    jobs.signal(&job["id"], "yes").await.ok();
    assert_eq!(jobs.results(&jobs.next_job().await["id"]).await[0], "yes");
}

#[tokio::test]
async fn a_wake_stands_when_its_wait_is_cancelled_and_reopened() {
    let sleep = json!({ "kind": "sleep", "name": "approval", "order": 0, "duration": "1h" });
    let endless = json!({ "kind": "wait", "name": "approval", "order": 0 });
    for (step, state) in [(sleep, "completed"), (wait(1), "timed_out"), (endless, "timed_out")] {
        let mut jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        jobs.store_step(&job, step.clone()).await;
        let woken = jobs.server.post(&path(&job["id"], ":wake"), json!({})).await.ok()["steps"][0].take();
        jobs.signal(&job["id"], "late").await.ok();
        for _ in 0..2 {
            jobs.pass(1).await;
            assert_eq!(jobs.address(&job, 0, json!({ "cancel": true })).await["step"]["state"], "cancelled");
            jobs = jobs.restart(1).await;
            assert_eq!(
                pick(&jobs.store_step(&job, step.clone()).await["step"], "state end_time deadline"),
                json!([state, woken["end_time"], woken["deadline"]])
            );
        }
        assert_eq!(jobs.store_step(&job, wait(2)).await["step"]["result"], "late");
    }
}
