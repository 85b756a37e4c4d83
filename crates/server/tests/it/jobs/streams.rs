//! What a job's stream stores and discards, as its viewers see it.

use serde_json::{Value, json};

use super::steps::{approval, fenced, pick};
use super::{Jobs, assert_refused, field};

/// A viewer of one job of `q`.
pub(super) struct Viewer {
    id: Value,
    pub(super) events: Vec<Value>,
}

impl Viewer {
    pub(super) fn of(id: &Value) -> Self {
        Self { id: id.clone(), events: Vec::new() }
    }

    pub(super) fn request(&self) -> Value {
        json!({ "queue": "q", "id": self.id, "after": self.events.last().map(|event| &event["id"]) })
    }

    /// Polls once, and returns the job's news or null.
    pub(super) async fn poll(&mut self, jobs: &Jobs, wait: &str) -> Value {
        let news = jobs.follow(json!([self.request()]), wait).await[0].clone();
        self.events.extend(news["events"].as_array().into_iter().flatten().cloned());
        news
    }

    /// Catches up, and returns the chunks that stand and the reasons of the gaps.
    pub(super) async fn text(&mut self, jobs: &Jobs) -> Value {
        while self.poll(jobs, "0s").await["events"][0].is_object() {}
        let mut shown: Vec<&Value> = Vec::new();
        for event in &self.events {
            match (event["type"].as_str(), event["sources"].as_array()) {
                (Some("chunk" | "gap"), _) => shown.push(event),
                (Some("discard"), Some(sources)) => shown.retain(|chunk| !sources.contains(&chunk["source"])),
                (Some("discard"), None) => shown.clear(),
                _ => {}
            }
        }
        shown.iter().map(|event| event.get("data").unwrap_or(&event["reason"]).clone()).collect()
    }
}

pub(super) fn in_step(data: &str, name: &str, tries: u32) -> Value {
    json!({ "data": data, "step": { "name": name, "try": tries } })
}

impl Jobs {
    pub(super) async fn follow(&self, jobs: Value, wait: &str) -> Value {
        self.server.post("/v1/jobs:follow", json!({ "jobs": jobs, "wait": wait })).await.ok()["jobs"].take()
    }

    pub(super) async fn emit(&self, job: &Value, number: u32, chunks: Value) -> Value {
        self.call("report", fenced(job, json!({ "number": number, "chunks": chunks }))).await.ok()
    }
}

#[tokio::test]
async fn a_viewer_resumes_after_any_event_despite_repeated_reports_and_a_restart() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let values: Vec<_> = (0..30).map(|number| json!([number, "x".repeat(number * 997 % 1_500)])).collect();
    for (values, number) in values.chunks(3).zip(1..) {
        for _ in 0..2 {
            jobs.emit(&job, number, values.iter().map(|value| json!({ "data": value })).collect()).await;
        }
    }
    let report = json!({ "number": 11, "progress": 1, "chunks": [{ "dropped": 2 }, { "data": null }] });
    jobs.end_run("complete", &job, json!({ "output": "done", "report": report })).await;
    let mut first = Viewer::of(&job["id"]);
    assert_eq!(first.text(&jobs).await, json!([values, vec![json!("dropped"), json!(null)]].concat()));
    assert_eq!(pick(&first.events[33], "type state output"), json!(["result", "completed", "done"]));
    assert_eq!(jobs.get(&job["id"]).await["chunk_count"], 31);
    let jobs = jobs.restart(1).await;
    for seen in 0..=first.events.len() {
        let mut resumed = Viewer { events: first.events[..seen].to_vec(), ..Viewer::of(&job["id"]) };
        assert_eq!(resumed.poll(&jobs, "20s").await["done"], true);
        assert_eq!(resumed.events, first.events, "after {seen} events");
    }
}

#[tokio::test]
async fn a_waiting_job_shows_a_start_time_only_if_its_wait_has_a_deadline() {
    for wait in [approval(), json!({ "kind": "wait", "name": "approval" })] {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        jobs.suspend(&job, wait).await;
        let state = Viewer::of(&job["id"]).poll(&jobs, "0s").await["events"][0].take();
        assert_eq!(state["waiting_for"]["name"], "approval");
        assert_eq!(state["start_at"], state["waiting_for"]["deadline"]);
    }
}

#[tokio::test]
async fn a_new_run_discards_exactly_what_it_will_emit_again() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let mut viewer = Viewer::of(&job["id"]);
    jobs.emit(&job, 1, json!([{ "data": "title" }, in_step("draft", "write", 1)])).await;
    jobs.store_step(&job, json!({ "name": "write", "order": 1 })).await;
    jobs.emit(&job, 2, json!([{ "data": "later", "after": 1 }, in_step("half", "check", 1)])).await;
    jobs.suspend(&job, approval()).await;
    assert_eq!(viewer.text(&jobs).await, json!(["title", "draft", "later", "half"]));
    assert_eq!(viewer.events[4]["waiting_for"]["name"], "approval");
    jobs.signal(&job["id"], "yes").await.ok();
    let resumed = jobs.next_job().await;
    assert_eq!(jobs.emit(&job, 3, json!([{ "data": "stale" }])).await["ids"], json!([]));
    assert_eq!(viewer.text(&jobs).await, json!(["title", "draft"]));

    assert!(jobs.settle("cancel", &job["id"]).await);
    assert_eq!(viewer.poll(&jobs, "0s").await["done"], true);
    jobs.emit(&resumed, 1, json!([{ "data": "after the result" }])).await;
    assert_eq!(pick(&viewer.poll(&jobs, "0s").await, "events done"), json!([[], true]));
    jobs.call("resume", json!({ "jobs": [{ "id": job["id"], "discard_steps": true }] })).await.ok();
    jobs.emit(&jobs.next_job().await, 1, json!([{ "data": "again" }])).await;
    assert_eq!(viewer.text(&jobs).await, json!(["again"]));
    assert_eq!(viewer.events.last().expect("a chunk")["run"], 3);
}

#[tokio::test]
async fn a_retry_discards_what_followed_its_failure_until_that_step_has_run_again() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let mut viewer = Viewer::of(&job["id"]);
    for (name, order) in [("first", 1), ("fallback", 2), ("undo", 3)] {
        jobs.emit(&job, order, json!([{ "data": name, "after": order - 1 }])).await;
        jobs.store_step(&job, json!({ "name": name, "error": 1, "order": order })).await;
    }
    jobs.end_run("release", &job, json!({ "failed_steps": [0, 1] })).await;
    let job = jobs.next_job().await;
    assert_eq!(viewer.text(&jobs).await, json!(["first"]));
    jobs.emit(&job, 1, json!([{ "data": "interrupted", "after": 2 }])).await;
    jobs.end_run("release", &job, json!({})).await;

    let job = jobs.next_job().await;
    jobs.store_step(&job, json!({ "name": "first", "order": 4 })).await;
    jobs.emit(&job, 1, json!([{ "data": "title", "after": 4 }, in_step("body", "write", 1)])).await;
    jobs.store_step(&job, json!({ "name": "write", "order": 5 })).await;
    jobs.end_run("release", &job, json!({})).await;
    let chunks = json!([{ "data": "title", "after": 4 }, { "data": "end", "after": 5 }]);
    jobs.emit(&jobs.next_job().await, 1, chunks).await;
    assert_eq!(viewer.text(&jobs).await, json!(["first", "title", "body", "end"]));
}

#[tokio::test]
async fn a_later_try_discards_the_earlier_one_even_if_it_emits_nothing() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let mut viewer = Viewer::of(&job["id"]);
    for (tries, text) in [(1, "one"), (2, "two")] {
        jobs.emit(&job, tries, json!([in_step(text, "write", tries)])).await;
        assert_eq!(viewer.text(&jobs).await, json!([text]));
        let failure =
            json!({ "name": "write", "error": 1, "tries": tries, "retry": true, "retry_delay": "0s" });
        jobs.store_step(&job, failure).await;
    }
    jobs.store_step(&job, json!({ "name": "write", "order": 1 })).await;
    assert_eq!(viewer.text(&jobs).await, json!([]));
}

#[tokio::test]
async fn a_full_stream_is_reported_once_and_crowds_no_other_job_out_of_a_poll() {
    let jobs = Jobs::with(json!({})).await;
    let [job, other] = [jobs.started_job().await, jobs.started_job().await];
    let large = json!({ "data": "x".repeat((64 << 10) - 2) });
    for (number, count, is_full) in [(1, 128, None), (2, 2, Some(true)), (3, 1, Some(true))] {
        let reply = jobs.emit(&job, number, json!(vec![&large; count])).await;
        assert_eq!(pick(&reply, "ids stream_full"), json!([[job["id"]], is_full]));
    }
    jobs.emit(&other, 1, json!([{ "data": "small" }])).await;
    let mut viewer = Viewer::of(&job["id"]);
    let news = jobs.follow(json!([viewer.request(), Viewer::of(&other["id"]).request()]), "0s").await;
    assert_eq!(news[1]["events"][1]["data"], "small");
    assert!(news.to_string().len() < 1 << 20);
    jobs.end_run("complete", &job, json!({ "report": { "number": 4, "chunks": [large] } })).await;
    assert_eq!(viewer.text(&jobs).await.as_array().expect("a list")[128..], [json!("limit")]);
    let line =
        "the job's stream has reached its limit of 100000 chunks or 8 MiB, so later chunks are dropped";
    assert_eq!(field(&jobs.get(&job["id"]).await["logs"], "text"), json!([line]));
}

#[tokio::test]
async fn each_run_has_room_until_the_total_is_reached() {
    let jobs = Jobs::with(json!({})).await;
    let mut job = jobs.started_job().await;
    let mut viewer = Viewer::of(&job["id"]);
    let large = json!({ "data": "x".repeat((64 << 10) - 2), "after": 1 });
    // The gap of the second run stands for the chunks of a step that does not run again.
    for (run, expected) in
        [Some(json!(["again"])), Some(json!(["limit", "again"])), None, None, None].into_iter().enumerate()
    {
        assert_eq!(jobs.emit(&job, 2, json!(vec![&large; 129])).await["stream_full"], true);
        if run == 1 {
            jobs.store_step(&job, json!({ "name": "write", "order": 1 })).await;
        }
        jobs.end_run("release", &job, json!({})).await;
        job = jobs.next_job().await;
        let reply = jobs.emit(&job, 1, json!([{ "data": "again", "after": 1 }])).await;
        // Four runs store 509 chunks, which is just under the total.
        assert_eq!(reply["stream_full"] == true, run == 4);
        if let Some(expected) = expected {
            assert_eq!(viewer.text(&jobs).await, expected);
        }
    }
    assert!(jobs.get(&job["id"]).await["logs"][4].to_string().contains("32 MiB over all runs"));
}

#[tokio::test]
async fn only_the_chunks_and_gaps_of_a_stored_try_stand() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.emit(&job, 1, json!([{ "dropped": 1, "step": { "name": "first" } }])).await;
    for (name, order) in [("first", 1), ("second", 2)] {
        jobs.store_step(&job, json!({ "name": name, "order": order })).await;
    }
    jobs.emit(&job, 2, json!([in_step("never stored", "second", 2), { "dropped": 1, "after": 2 }])).await;
    jobs.end_run("release", &job, json!({})).await;
    jobs.next_job().await;
    assert_eq!(Viewer::of(&job["id"]).text(&jobs).await, json!(["dropped"]));
}

#[tokio::test]
async fn chunks_need_a_number_and_count_towards_the_quota_until_their_job_is_deleted() {
    let jobs = Jobs::with_quota(10_000).await;
    let job = jobs.started_job().await;
    let chunks = json!([{ "data": "x".repeat(10_000) }]);
    assert_refused(&jobs.call("report", fenced(&job, json!({ "chunks": chunks }))).await, "number");
    jobs.emit(&job, 1, chunks).await;
    assert_eq!(jobs.call("send", json!({ "jobs": [{ "data": 1 }] })).await.json()["code"], "byte_limit");
    assert!(jobs.settle("delete", &job["id"]).await);
    jobs.send(json!({ "data": 1 })).await;
}

#[tokio::test]
async fn a_worker_can_discard_the_chunks_of_a_failed_try() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let mut viewer = Viewer::of(&job["id"]);
    let discard = json!({ "step": { "name": "primary" }, "discard": true });
    jobs.emit(&job, 1, json!([discard, in_step("kept", "build", 1), in_step("half", "primary", 1)])).await;
    assert_eq!(viewer.text(&jobs).await, json!(["kept", "half"]));
    jobs.emit(&job, 2, json!([in_step("more", "primary", 1), discard, { "data": "fallback" }])).await;
    assert_eq!(viewer.text(&jobs).await, json!(["kept", "fallback"]));
    let report = fenced(&job, json!({ "number": 3, "chunks": [{ "discard": true }] }));
    assert_refused(&jobs.call("report", report).await, "discard");
}
