//! Continues the jobs of `fixtures/record/failures.sh`.

use serde_json::{Value, json};

use super::jobs::Queue;
use super::run::Run;
use crate::contents::assert_contains;
use crate::server::Server;

pub(super) fn assert_continue(server: &Server) {
    a_caught_failure_is_replayed(server);
    a_final_failure_outlasts_a_retry(server);
    a_superseded_failure_is_replaced(server);
    a_lost_race_keeps_its_signal(server);
    ended_jobs_are_cleaned_up(server);
}

/// Reports that the step which failed has now succeeded.
fn pay(run: &Run) -> Value {
    run.step(json!({"name": "card", "result": "paid"}))
}

fn a_caught_failure_is_replayed(server: &Server) {
    let queue = Queue(server, "step-caught");
    // A worker that does not replay failures would run the step again.
    queue.assert_fetches(&[]);
    let run = Run::fetch_replaying(&queue, "caught");
    let step = json!({"state": "failed", "error": {"name": "CardError"}, "order": 1, "replay": {"class": "CardError"}});
    assert_contains(&pay(&run), &json!({"outcome": "found", "step": step}));
    run.finish();
}

fn a_final_failure_outlasts_a_retry(server: &Server) {
    let queue = Queue(server, "step-final");
    queue.act("retry", "final");
    let run = Run::fetch_replaying(&queue, "final");
    let step = json!({"state": "failed", "error": {"message": "größe declined"}, "final": true, "tries": 3});
    assert_contains(&pay(&run), &json!({"outcome": "found", "step": step}));
    run.finish();
}

#[track_caller]
fn assert_succeeds_now(run: Run) {
    assert_contains(&pay(&run), &json!({"outcome": "stored", "step": {"number": 2, "state": "completed"}}));
    run.finish();
}

fn a_superseded_failure_is_replaced(server: &Server) {
    assert_succeeds_now(Run::fetch(&Queue(server, "step-superseded"), "superseded"));
}

fn a_lost_race_keeps_its_signal(server: &Server) {
    let queue = Queue(server, "step-raced");
    let run = Run::fetch_replaying(&queue, "raced");
    assert_eq!(server.get(&format!("{}/steps", queue.path("raced")))["input"], json!({"parsed": true}));
    let next = run.step(json!({"kind": "wait", "name": "approval", "occurrence": 2}));
    assert_eq!(next["step"]["result"], "too late");
    run.finish();
}

fn ended_jobs_are_cleaned_up(server: &Server) {
    let [bookings, refunds] = ["bookings", "refunds"].map(|name| Queue(server, name));
    let task = json!({"name": "with-task", "task": "book"});
    bookings.post("update", &json!({"id": bookings.job("with-task")["id"], "job": {"data": task}}));
    for name in ["booked", "with-task"] {
        bookings.act("cancel", name);
    }
    let copies = json!([
        {"data": {"name": "failed"}, "source": {"id": bookings.job("failed")["id"], "reason": "failed"}},
        {"data": {"name": "booked"}, "source": {"reason": "cancelled"}},
        {"data": {"name": "with-task", "task": "refund"}},
    ]);
    assert_contains(&refunds.post("fetch", &json!({"max_jobs": 10}))["jobs"], &copies);
}

pub(super) fn assert_a_retry_waits(server: &Server) {
    assert_eq!(Queue(server, "step-retrying").fetch_replaying(), Value::Null);
}

pub(super) fn assert_a_retry_is_due(server: &Server) {
    assert_succeeds_now(Run::fetch_replaying(&Queue(server, "step-retrying"), "retrying"));
}
