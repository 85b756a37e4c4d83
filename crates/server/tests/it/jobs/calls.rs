//! Jobs that call other jobs.

use serde_json::{Value, json};

use super::steps::{approval, fenced, pick};
use super::{DAY, Jobs, assert_refused, field};
use crate::harness::Reply;

fn path_of(job: &Value, rest: &str) -> String {
    let [queue, id] = ["queue", "id"].map(|name| job[name].as_str().expect("a job"));
    format!("/v1/jobQueues/{queue}/jobs/{id}{rest}")
}

/// Returns a call of children in `q`, whose payloads are their positions.
pub(super) fn children(count: usize) -> Value {
    json!({ "jobs": (0..count).map(|data| json!({ "queue": "q", "data": data })).collect::<Value>() })
}

pub(super) fn with(mut body: Value, name: &str, value: impl Into<Value>) -> Value {
    body[name] = value.into();
    body
}

#[track_caller]
fn assert_mentions(text: &Value, part: &str) {
    assert!(text.as_str().is_some_and(|text| text.contains(part)), "{text} lacks {part}");
}

impl Jobs {
    pub(super) async fn take(&self, queue: &str) -> Value {
        self.post_as_current(&format!("/v1/jobQueues/{queue}:fetch"), json!({})).await["jobs"][0].clone()
    }

    pub(super) async fn start_call(&self, job: &Value, mut body: Value) -> Reply {
        let total = body["jobs"].as_array().map(Vec::len);
        let fields = body.as_object_mut().expect("an object");
        fields.entry("name").or_insert(json!("parts"));
        fields.entry("total").or_insert(json!(total));
        self.server
            .post(&path_of(job, ":call"), with(body, "lease_generation", job["lease_generation"].clone()))
            .await
    }

    /// Suspends a job for a call, and returns the ID of the first child.
    pub(super) async fn await_call(&self, job: &Value, body: Value) -> Value {
        let step = self.start_call(job, body).await.ok()["step"].take();
        let release = json!({ "jobs": [fenced(job, json!({ "wait_for": [step["number"]] }))] });
        self.call_on(job["queue"].as_str().expect("a queue"), "release", release).await.ok();
        step["call"]["child"]["id"].clone()
    }

    /// Returns the outcomes of a job's first step, once background work is done.
    pub(super) async fn outcomes(&self, job: &Value) -> Value {
        self.pass(0).await;
        self.list_outcomes(job, "").await.ok()["children"].take()
    }

    async fn list_outcomes(&self, job: &Value, query: &str) -> Reply {
        self.server.get(&path_of(job, &format!("/steps/0/children{query}"))).await
    }

    pub(super) async fn first_step(&self, job: &Value) -> Value {
        self.journal(&job["id"]).await["steps"][0].take()
    }

    /// Runs the next job, and returns it.
    pub(super) async fn finish_next(&self, verb: &str, output: impl Into<Value>) -> Value {
        let job = self.next_job().await;
        self.end_run(verb, &job, json!({ "output": output.into() })).await;
        job
    }
}

#[tokio::test]
async fn a_parent_holds_no_slot_and_keeps_the_result_of_its_child() {
    let jobs = Jobs::with(json!({ "policy": "singleton", "concurrency_max": 1 })).await;
    let id = jobs.send(json!({ "group": { "id": "g" }, "retention": "1m" })).await;
    let parent = jobs.next_job().await;
    assert_eq!(jobs.start_call(&parent, children(0)).await.ok()["step"]["state"], "completed");
    let call = with(children(1), "name", "one");
    jobs.await_call(&parent, call.clone()).await;

    let jobs = jobs.restart(DAY).await;
    let child = jobs.finish_next("complete", "done").await;
    assert_eq!(
        pick(&child, "caller group"),
        json!([{ "queue": "q", "id": id, "name": "one", "depth": 1 }, { "id": "g" }])
    );
    assert!(jobs.settle("delete", &child["id"]).await);
    assert_eq!(jobs.fetch().await, json!([]), "an older worker cannot replay a call");
    let found = jobs.start_call(&jobs.next_job().await, call.clone()).await.ok();
    assert_eq!(found["outcome"], "found");
    assert_eq!(pick(&found["step"]["result"], "id state output"), json!([child["id"], "completed", "done"]));
    assert_eq!(jobs.start_call(&parent, call).await.ok(), json!({ "outcome": "stale" }));
}

#[tokio::test]
async fn each_position_is_sent_once_and_the_call_ends_after_the_last() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let parent = jobs.started_job().await;
    let missing = json!({ "jobs": [{ "queue": "q" }, { "queue": "missing" }] });
    assert_eq!(jobs.start_call(&parent, missing).await.json()["code"], "queue_not_found");
    let part = with(children(1), "total", 3);
    jobs.start_call(&parent, part.clone()).await.ok();
    assert_refused(&jobs.start_call(&parent, with(part, "offset", 2)).await, "offset");
    assert_refused(&jobs.start_call(&parent, with(children(4), "total", 3)).await, "jobs");
    assert_mentions(&jobs.start_call(&parent, children(2)).await.ok()["error"], "had 3");
    jobs.finish_next("complete", 0).await;
    jobs.await_call(&parent, children(3)).await;
    assert_eq!(field(&jobs.all("q").await, "data"), json!([null, 0, 1, 2]));

    jobs.finish_next("fail", "no").await;
    assert_eq!(jobs.first_step(&parent).await["state"], "pending");
    jobs.finish_next("complete", 2).await;
    let step = jobs.first_step(&parent).await;
    assert_eq!(
        json!([step["state"], pick(&step["call"], "started completed failed")]),
        json!(["failed", [3, 2, 1]])
    );
    for (query, expected) in [
        ("?page_size=2", json!([[0, "no"], "2"])),
        ("?page_token=2", json!([[2], ""])),
        ("?state=unsuccessful", json!([["no"], ""])),
        ("?state=pending", json!([[], ""])),
    ] {
        let page = jobs.list_outcomes(&parent, query).await.ok();
        assert_eq!(json!([field(&page["children"], "output"), page["next_page_token"]]), expected);
    }
    assert_refused(&jobs.list_outcomes(&parent, "?state=done").await, "state");
}

#[tokio::test]
async fn a_timeout_a_wake_by_name_and_a_lost_race_cancel_the_children() {
    for (how, count, state) in
        [("timeout", 600, "timed_out"), ("wake", 1, "timed_out"), ("race", 1, "cancelled")]
    {
        let jobs = Jobs::with(json!({})).await;
        let parent = jobs.started_job().await;
        jobs.start_call(&parent, with(children(count), "timeout", "10s")).await.ok();
        let jobs = jobs.restart(1).await;
        let wake = path_of(&parent, ":wake");
        assert_eq!(jobs.server.post(&wake, json!({})).await.ok()["steps"], json!([]));
        match how {
            "timeout" => jobs.pass(10).await,
            "wake" => _ = jobs.server.post(&wake, json!({ "name": "parts" })).await.ok(),
            _ => _ = jobs.store_step(&parent, json!({ "name": "parts", "number": 0, "cancel": true })).await,
        }
        jobs.pass(0).await;
        assert_eq!(jobs.status().await["cancelled_count"], count, "{how}");
        assert_eq!(jobs.first_step(&parent).await["state"], state);
    }
}

#[tokio::test]
async fn a_child_that_needs_the_key_of_a_waiting_ancestor_is_refused() {
    let key = json!({ "singleton_key": "k" });
    for (policy, held) in [
        ("singleton", key.clone()),
        ("exclusive", key.clone()),
        ("key_strict_fifo", key.clone()),
        ("standard", with(key, "debounce_delay", "0s")),
        ("standard", json!({ "dedup_key": "k" })),
        ("standard", json!({ "id": "00000000-0000-7000-8000-000000000001" })),
    ] {
        let jobs = Jobs::with(json!({ "policy": policy })).await;
        let root = jobs.send(held.clone()).await;
        let other = |key| json!({ "queue": "q", "singleton_key": key });
        jobs.await_call(&jobs.next_job().await, json!({ "jobs": [other("a")] })).await;
        let child = jobs.next_job().await;
        let refused =
            jobs.start_call(&child, json!({ "jobs": [other("b"), with(held, "queue", "q")] })).await.ok();
        assert_mentions(&refused["error"], root.as_str().expect("an ID"));
        assert_eq!(field(&jobs.all("q").await, "step_count"), json!([1, null]));
    }
}

#[tokio::test]
async fn the_depth_is_limited_and_why_follows_it_to_the_last_descendant() {
    let jobs = Jobs::with(json!({})).await;
    let root = jobs.send(json!({})).await;
    for _ in 0..100 {
        jobs.await_call(&jobs.next_job().await, children(1)).await;
    }
    let last = jobs.next_job().await;
    let refused = jobs.start_call(&last, children(1)).await.ok();
    assert_eq!(refused["error"], r#"call "parts" cannot be made: its depth would be 101, limit 100"#);
    jobs.suspend(&last, approval()).await;

    let why = jobs.why_of(&root).await;
    assert_eq!(pick(&why, "reason held_reason"), json!(["waiting_for_call", "waiting_for_signal"]));
    assert_eq!(why["held_by"][99], json!({ "queue": "q", "id": last["id"], "name": "parts" }));
    assert_mentions(&why["sentence"], r#"the signal "approval""#);
    assert_eq!(jobs.why().await, "all_delayed");
    assert_mentions(&jobs.status().await["why"]["detail"], "101 jobs are waiting for a signal or a call");
    let deferred = jobs.send(json!({ "delay": "1h" })).await;
    assert_eq!(pick(&jobs.status().await, "deferred_count waiting_count"), json!([102, 101]));
    assert_eq!(jobs.server.get("/v1/overview").await.ok()["totals"]["waiting_count"], 101);
    for (kind, id) in [("wait", &last["id"]), ("none", &deferred)] {
        let found = jobs.call("find", json!({ "waiting_for": [kind], "include_counts": true })).await.ok();
        assert_eq!(json!([field(&found["jobs"], "id"), found["counts"]["waiting"]]), json!([[id], 101]));
    }

    assert!(jobs.settle("cancel", &root).await);
    jobs.pass(0).await;
    assert_eq!(pick(&jobs.status().await, "cancelled_count waiting_count"), json!([101, null]));
}

#[tokio::test]
async fn children_without_keys_are_not_merged() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("one", json!({ "policy": "exclusive" })).await;
    let (first, second) = (jobs.started_job().await, jobs.started_job().await);
    let child = json!({ "queue": "one" });
    jobs.start_call(&first, json!({ "name": "earlier", "jobs": [child] })).await.ok();
    for (parent, count) in [(&first, 1), (&second, 2)] {
        let refused = jobs.start_call(parent, json!({ "jobs": vec![&child; count] })).await.ok();
        assert_mentions(&refused["error"], "give each a singleton key");
    }
    let mixed = jobs.start_call(&second, json!({ "jobs": [child, { "queue": "q" }] })).await.ok();
    assert_eq!(mixed["outcome"], "stored");
}

#[tokio::test]
async fn why_follows_a_call_beside_a_sleep_and_a_child_that_serves_others_outlives_it() {
    let jobs = Jobs::with(json!({})).await;
    let (parent, other) = (jobs.started_job().await, jobs.started_job().await);
    let shared = json!({ "queue": "q", "dedup_key": "k" });
    let debounced = json!({ "queue": "q", "singleton_key": "k", "debounce_delay": "1s" });
    let own = json!({ "queue": "q", "dedup_key": "own" });
    jobs.start_call(&parent, json!({ "jobs": [shared, debounced, own, own] })).await.ok();
    jobs.await_call(&other, json!({ "jobs": [shared] })).await;
    jobs.suspend(&parent, json!({ "kind": "sleep", "name": "nap", "duration": "1h" })).await;
    assert_eq!(pick(&jobs.why_of(&parent["id"]).await, "reason held_reason"), json!(["sleeping", "ready"]));

    assert!(jobs.settle("cancel", &parent["id"]).await);
    assert_eq!(
        field(&jobs.outcomes(&parent).await, "state"),
        json!(["pending", "pending", "cancelled", "cancelled"])
    );
    assert!(jobs.settle("cancel", &other["id"]).await);
    assert_eq!(
        field(&jobs.outcomes(&parent).await, "state"),
        json!(["cancelled", "pending", "cancelled", "cancelled"])
    );
}

#[tokio::test]
async fn jobs_cannot_await_each_other_through_their_keys() {
    for length in [1, 2, 3, 110] {
        let jobs = Jobs::with(json!({})).await;
        let page = |number: u32| json!({ "dedup_key": format!("page-{}", number % length) });
        let link = |number| json!({ "jobs": [with(page(number), "queue", "q")] });
        for number in 0..length {
            jobs.send(page(number)).await;
        }
        for number in 1..length {
            jobs.await_call(&jobs.next_job().await, link(number)).await;
        }
        let refused = jobs.start_call(&jobs.next_job().await, link(length)).await.ok();
        assert_mentions(&refused["error"], r#"key "page-0""#);
    }
}

#[tokio::test]
async fn a_call_follows_a_child_that_is_moved_or_superseded() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("other", json!({})).await;
    let parent = jobs.started_job().await;
    let debounced = json!({ "singleton_key": "k", "debounce_delay": "0s" });
    let moved = json!({ "queue": "other", "dedup_key": "k" });
    jobs.await_call(&parent, json!({ "jobs": [with(debounced.clone(), "queue", "q"), moved, moved] })).await;
    jobs.finish_next("fail", "again").await;
    let newer = jobs.send(debounced).await;
    jobs.call_on("other", "redrive", json!({ "destination": "q" })).await.ok();
    assert_eq!(jobs.why_of(&parent["id"]).await["held_by"][0]["id"], newer);

    jobs.finish_next("complete", "newer").await;
    jobs.finish_next("complete", "moved").await;
    assert_eq!(field(&jobs.outcomes(&parent).await, "output"), json!(["newer", "moved", "moved"]));
}

#[tokio::test]
async fn an_output_that_cannot_be_kept_is_an_error_of_the_call_and_not_of_the_child() {
    let jobs = Jobs::with(json!({})).await;
    let parent = jobs.started_job().await;
    let shared = json!({ "queue": "q", "dedup_key": "k", "dedup_window": "1h" });
    jobs.start_call(&parent, json!({ "jobs": vec![&shared; 65] })).await.ok();
    jobs.finish_next("complete", "x".repeat((1 << 20) - 2)).await;
    assert_eq!(field(&jobs.outcomes(&parent).await, "index"), json!([0]));
    assert_mentions(&jobs.first_step(&parent).await["call"]["error"], "68157440 bytes, limit 67108864");

    let lost = with(children(1), "name", "lost");
    jobs.start_call(&parent, lost.clone()).await.ok();
    jobs.end_run("complete", &jobs.next_job().await, json!({ "output_error": "it has 2 MiB" })).await;
    assert_mentions(&jobs.start_call(&parent, lost).await.ok()["step"]["call"]["error"], "it has 2 MiB");

    for count in 1..=16 {
        let call = json!({ "name": "one", "occurrence": count, "jobs": [shared] });
        let error = jobs.start_call(&parent, call).await.ok()["step"]["call"]["error"].to_string();
        assert_eq!(error.contains("limit 16777216"), count == 16, "{error}");
    }
}

#[tokio::test]
async fn an_explicit_null_is_marked_wherever_a_result_is_returned() {
    let jobs = Jobs::with(json!({})).await;
    let parent = jobs.started_job().await;
    jobs.await_call(&parent, children(1)).await;
    let child = jobs.next_job().await;
    let both = fenced(&child, json!({ "output": 1, "null_output": true }));
    assert_refused(&jobs.call("complete", json!({ "jobs": [both] })).await, "null_output");
    jobs.end_run("complete", &child, json!({ "null_output": true })).await;
    let mut events =
        jobs.follow(json!([{ "queue": "q", "id": child["id"] }]), "0s").await[0]["events"].take();
    for shown in [
        jobs.get(&child["id"]).await,
        jobs.outcomes(&parent).await[0].take(),
        jobs.first_step(&parent).await["result"].take(),
        events[0].take(),
    ] {
        assert_eq!((shown.get("output"), &shown["null_output"]), (None, &json!(true)), "{shown}");
    }
}
