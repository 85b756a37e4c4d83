//! Finishes the calls of `fixtures/record/calls.sh`.

use serde_json::{Value, json};

use super::jobs::Queue;
use super::run::Run;
use crate::contents::assert_contains;
use crate::server::Server;

pub(super) fn assert_continue(server: &Server) {
    the_last_child_resumes_its_caller(server);
    an_only_child_has_returned(server);
    an_interrupted_call_sends_the_rest(server);
    a_retry_reopens_a_failed_call(server);
    a_cancellation_spares_a_detached_child(server);
}

/// Repeats the recorded call, as the job's next run does, and returns its step.
fn call(run: &Run, children: &Queue, names: &[&str]) -> Value {
    let jobs: Vec<_> =
        names.iter().map(|name| json!({"queue": children.1, "data": {"name": name}})).collect();
    run.call(json!({"name": "parts", "total": names.len(), "jobs": jobs}))["step"].take()
}

/// Resumes the caller, whose children have all completed, and returns their outcomes.
fn resume(caller: &Queue, name: &str, children: &Queue, names: &[&str]) -> Value {
    let run = Run::fetch_replaying(caller, name);
    let step = call(&run, children, names);
    assert_contains(&step, &json!({"state": "completed", "call": {"completed": names.len()}}));
    children.assert_fetches(&[]);
    run.finish();
    caller.0.get(&format!("{}/steps/{}/children", caller.path(name), step["number"]))["children"].take()
}

fn the_last_child_resumes_its_caller(server: &Server) {
    let [caller, children] = ["caller-gathering", "called-gathering"].map(|name| Queue(server, name));
    children.assert_fetches(&["second", "third"]);
    children.act("complete", "second");
    assert_eq!(caller.fetch_replaying(), Value::Null);
    children.post("complete", &json!({"jobs": [{"id": children.job("third")["id"]}], "output": "new"}));
    let outcomes = resume(&caller, "gathering", &children, &["first", "second", "third"]);
    assert_contains(&outcomes, &json!([{"output": {"rows": 42}}, {"state": "completed"}, {"output": "new"}]));
}

fn an_only_child_has_returned(server: &Server) {
    let [caller, children] = ["caller-returned", "called-returned"].map(|name| Queue(server, name));
    children.act("delete", "only");
    assert_contains(&resume(&caller, "returned", &children, &["only"]), &json!([{"output": {"rows": 42}}]));
}

fn an_interrupted_call_sends_the_rest(server: &Server) {
    let [caller, children] = ["caller-interrupted", "called-interrupted"].map(|name| Queue(server, name));
    let names = ["first", "second", "third"];
    let run = Run::fetch_replaying(&caller, "interrupted");
    let step = call(&run, &children, &names);
    run.suspend(&step);
    children.assert_completes(&names);
    resume(&caller, "interrupted", &children, &names);
}

fn a_retry_reopens_a_failed_call(server: &Server) {
    let [caller, children] = ["caller-failed", "called-failed"].map(|name| Queue(server, name));
    let names = ["first", "second"];
    caller.act("retry", "failed");
    let run = Run::fetch_replaying(&caller, "failed");
    let step = call(&run, &children, &names);
    run.suspend(&step);
    children.assert_completes(&["second"]);
    let outcomes = resume(&caller, "failed", &children, &names);
    assert_contains(&outcomes, &json!([{"output": {"rows": 42}}, {"id": children.job("second")["id"]}]));
}

fn a_cancellation_spares_a_detached_child(server: &Server) {
    let [caller, children] = ["caller-cancelling", "called-cancelling"].map(|name| Queue(server, name));
    caller.act("cancel", "cancelling");
    children.await_job("attached", &json!({"state": "cancelled"}));
    children.assert_completes(&["detached"]);
}

pub(super) fn assert_a_call_waits(server: &Server) {
    assert_eq!(Queue(server, "caller-timing-out").fetch_replaying(), Value::Null);
}

pub(super) fn assert_a_call_has_timed_out(server: &Server) {
    let [caller, children] = ["caller-timing-out", "called-timing-out"].map(|name| Queue(server, name));
    let run = Run::fetch_replaying(&caller, "timing-out");
    assert_eq!(call(&run, &children, &["slow"])["state"], "timed_out");
    children.await_job("slow", &json!({"state": "cancelled"}));
    run.finish();
}
