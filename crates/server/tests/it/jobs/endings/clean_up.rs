//! The table of endings, for the jobs that clean up after one whose handler still runs.

use serde_json::{Value, json};

use super::Way::{Cancel, Complete, Delete, DeleteQueue, Expire, Purge, TimeOut};
use super::{Row, TABLE, subject};
use crate::jobs::calls::children;
use crate::jobs::steps::{approval, pick};
use crate::jobs::{Jobs, field};

impl Jobs {
    /// Returns the payloads of all the jobs that can start in `children`.
    async fn clean_ups(&self) -> Value {
        let fetched = self.post_as_current("/v1/jobQueues/children:fetch", json!({ "max_jobs": 100 })).await;
        field(&fetched["jobs"], "data")
    }

    /// Acknowledges the cancellations of worker 1, whose handlers of these jobs still run.
    pub(super) async fn still_runs(&self, ids: Value) {
        let cancelled = self.renew(&json!(0), ids.clone()).await;
        self.renew(cancelled[0].get("number").unwrap_or(&json!(0)), ids).await;
    }

    /// Sends a job to `children`, and starts it.
    async fn start_parent(&self, job: Value) -> Value {
        self.call_on("children", "send", json!({ "jobs": [job] })).await.ok();
        self.take("children").await
    }
}

#[tokio::test]
async fn a_failure_handler_a_caller_a_child_and_a_final_job_wait_for_the_handler_after_every_end() {
    let has_handler = |row: &Row| !matches!(row.way, Complete | DeleteQueue | Expire);
    for Row { way, .. } in TABLE.into_iter().filter(has_handler) {
        for follower in ["failure", "caller", "child", "final"] {
            let jobs = Jobs::for_endings(json!({})).await;
            let job = subject(json!({ "queue": "q", "data": follower }));
            let last = json!({ "queue": "children", "data": follower });
            match follower {
                "failure" => {
                    _ = jobs.send(subject(json!({ "data": follower, "on_failure": "children" }))).await
                }
                "caller" => {
                    let parent = jobs.start_parent(json!({ "data": follower })).await;
                    jobs.await_call(&parent, json!({ "jobs": [job] })).await;
                }
                "child" => {
                    let child = json!({
                        "ref": "b", "queue": "children", "data": follower, "depends_on": ["a"], "on_parent_failure": "run",
                    });
                    let flow = json!({ "jobs": [subject(json!({ "ref": "a", "queue": "q" })), child] });
                    jobs.server.post("/v1/jobs:flow", flow).await.ok();
                }
                _ => _ = jobs.batch(json!({ "final_job": last, "jobs": [job], "seal": true })).await,
            }
            let id = jobs.all("q").await[0]["id"].take();
            jobs.begin(way).await;
            jobs.end(way, &id).await;
            jobs.still_runs(json!([id])).await;
            jobs.pass(2).await;
            assert_eq!(jobs.clean_ups().await, json!([]), "{follower} after {way:?}");

            jobs.still_runs(json!([])).await;
            let is_sent = follower != "failure" || !matches!(way, Delete | Purge);
            let expected = if is_sent { json!([follower]) } else { json!([]) };
            assert_eq!(jobs.clean_ups().await, expected, "{follower} after {way:?}");
        }
    }
}

#[tokio::test]
async fn a_failure_handler_waits_after_a_timeout_that_the_worker_reports() {
    for timed_out in [false, true] {
        let jobs = Jobs::for_endings(json!({})).await;
        let id = jobs.send(subject(json!({ "data": 1, "on_failure": "children" }))).await;
        jobs.begin(Cancel).await;
        let attempt = json!({ "id": id, "retry_count": 0, "timed_out": timed_out });
        jobs.call("fail", json!({ "jobs": [attempt] })).await.ok();
        if timed_out {
            jobs.still_runs(json!([id])).await;
            jobs.pass(2).await;
            assert_eq!(jobs.clean_ups().await, json!([]));
            jobs.still_runs(json!([])).await;
        }
        assert_eq!(jobs.clean_ups().await, json!([1]));
    }
}

#[tokio::test]
async fn the_failure_handler_of_a_final_job_waits_for_the_members_of_its_cancelled_batch() {
    for is_running in [false, true] {
        let jobs = Jobs::for_endings(json!({})).await;
        let last = json!({ "queue": "dead", "data": "final", "on_failure": "children" });
        let batch = jobs.batch(json!({ "final_job": last, "jobs": [{ "queue": "q" }], "seal": true })).await;
        let member = jobs.all("q").await[0]["id"].take();
        jobs.begin(if is_running { Cancel } else { Expire }).await;
        jobs.on_batch(&batch, "cancel", json!({})).await.ok();
        if is_running {
            jobs.still_runs(json!([member])).await;
            assert_eq!(jobs.clean_ups().await, json!([]));
            jobs.still_runs(json!([])).await;
        }
        assert_eq!(jobs.clean_ups().await, json!(["final"]));
    }
}

#[tokio::test]
async fn every_ancestor_waits_for_the_handler_of_a_grandchild() {
    for (ended, verb) in [(0, "cancel"), (1, "cancel"), (1, "delete"), (0, "fail")] {
        let jobs = Jobs::for_endings(json!({})).await;
        let root = jobs.start_parent(json!({ "data": "root", "retry_limit": 0 })).await;
        let undo = json!({ "id": root["id"], "job": { "on_failure": "dead" } });
        jobs.await_call(&root, json!({ "jobs": [{ "queue": "children" }] })).await;
        jobs.call_on("children", "update", undo).await.ok();
        let middle = jobs.take("children").await;
        let leaf = jobs.await_call(&middle, children(1)).await;
        jobs.begin(Cancel).await;
        let target = json!({ "jobs": [{ "id": ([&root, &middle][ended]["id"]) }] });
        jobs.call_on("children", verb, target).await.ok();
        let started = async || {
            let failures = jobs.call_on("dead", "fetch", json!({})).await.ok();
            [field(&failures["jobs"], "data"), jobs.clean_ups().await]
        };
        assert_eq!(started().await, [json!([]), json!([])], "{ended}, {verb}");
        jobs.pass(0).await;
        jobs.still_runs(json!([leaf])).await;
        assert_eq!(started().await, [json!([]), json!([])], "{ended}, {verb}");
        jobs.still_runs(json!([])).await;
        assert_eq!(started().await[ended], json!(["root"]), "{ended}, {verb}");
    }
}

#[tokio::test]
async fn a_caller_whose_call_timed_out_waits_for_at_most_30_seconds_and_holds_up_no_other() {
    let jobs = Jobs::for_endings(json!({})).await;
    let parent = jobs.start_parent(json!({ "data": "timed out" })).await;
    let child = jobs.await_call(&parent, json!({ "jobs": [{ "queue": "q" }], "timeout": "2s" })).await;
    jobs.begin(Cancel).await;
    let other = jobs.start_parent(json!({ "data": "other" })).await;
    jobs.await_call(&other, children(1)).await;
    jobs.finish_next("complete", 0).await;
    jobs.pass(2).await;
    assert_eq!(jobs.clean_ups().await, json!(["other"]));
    for _ in 0..9 {
        jobs.still_runs(json!([child])).await;
        jobs.pass(3).await;
        assert_eq!(jobs.clean_ups().await, json!([]));
    }
    let why = jobs.server.get("/v1/queues/children:why").await.ok();
    assert!(why["sentence"].to_string().contains(child.as_str().expect("an ID")), "{why}");
    jobs.still_runs(json!([child])).await;
    jobs.pass(4).await;
    assert_eq!(jobs.clean_ups().await, json!(["timed out"]));
}

#[tokio::test]
async fn a_running_caller_gets_the_error_only_after_the_handler_but_goes_on_after_a_lost_race() {
    for loses_race in [false, true] {
        let jobs = Jobs::for_endings(json!({})).await;
        let parent = jobs.started_job().await;
        let child = jobs.start_call(&parent, children(1)).await.ok()["step"]["call"]["child"]["id"].take();
        jobs.begin(Cancel).await;
        let call = json!({ "kind": "call", "name": "parts", "number": 0, "cancel": loses_race });
        if loses_race {
            jobs.store_step(&parent, call).await;
            jobs.suspend(&parent, approval()).await;
            jobs.signal(&parent["id"], "yes").await.ok();
            jobs.still_runs(json!([child])).await;
            assert_eq!(pick(&jobs.next_job().await, "id resumed"), json!([parent["id"], true]));
        } else {
            jobs.end(Cancel, &child).await;
            assert_eq!(jobs.store_step(&parent, call.clone()).await["step"]["state"], "pending");
            jobs.still_runs(json!([])).await;
            assert_eq!(jobs.store_step(&parent, call).await["step"]["state"], "failed");
        }
    }
}

#[tokio::test]
async fn a_failure_handler_gets_the_parsed_input_after_every_end() {
    for Row { way, .. } in
        TABLE.into_iter().filter(|row| !matches!(row.way, Complete | Delete | DeleteQueue | Purge))
    {
        let jobs = Jobs::for_endings(json!({})).await;
        let id = jobs.send(subject(json!({ "data": "sent", "on_failure": "children" }))).await;
        let job = jobs.next_job().await;
        assert_eq!(job["resumed"], Value::Null);
        jobs.store_step(&job, json!({ "kind": "input", "name": "input", "replay": "parsed" })).await;
        if way == Expire {
            jobs.end_run("release", &job, json!({})).await;
        }
        jobs.end(way, &id).await;
        if way != TimeOut {
            jobs.settle("delete", &id).await;
        }
        let handler = jobs.take("children").await;
        let path = format!("/v1/jobQueues/children/jobs/{}/steps", handler["id"].as_str().expect("an ID"));
        assert_eq!(
            json!([handler["data"], handler["source"]["has_input"]]),
            json!(["sent", true]),
            "{way:?}"
        );
        assert_eq!(
            pick(&jobs.server.get(&path).await.ok(), "input source_input"),
            json!([null, "parsed"]),
            "{way:?}"
        );
    }
}
