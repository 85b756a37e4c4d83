//! Resumes and finishes the jobs of `fixtures/record/journals.sh`.

use serde_json::{Value, json};

use super::jobs::Queue;
use super::run::Run;
use crate::contents::{Opening, assert_contains};
use crate::server::Server;

/// Returns whether the signal is new.
fn signal(queue: &Queue, id: &Value, signal: &Value) -> bool {
    queue.0.post(&format!("jobQueues/{}/jobs/{}:signal", queue.1, id.as_str().unwrap()), signal)["created"]
        == true
}

pub(super) fn assert_continue(server: &Server, opening: Opening) {
    signals_resume_jobs(server);
    an_active_job_keeps_its_steps(server, opening);
    a_redriven_job_waits_again(server);
}

fn signals_resume_jobs(server: &Server) {
    let queue = Queue(server, "suspended");
    let approved = Run::fetch(&queue, "approved");
    assert_eq!(approved.approval()["result"], json!({"by": "Ada"}));
    approved.finish();

    let id = queue.job("waiting")["id"].take();
    queue.assert_refuses(&json!({"dedup_key": "waiting"}), "duplicate_key", "waiting");
    assert!(!signal(&queue, &id, &json!({"name": "early", "data": 1, "idempotency_key": "key-1"})));
    assert!(signal(&queue, &id, &json!({"name": "early", "data": 3, "idempotency_key": "key-3"})));
    queue.assert_fetches(&[]);
    assert!(signal(&queue, &id, &json!({"name": "approval", "data": "yes"})));
    let waiting = Run::fetch(&queue, "waiting");
    assert_eq!(waiting.approval()["result"], "yes");
    for occurrence in 1..=3 {
        let taken = waiting.step(json!({"kind": "wait", "name": "early", "occurrence": occurrence}));
        assert_eq!(taken["step"]["result"], occurrence);
    }
    assert!(!signal(&queue, &id, &json!({"name": "early", "data": 2, "idempotency_key": "key-2"})));
    waiting.finish();
    assert_contains(&queue.job("waiting"), &json!({"state": "completed", "retry_count": 0}));
}

fn an_active_job_keeps_its_steps(server: &Server, opening: Opening) {
    let queue = Queue(server, "stepping");
    let held = Run::held(&queue, "mid-step");
    if opening.keeps_leases() {
        held.finish();
    } else {
        assert_eq!(held.step(json!({"name": "late"}))["outcome"], "stale");
        Run::fetch(&queue, "mid-step").finish();
    }
}

fn a_redriven_job_waits_again(server: &Server) {
    let queue = Queue(server, "lapsed");
    let original = queue.job("timed-out")["id"].take();
    assert_eq!(Queue(server, "lapsed-dead").post("redrive", &json!({}))["redriven_count"], 1);
    let redriven = Run::fetch(&queue, "timed-out");
    assert_eq!(redriven.approval()["state"], "pending");
    assert!(signal(&queue, &original, &json!({"name": "approval", "data": "late"})));
    assert_eq!(redriven.approval()["result"], "late");
    redriven.finish();
}

pub(super) fn assert_waits_have_ended(server: &Server) {
    let queue = Queue(server, "suspended");
    let sleeping = Run::fetch(&queue, "sleeping");
    let sleep = sleeping.step(json!({"kind": "sleep", "name": "embargo", "duration": "5000s"}));
    assert_contains(&sleep, &json!({"outcome": "found", "step": {"state": "completed"}}));
    sleeping.finish();
    let timing_out = Run::fetch(&queue, "timing-out");
    assert_eq!(timing_out.approval()["state"], "timed_out");
    timing_out.finish();
}
