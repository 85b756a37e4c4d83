//! What work pools need: notifications, gentle and bulk cancellation, reruns and atomic steps.

use serde_json::{Value, json};

use super::{Jobs, field, millis};
use crate::harness::{Reply, refused};

const ID: &str = "0198c0de-0000-7000-8000-000000000001";

impl Jobs {
    /// Returns a server whose queue `q` has these settings and notifies the queue `done`.
    async fn pool(mut spec: Value) -> Self {
        let jobs = Self::on(millpond_test_stores::new_store(), std::sync::Arc::default()).await;
        jobs.create("done", json!({})).await;
        spec["on_complete"] = json!("done");
        jobs.create("q", spec).await;
        jobs
    }

    async fn commit(&self, steps: Value) -> Reply {
        self.server.post("/v1/jobs:commit", json!({ "steps": steps })).await
    }

    async fn stop(&self, id: &Value) -> bool {
        let body = json!({ "jobs": [{ "id": id }], "finish_active": true });
        self.call("cancel", body).await.ok()["ids"] == json!([id])
    }

    /// Returns the payload, final state and output of each job that has been notified.
    async fn notified(&self) -> Value {
        let all = self.all("done").await;
        let all = all.as_array().expect("a list").iter();
        all.map(|job| json!([job["data"], job["source"]["state"], job["source"]["output"]])).collect()
    }
}

#[tokio::test]
async fn each_end_of_a_job_is_notified_once() {
    let jobs = Jobs::pool(json!({ "retry_limit": 1 })).await;
    let ids = [jobs.send(json!({ "data": 1 })).await, jobs.send(json!({ "data": 2 })).await];
    for output in ["first", "last"] {
        jobs.fetch().await;
        jobs.call("complete", json!({ "jobs": [{ "id": ids[0] }], "output": "sent" })).await.ok();
        jobs.call("fail", json!({ "jobs": [{ "id": ids[1] }], "output": output })).await.ok();
    }
    let queued = jobs.send(json!({ "data": 3 })).await;
    assert!(jobs.stop(&queued).await && !jobs.stop(&queued).await);
    let silent = jobs.send(json!({ "data": 4, "on_complete": null })).await;
    assert!(jobs.stop(&silent).await);
    let expected = json!([[1, "completed", "sent"], [2, "failed", "last"], [3, "cancelled", null]]);
    assert_eq!(jobs.restart(1).await.notified().await, expected);
}

#[tokio::test]
async fn a_stopped_job_keeps_its_slot_and_is_cancelled_only_instead_of_running_again() {
    for (verb, retry_limit, state) in [
        ("complete", 1, "completed"),
        ("fail", 0, "failed"),
        ("fail", 1, "cancelled"),
        ("release", 0, "cancelled"),
    ] {
        let jobs = Jobs::pool(json!({ "retry_limit": retry_limit })).await;
        let id = jobs.send(json!({})).await;
        jobs.fetch().await;
        assert!(jobs.stop(&id).await && !jobs.stop(&id).await);
        assert_eq!((&jobs.status().await["active_count"], jobs.notified().await), (&json!(1), json!([])));
        assert!(jobs.settle(verb, &id).await);
        assert_eq!(jobs.notified().await, json!([[null, state, null]]), "{verb}");
    }
}

#[tokio::test]
async fn a_retry_factor_multiplies_the_delay_with_jitter_of_a_half() {
    let jobs =
        Jobs::with(json!({ "retry_limit": 9, "retry_delay": "1s", "retry_factor_permille": 3_000 })).await;
    jobs.call("send", json!({ "jobs": vec![json!({}); 50] })).await.ok();
    for nominal in [1_000, 3_000, 9_000] {
        let fetched = jobs.call("fetch", json!({ "max_jobs": 50, "include_metadata": true })).await.ok();
        let now = millis(&fetched["jobs"][0]["start_time"]);
        let ids = fetched["jobs"].as_array().expect("a list").iter().map(|job| json!({ "id": job["id"] }));
        jobs.call("fail", json!({ "jobs": ids.collect::<Value>() })).await.ok();
        let starts = field(&jobs.all("q").await, "start_at");
        let waits: Vec<_> = starts.as_array().expect("a list").iter().map(|at| millis(at) - now).collect();
        assert!(waits.iter().all(|wait| (nominal / 2..=nominal * 3 / 2).contains(wait)), "{waits:?}");
        assert!(
            waits.iter().any(|wait| *wait < nominal) && waits.iter().any(|wait| *wait > nominal),
            "{waits:?}"
        );
        jobs.pass(14).await;
    }
}

#[tokio::test]
async fn a_lost_job_reruns_without_using_an_attempt_until_the_tenth_time() {
    let jobs = Jobs::with(json!({ "retry_limit": 0, "heartbeat": "5s", "rerun_lost": true })).await;
    let id = jobs.send(json!({ "data": 1 })).await;
    for _ in 0..10 {
        assert_eq!(jobs.fetch().await, json!([1]));
        jobs.pass(5).await;
    }
    let job = jobs.get(&id).await;
    assert_eq!((&job["state"], &job["retry_count"]), (&json!("failed"), &json!(0)));
}

#[tokio::test]
async fn steps_apply_together_or_not_at_all() {
    let jobs = Jobs::pool(json!({})).await;
    let (running, doomed) = (jobs.send(json!({ "data": 1 })).await, jobs.send(json!({ "data": 2 })).await);
    let lease = jobs.call("fetch", json!({})).await.ok()["jobs"][0]["lease_generation"].take();
    let steps = |lease: &Value| {
        json!([
            { "queue": "q", "send": { "id": ID, "data": 3 } },
            { "queue": "q", "cancel": doomed },
            { "queue": "q", "complete": { "id": running, "lease_generation": lease, "output": "ok" } },
        ])
    };
    assert_eq!(jobs.commit(steps(&json!("1"))).await.refusal(), refused(409, "lease_stale"));
    assert_eq!(jobs.commit(json!([{ "queue": "q" }])).await.json()["field"], "steps[0]");
    assert_eq!(field(&jobs.all("q").await, "state"), json!(["active", "created"]));

    assert_eq!(jobs.commit(steps(&lease)).await.ok()["affected_counts"], json!([1, 1, 1]));
    assert_eq!(field(&jobs.all("q").await, "state"), json!(["completed", "cancelled", "created"]));
    let repeat = jobs.commit(json!([{ "queue": "q", "send": { "id": ID } }])).await.ok();
    assert_eq!(repeat["affected_counts"], json!([0]));
}

#[tokio::test]
async fn cancelling_all_frees_keys_at_once() {
    for keyed in [json!({ "dedup_key": "k" }), json!({ "singleton_key": "k", "throttle": "3600s" })] {
        let jobs = Jobs::pool(json!({})).await;
        let with_data = |data| {
            let mut job = keyed.clone();
            job["data"] = json!(data);
            job
        };
        jobs.send(with_data("earlier")).await;
        let steps =
            json!([{ "queue": "q", "cancel_all": true }, { "queue": "q", "send": with_data("later") }]);
        assert_eq!(jobs.commit(steps).await.ok()["affected_counts"], json!([1, 1]));
        assert_eq!(jobs.fetch_with(json!({ "wait": "20s" })).await, json!(["later"]));
        assert_eq!(jobs.notified().await, json!([["earlier", "cancelled", null]]));
    }
}

#[tokio::test]
async fn cancelling_all_notifies_each_queued_job_across_a_restart_and_spares_the_others() {
    let jobs = Jobs::pool(json!({})).await;
    let running = jobs.send(json!({})).await;
    jobs.fetch().await;
    let job = |n: u32| match n % 3 {
        0 => json!({ "priority": n % 7 }),
        1 => json!({ "delay": "3600s" }),
        _ => json!({ "group": { "id": "g" } }),
    };
    jobs.call("send", json!({ "jobs": (0..900).map(job).collect::<Value>() })).await.ok();
    let steps = json!([{ "queue": "q", "cancel_all": true }, { "queue": "q", "send": { "data": "later", "priority": 3 } }]);
    assert_eq!(jobs.commit(steps).await.ok()["affected_counts"], json!([900, 1]));

    let jobs = jobs.restart(1).await;
    assert_eq!(jobs.fetch_with(json!({ "wait": "20s" })).await, json!(["later"]));
    assert_eq!(
        (&jobs.status().await["cancelled_count"], &jobs.get(&running).await["state"]),
        (&json!(900), &json!("active"))
    );
    assert_eq!(jobs.server.get("/v1/jobQueues/done").await.ok()["status"]["total_count"], 900);
}
