//! Cancellations in the responses to a watch, and the places that their handlers keep.

use serde_json::{Value, json};

use super::workers::worker;
use super::{Jobs, field};

async fn watch(jobs: &Jobs, number: u32, after: &Value, wait: &str) -> Value {
    let queues = json!([{ "queue": "q", "max_jobs": 0 }]);
    let body = json!({ "worker": worker(number), "number": 1, "wait": wait, "queues": queues, "cancellations_after": after });
    jobs.server.post("/v1/workers:watch", body).await.ok()["cancelled"].take()
}

#[tokio::test]
async fn a_watch_reports_a_cancellation_to_its_holder_until_that_has_seen_it() {
    let (jobs, start) = (Jobs::with(json!({})).await, json!(0));
    let (id, finishing) = (jobs.send(json!({})).await, jobs.send(json!({})).await);
    let fetched =
        jobs.call("fetch", json!({ "max_jobs": 2, "worker": worker(1), "fetch_number": 1 })).await.ok();
    let cancel = async {
        jobs.call("cancel", json!({ "jobs": [{ "id": finishing }], "finish_active": true })).await.ok();
        assert!(jobs.settle("cancel", &id).await);
    };
    let (cancelled, ()) = tokio::join!(watch(&jobs, 1, &start, "20s"), cancel);
    assert_eq!(field(&cancelled, "id"), json!([id]));
    assert_eq!(cancelled[0]["lease_generation"], fetched["jobs"][0]["lease_generation"]);
    assert_eq!(watch(&jobs, 1, &start, "20s").await, cancelled);
    for (worker, after) in [(1, &cancelled[0]["number"]), (1, &Value::Null), (2, &start)] {
        assert_eq!(watch(&jobs, worker, after, "0s").await, Value::Null);
    }
}

/// Returns a singleton queue with a queued job, and the ID and cancellation number of the one that worker 1 was running.
async fn with_aborted(verb: &str) -> (Jobs, Value, Value) {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    let id = jobs.send(json!({ "data": 1 })).await;
    jobs.send(json!({ "data": 2 })).await;
    jobs.renew(&json!(0), json!([])).await;
    jobs.fetch_as(1, 1, 1).await.ok();
    assert!(jobs.settle(verb, &id).await);
    let number = jobs.renew(&json!(0), json!([])).await[0]["number"].take();
    (jobs, id, number)
}

#[tokio::test]
async fn a_handler_that_does_not_stop_keeps_its_place_for_30_seconds() {
    let (jobs, id, number) = with_aborted("cancel").await;
    for _ in 0..10 {
        jobs.renew(&number, json!([id])).await;
        assert_eq!(jobs.fetch().await, json!([]));
        assert_eq!(jobs.why().await, "cancelling");
        jobs.pass(3).await;
    }
    assert_eq!(jobs.fetch().await, json!([2]));
}

#[tokio::test]
async fn a_released_job_waits_for_its_handler_until_the_worker_is_missing() {
    let (jobs, id, number) = with_aborted("release").await;
    jobs.renew(&number, json!([id])).await;
    assert_eq!(jobs.fetch().await, json!([]));
    jobs.pass(6).await;
    assert_eq!(jobs.fetch().await, json!([1]));
}

#[tokio::test]
async fn a_fenced_failure_or_release_aborts_the_handler_only_on_request() {
    for (verb, abort) in [("fail", false), ("release", false), ("fail", true), ("release", true)] {
        let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
        let id = jobs.send(json!({ "data": 1 })).await;
        jobs.renew(&json!(0), json!([])).await;
        let generation = jobs.fetch_as(1, 1, 1).await.ok()["jobs"][0]["lease_generation"].take();
        jobs.call(verb, json!({ "jobs": [{ "id": id, "lease_generation": generation, "abort": abort }] }))
            .await
            .ok();
        assert_eq!(jobs.fetch().await, if abort { json!([]) } else { json!([1]) }, "{verb}");
        assert_eq!(jobs.renew(&json!(0), json!([])).await.is_array(), abort, "{verb}");
    }
}

#[tokio::test]
async fn why_names_a_handler_that_fills_the_last_slot_after_its_lease() {
    let (jobs, id, number) = with_aborted("cancel").await;
    jobs.renew(&number, json!([id])).await;
    let why = jobs.status().await["why"].take();
    let holder = format!("worker web:1 still runs the handler of job {}", id.as_str().expect("an ID"));
    assert!(why["reason"] == "workers_busy" && why["detail"].to_string().contains(&holder), "{why}");
}

#[tokio::test]
async fn a_job_keeps_its_place_before_the_first_watch_of_a_worker_that_asked_for_grace() {
    for (grace, watches, seconds) in [("0s", false, 0), ("5s", false, 5), ("5s", true, 7)] {
        let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
        let id = jobs.send(json!({ "data": 1 })).await;
        jobs.send(json!({ "data": 2 })).await;
        jobs.call("fetch", json!({ "worker": worker(1), "fetch_number": 1, "grace": grace })).await.ok();
        assert!(jobs.settle("cancel", &id).await);
        for second in 0..seconds {
            if watches && second == 2 {
                jobs.renew(&json!(0), json!([])).await;
            }
            assert_eq!(jobs.fetch().await, json!([]), "{grace}, {watches}");
            jobs.pass(1).await;
        }
        assert_eq!(jobs.fetch().await, json!([2]), "{grace}, {watches}");
    }
}

#[tokio::test]
async fn a_job_keeps_no_place_before_the_first_watch_of_a_worker_that_ignores_cancellations() {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    let id = jobs.send(json!({ "data": 1 })).await;
    jobs.send(json!({ "data": 2 })).await;
    let fetch =
        json!({ "worker": worker(1), "fetch_number": 1, "grace": "5s", "ignores_cancellations": true });
    jobs.call("fetch", fetch).await.ok();
    assert!(jobs.settle("cancel", &id).await);
    assert_eq!(jobs.fetch().await, json!([2]));
}
