//! Failed steps, their retries, and the workers that cannot replay them.

use serde_json::{Value, json};

use super::steps::{fenced, path, pick};
use super::workers::worker;
use super::{Jobs, assert_refused, field, millis};

fn declined(mut step: Value) -> Value {
    step["name"] = json!("pay");
    step["error"] = json!({ "message": "declined" });
    step
}

fn paid() -> Value {
    json!({ "name": "pay", "result": "paid" })
}

#[tokio::test]
async fn a_failure_stands_until_it_is_passed_on_and_a_final_one_even_then() {
    for (verb, is_final) in [("fail", false), ("release", false), ("fail", true)] {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        jobs.store_step(&job, declined(json!({ "order": 1, "replay": [7], "final": is_final }))).await;
        let jobs = jobs.restart(1).await;
        let found = jobs.store_step(&job, paid()).await;
        assert_eq!(
            pick(&found["step"], "state error result order replay tries"),
            json!(["failed", { "message": "declined" }, null, 1, [7], 1])
        );
        jobs.end_run(verb, &job, json!({ "failed_steps": [0, 0] })).await;
        if verb == "fail" {
            assert_eq!(jobs.get(&job["id"]).await["attempts"][0]["step"], "pay");
            jobs.assert_explained(&job["id"], "attempt 1 failed in step \"pay\"").await;
        }
        let result = jobs.store_step(&jobs.next_job().await, paid()).await;
        assert_eq!(result["retry_limit"], json!((verb == "fail" && !is_final).then_some(3)));
        let expected = if is_final { json!([null, 1, true, [7]]) } else { json!(["paid", 2, null, null]) };
        assert_eq!(pick(&jobs.journal(&job["id"]).await["steps"][0], "result tries final replay"), expected);
    }
}

#[tokio::test]
async fn the_tries_of_a_step_back_off_in_one_entry_without_an_attempt() {
    let jobs = Jobs::with(json!({ "retry_delay": "10s", "retry_backoff": true })).await;
    let mut job = jobs.started_job().await;
    for (tries, least) in [(1, 10_000), (2, 20_000), (3, 40_000)] {
        let failure = declined(json!({ "retry": true, "tries": tries }));
        let step = jobs.store_step(&job, failure.clone()).await["step"].take();
        assert_eq!(pick(&step, "number state"), json!([0, "pending"]));
        assert!(
            (least..2 * least).contains(&(millis(&step["deadline"]) - millis(&step["end_time"]))),
            "{step}"
        );
        jobs.end_run("release", &job, json!({ "wait_for": [0] })).await;
        assert_eq!(jobs.get(&job["id"]).await["waiting_for"]["kind"], "run");
        jobs.assert_explained(&job["id"], "to try step \"pay\" again").await;
        assert!(jobs.next_job().await.is_null());
        if tries == 2 {
            jobs.server.post(&path(&job["id"], ":wake"), json!({})).await.ok();
        } else {
            jobs.pass(80).await;
        }
        job = jobs.next_job().await;
        let repeat = jobs.store_step(&job, failure).await;
        assert_eq!(
            json!([repeat["outcome"], pick(&repeat["step"], "state superseded")]),
            json!(["found", ["failed", true]])
        );
    }
    assert_eq!(jobs.store_step(&job, paid()).await["step"]["tries"], 4);
    assert_eq!(pick(&jobs.get(&job["id"]).await, "retry_count retry_limit step_count"), json!([0, 2, 1]));
}

#[tokio::test]
async fn a_step_that_recovers_restores_the_retries_and_the_backoff() {
    for limit in [0, 2] {
        let jobs =
            Jobs::with(json!({ "retry_limit": limit, "retry_delay": "10s", "retry_backoff": true })).await;
        let mut job = jobs.started_job().await;
        for count in 1..=4 {
            jobs.store_step(
                &job,
                declined(json!({ "occurrence": count, "retry": true, "retry_delay": "0s" })),
            )
            .await;
            jobs.end_run("fail", &job, json!({ "failed_steps": [count - 1] })).await;
            assert_eq!(jobs.settle("retry", &job["id"]).await, limit == 0);
            jobs.pass(20).await;
            job = jobs.next_job().await;
            assert_eq!(job["retry_count"], count);
            for outcome in ["stored", "found"] {
                let result = jobs.store_step(&job, json!({ "name": "pay", "occurrence": count })).await;
                assert_eq!(pick(&result, "outcome retry_limit"), json!([outcome, count + limit]));
            }
        }
    }
}

#[tokio::test]
async fn new_data_replaces_the_input_of_a_job_whose_steps_all_run_again() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.send(json!({ "singleton_key": "k" })).await;
    let job = jobs.next_job().await;
    for (replay, outcome) in [(1, "stored"), (2, "found")] {
        let input = json!({ "kind": "input", "name": "input", "replay": replay });
        assert_eq!(jobs.store_step(&job, input).await, json!({ "outcome": outcome }));
    }
    assert_eq!(pick(&jobs.get(&id).await, "has_input step_count"), json!([true, null]));
    jobs.store_step(&job, declined(json!({}))).await;
    jobs.end_run("fail", &job, json!({ "failed_steps": [0] })).await;
    assert_eq!(jobs.journal(&id).await["input"], 1);
    jobs.call("update", json!({ "id": id, "job": { "data": 2 } })).await.ok();
    jobs.call("update", json!({ "singleton_key": "k", "upsert": true, "job": { "data": 3 } })).await.ok();
    assert_eq!(jobs.fetch().await, json!([3]));
    assert_eq!(
        json!([jobs.get(&id).await["has_input"], jobs.journal(&id).await["input"]]),
        json!([null, null])
    );
}

#[tokio::test]
async fn an_older_worker_gets_the_jobs_behind_one_with_a_failure_and_is_not_woken_for_it() {
    let group = json!({ "id": "g" });
    for (fair, group) in [(false, &Value::Null), (false, &group), (true, &group)] {
        let jobs = Jobs::with(json!({ "fair": fair })).await;
        for data in 1..=3 {
            jobs.send(json!({ "data": data, "group": group })).await;
        }
        let job = jobs.next_job().await;
        jobs.store_step(&job, declined(json!({}))).await;
        jobs.end_run("release", &job, json!({})).await;
        assert_eq!(jobs.fetch().await, json!([2, 3]));
        let (polled, _) = tokio::join!(jobs.fetch_with(json!({ "wait": "20s" })), async {
            jobs.server.until(|view| view.waiting == 1).await;
            assert_eq!(jobs.why().await, "workers_outdated");
            jobs.send(json!({ "data": 4, "group": group })).await
        });
        assert_eq!(polled, json!([4]));
        jobs.assert_explained(&job["id"], "newer than 0.4").await;

        let watch = |id| json!({ "worker": worker(id), "number": 1, "queues": [{ "queue": "q" }] });
        assert_eq!(jobs.server.post("/v1/workers:watch", watch(1)).await.ok()["ready"], json!([]));
        assert_eq!(jobs.post_as_current("/v1/workers:watch", watch(2)).await["ready"], json!([0]));
        let calls = json!({ "calls": [{ "queue": "q", "verb": "fetch", "body": {} }] });
        let fetched = |response: Value| field(&response["results"][0]["body"]["jobs"], "data");
        assert_eq!(fetched(jobs.server.post("/v1/jobs:combine", calls.clone()).await.ok()), json!([]));
        assert_eq!(fetched(jobs.post_as_current("/v1/jobs:combine", calls).await), json!([1]));
    }
}

#[tokio::test]
async fn errors_replay_data_and_the_input_count_towards_limits_and_pages() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let text = |bytes: usize| "x".repeat(bytes - 2);
    let assert_limit = async |step: Value, limit: &str| {
        let error = jobs.store_step(&job, step).await["error"].to_string();
        assert!(error.contains(limit), "{error}");
    };
    assert_limit(json!({ "name": "a", "error": text((1 << 20) + 1) }), "error has 1048577 bytes").await;
    for kind in ["run", "input"] {
        assert_limit(json!({ "kind": kind, "name": "a", "replay": text((2 << 20) + 1) }), "limit 2097152")
            .await;
    }
    jobs.store_step(&job, json!({ "kind": "input", "name": "input", "replay": text(2 << 20) })).await;
    for occurrence in 1..=6 {
        let step = json!({ "name": "a", "occurrence": occurrence, "replay": text(2 << 20) });
        assert_eq!(jobs.store_step(&job, step).await["outcome"], "stored");
    }
    assert_limit(json!({ "name": "b", "error": text(1 << 20), "replay": text(1 << 20) }), "limit 16777216")
        .await;
    let page = jobs.server.get(&path(&job["id"], "/steps?page_token=1")).await.ok();
    assert_eq!(pick(&page, "input next_page_token"), json!([null, "2"]));
}

#[tokio::test]
async fn fields_that_contradict_each_other_are_refused() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    for (step, name) in [
        (declined(json!({ "result": 1 })), "error"),
        (declined(json!({ "kind": "wait" })), "error"),
        (declined(json!({ "number": 0 })), "error"),
        (declined(json!({ "retry": true, "final": true })), "retry"),
        (declined(json!({ "retry_delay": "1s" })), "retry_delay"),
        (json!({ "name": "a", "final": true }), "final"),
        (json!({ "name": "a", "cancel": true }), "cancel"),
        (json!({ "name": "input", "kind": "input" }), "replay"),
    ] {
        assert_refused(&jobs.call("step", json!({ "steps": [fenced(&job, step)] })).await, name);
    }
    jobs.store_step(&job, paid()).await;
    jobs.store_step(&job, declined(json!({ "occurrence": 2 }))).await;
    for target in
        [fenced(&job, json!({ "failed_steps": [0] })), json!({ "id": job["id"], "failed_steps": [1] })]
    {
        assert_refused(&jobs.call("fail", json!({ "jobs": [target] })).await, "failed_steps");
    }
}

#[tokio::test]
async fn why_gives_the_error_of_the_step_that_waits_for_its_retry() {
    let jobs = Jobs::with(json!({})).await;
    let first = jobs.started_job().await;
    jobs.store_step(&first, json!({ "name": "pay", "error": "earlier" })).await;
    jobs.end_run("fail", &first, json!({ "failed_steps": [0], "output": "earlier" })).await;
    let failure = declined(json!({ "occurrence": 2, "retry": true, "retry_delay": "1h" }));
    jobs.suspend(&jobs.next_job().await, failure).await;
    let jobs = jobs.restart(1).await;
    jobs.assert_explained(&first["id"], "to try step \"pay\" again; last error: declined").await;
}

#[tokio::test]
async fn why_names_the_caught_failures_that_a_retry_replays() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let job = jobs.started_job().await;
    for (name, is_final) in [("passed on", false), ("mail-a", false), ("spent", true), ("mail-b", false)] {
        jobs.store_step(&job, json!({ "name": name, "error": "busy", "final": is_final })).await;
    }
    jobs.store_step(&job, paid()).await;
    jobs.end_run("fail", &job, json!({ "failed_steps": [0] })).await;
    let clause = "the failure of the steps \"mail-a\", \"mail-b\": to run one again, the handler must throw";
    jobs.assert_explained(&job["id"], clause).await;
}
