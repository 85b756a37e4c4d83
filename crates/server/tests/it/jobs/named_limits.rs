//! Named limits: their windows, settings and declarations.

use millpond_test_wait::eventually_async;
use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};
use crate::harness::{Reply, refused};

const OLD: &str = "00000000-0000-4000-8000-000000000001";
const NEW: &str = "00000000-0000-4000-8000-000000000002";

impl Jobs {
    /// Starts a server whose queues `q` and `r` share the limit `model`, of 10 per 100 s.
    pub(super) async fn sharing(spec: Value, per_group: bool) -> Self {
        let jobs = Self::with(spec).await;
        jobs.put_model(json!({ "max": 10, "per": "100s", "per_group": per_group })).await.ok();
        jobs.operate(json!({ "limit": "model" })).await;
        jobs.create("r", json!({ "limit": "model" })).await;
        jobs
    }

    pub(super) async fn put_model(&self, settings: Value) -> Reply {
        self.server.put("/v1/limits/model", settings).await
    }

    pub(super) async fn model(&self) -> Value {
        self.server.get("/v1/limits/model").await.ok()
    }

    /// Starts leave a window in the background. A fetch waits for that, but a read of the limit does not.
    async fn until_used(&self, cost: u64) {
        eventually_async("the window has this cost", async || self.model().await["used"] == cost).await;
    }

    /// Sends jobs to `r`, and returns the payloads of all that start there.
    pub(super) async fn start_in_r(&self, jobs: &[Value]) -> Value {
        for job in jobs {
            self.call_on("r", "send", json!({ "jobs": [job] })).await.ok();
        }
        field(&self.call_on("r", "fetch", json!({ "max_jobs": 100 })).await.ok()["jobs"], "data")
    }

    /// Asserts the reason of `q`, and a part of both its sentence and its job's.
    pub(super) async fn assert_held_back(&self, id: &Value, reason: &str, part: &str) {
        let of_queue = self.server.get("/v1/queues/q:why").await.ok();
        assert_eq!(of_queue["why"]["reason"], reason, "{of_queue}");
        for why in [of_queue, self.why_of(id).await] {
            assert!(why["sentence"].to_string().contains(part), "{why}");
        }
    }
}

/// Declares the limit and a queue that uses it, and returns the maximum in effect.
async fn declare(jobs: &Jobs, worker: Option<&str>, mode: &str, max: u64) -> Value {
    let limits = json!([{ "name": "model", "max": max, "per": "100s" }]);
    let queues = json!([{ "queue": "task", "options": { "limit": "model" } }]);
    let body = json!({ "worker_id": worker, "mode": mode, "limits": limits, "queues": queues });
    jobs.server.post("/v1/jobs:declare", body).await.ok();
    jobs.model().await["max"].take()
}

#[tokio::test]
async fn queues_share_a_window_that_survives_restarts_and_changes() {
    let jobs = Jobs::sharing(json!({}), false).await;
    assert_eq!(jobs.start_in_r(&[json!({ "data": 0, "cost": 6 })]).await, json!([0]));
    jobs.pass(50).await;
    jobs.send(json!({ "data": 1 })).await;
    let id = jobs.send(json!({ "data": 2, "cost": 4 })).await;
    jobs.send(json!({ "data": 3, "cost": 6 })).await;
    assert_eq!(jobs.fetch().await, json!([1]));

    let jobs = jobs.restart(49).await;
    assert_eq!(jobs.fetch().await, json!([]));
    jobs.assert_held_back(&id, "limit_reached", "the limit model of 10 per 100s has used 7").await;
    let expected = json!({
        "name": "model", "max": 10, "per": "100s", "per_group": false, "count_resumes": true,
        "queues": ["q", "r"], "used": 7,
    });
    assert_eq!(jobs.server.get("/v1/limits").await.ok()["limits"], json!([expected]));

    jobs.put_model(json!({ "max": 11, "per": "100s" })).await.ok();
    assert_eq!(jobs.fetch().await, json!([2]));
    jobs.pass(2).await;
    assert_eq!(jobs.fetch().await, json!([3]));
}

#[tokio::test]
async fn an_abandoned_fetch_returns_the_cost_that_it_took_and_no_other() {
    for per_group in [false, true] {
        let jobs = Jobs::sharing(json!({}), per_group).await;
        let job = |cost: u32| json!({ "data": cost, "cost": cost, "group": { "id": "a" } });
        jobs.operate(json!({ "limit": null })).await;
        jobs.send(job(1)).await;
        jobs.fetch_as(1, 1, 1).await.ok();
        jobs.operate(json!({ "limit": "model" })).await;
        assert_eq!(jobs.start_in_r(&[job(3)]).await, json!([3]));
        jobs.send(job(7)).await;
        jobs.fetch_as(1, 2, 1).await.ok();
        assert_eq!(jobs.start_in_r(&[job(6)]).await, json!([]));

        let jobs = jobs.restart(10).await;
        assert_eq!(jobs.abandon(1, json!([1, 2])).await, 2);
        jobs.pass(0).await;
        jobs.until_used(3).await;
        assert_eq!(jobs.start_in_r(&[]).await, json!([6]));
        jobs.pass(92).await;
        jobs.until_used(6).await;
    }
}

#[tokio::test]
async fn an_abandoned_fetch_returns_its_start_to_the_limits_of_its_queue() {
    for option in ["rate_limit", "group_rate_limit"] {
        let jobs = Jobs::with(json!({})).await;
        for number in 0..4 {
            jobs.send(json!({ "data": number, "group": { "id": "a" } })).await;
        }
        jobs.fetch_as(1, 1, 1).await.ok();
        jobs.operate(json!({ option: { "max": 2, "per": "100s" } })).await;
        jobs.fetch_as(1, 2, 1).await.ok();
        assert_eq!(jobs.fetch().await, json!([2]));

        let jobs = jobs.restart(10).await;
        assert_eq!(jobs.abandon(1, json!([1, 2])).await, 2);
        jobs.pass(0).await;
        assert_eq!(jobs.fetch().await, json!([0]), "{option}");
    }
}

#[tokio::test]
async fn an_abandoned_retry_that_goes_on_as_a_free_resume_stays_counted() {
    let rate = json!({ "max": 10, "per": "100s", "count_resumes": false });
    let own = json!({ "max": 2, "per": "100s", "count_resumes": false });
    let jobs = Jobs::sharing(json!({ "rate_limit": own, "retry_delay": "0s" }), false).await;
    jobs.put_model(rate).await.ok();
    jobs.send(json!({ "data": 0 })).await;
    let job = jobs.post_as_current("/v1/jobQueues/q:fetch", json!({})).await["jobs"][0].take();
    jobs.store_step(&job, json!({ "name": "a", "result": 1 })).await;
    jobs.end_run("fail", &job, json!({})).await;
    jobs.fetch_as(1, 1, 1).await.ok();
    assert_eq!(jobs.abandon(1, json!([1])).await, 1);
    jobs.send(json!({ "data": 1 })).await;
    jobs.pass(0).await;
    assert_eq!((jobs.fetch().await, jobs.model().await["used"].take()), (json!([0]), json!(2)));
}

#[tokio::test]
async fn the_windows_keep_their_starts_when_it_changes_between_total_and_per_group() {
    let jobs = Jobs::sharing(json!({}), false).await;
    let job = |group: &str, cost: u32| json!({ "data": cost, "cost": cost, "group": { "id": group } });
    assert_eq!(jobs.start_in_r(&[job("a", 8), job("b", 2)]).await, json!([8, 2]));
    jobs.put_model(json!({ "max": 10, "per": "100s", "per_group": true })).await.ok();
    assert_eq!(jobs.start_in_r(&[job("a", 3), job("b", 7)]).await, json!([7]));
    jobs.put_model(json!({ "max": 19, "per": "100s" })).await.ok();
    assert_eq!((jobs.start_in_r(&[]).await, jobs.model().await["used"].take()), (json!([]), json!(17)));
    jobs.pass(102).await;
    assert_eq!(jobs.start_in_r(&[]).await, json!([3]));
}

#[tokio::test]
async fn the_demand_of_several_queues_counts_their_room_once() {
    for (spec, of_q) in [(json!({}), 3), (json!({ "concurrency_max": 1 }), 1)] {
        let jobs = Jobs::sharing(spec, false).await;
        for queue in ["q", "r"] {
            jobs.call_on(queue, "send", json!({ "jobs": vec![json!({ "cost": 3 }); 5] })).await.ok();
        }
        let expected = json!({ "demand": 3, "queues": { "q": of_q, "r": 3 - of_q }, "missing": [] });
        assert_eq!(jobs.server.get("/v1/demand?queues=q,r,q").await.ok(), expected);
        assert_eq!(jobs.server.get("/v1/demand?queues=r").await.ok()["demand"], 3);
    }
}

#[tokio::test]
async fn each_group_has_one_window_in_all_queues() {
    let jobs = Jobs::sharing(json!({}), true).await;
    let job = |group: &str, cost: u32| json!({ "data": group, "cost": cost, "group": { "id": group } });
    assert_eq!(jobs.start_in_r(&[job("a", 10)]).await, json!(["a"]));
    let id = jobs.send(job("a", 1)).await;
    jobs.send(job("b", 3)).await;
    assert_eq!(jobs.fetch().await, json!(["b"]));
    let jobs = jobs.restart(1).await;
    jobs.assert_held_back(&id, "limit_reached", "for group a").await;
    assert_eq!(jobs.model().await["groups"], json!([{ "id": "a", "used": 10 }, { "id": "b", "used": 3 }]));
    jobs.pass(100).await;
    assert_eq!(jobs.fetch().await, json!(["a"]));
}

#[tokio::test]
async fn a_queues_own_rate_limit_still_counts_starts() {
    let jobs = Jobs::sharing(json!({ "rate_limit": { "max": 2, "per": "100s" } }), false).await;
    for cost in [5, 0, 1] {
        jobs.send(json!({ "data": cost, "cost": cost })).await;
    }
    assert_eq!(jobs.fetch().await, json!([5, 0]));
    assert_eq!(jobs.model().await["used"], 5);
}

#[tokio::test]
async fn a_limit_is_deleted_once_no_queue_uses_it() {
    let jobs = Jobs::sharing(json!({ "cost": 10 }), false).await;
    jobs.call("send", json!({ "jobs": [{ "data": 0 }, { "data": 1 }] })).await.ok();
    assert_eq!(jobs.fetch().await, json!([0]));
    jobs.operate(json!({ "reset": ["limit"] })).await;
    assert_eq!(jobs.fetch().await, json!([1]));
    assert_eq!(jobs.server.delete("/v1/limits/model").await.refusal(), refused(409, "invalid_state"));
    jobs.server.delete("/v1/jobQueues/r").await.ok();
    jobs.server.delete("/v1/limits/model").await.ok();
    let jobs = jobs.restart(0).await;
    assert_eq!(jobs.server.get("/v1/limits/model").await.refusal(), refused(404, "limit_not_found"));
    assert_eq!(jobs.put_model(json!({ "max": 1, "per": "100s" })).await.ok()["used"], 0);
}

#[tokio::test]
async fn an_operators_value_stays_until_the_declaration_changes() {
    let jobs = Jobs::with(json!({})).await;
    assert_eq!(declare(&jobs, None, "ensure", 1).await, 1);
    assert_eq!(declare(&jobs, None, "ensure", 2).await, 1);
    assert_eq!(declare(&jobs, None, "apply", 2).await, 2);
    jobs.put_model(json!({ "max": 9, "per": "100s" })).await.ok();
    let jobs = jobs.restart(60).await;
    assert_eq!(declare(&jobs, None, "apply", 2).await, 9);
    assert_eq!(declare(&jobs, None, "apply", 3).await, 3);
}

#[tokio::test]
async fn a_rollback_ends_with_the_limit_of_the_surviving_worker() {
    let jobs = Jobs::with(json!({})).await;
    assert_eq!(declare(&jobs, Some(OLD), "apply", 1).await, 1);
    assert_eq!(declare(&jobs, Some(NEW), "apply", 2).await, 2);
    assert_eq!(declare(&jobs, Some(OLD), "renew", 1).await, 2);
    // After a minute without a request the environment may close, which counts as a restart.
    jobs.pass(26).await;
    assert_eq!(declare(&jobs, Some(OLD), "renew", 1).await, 1);

    assert_eq!(declare(&jobs, Some(NEW), "apply", 2).await, 2);
    let jobs = jobs.restart(60).await;
    assert_eq!(declare(&jobs, Some(OLD), "renew", 1).await, 2);
    jobs.pass(26).await;
    assert_eq!(declare(&jobs, Some(OLD), "renew", 1).await, 1);
}

#[tokio::test]
async fn an_unknown_or_invalid_limit_is_refused_by_name_and_stores_nothing() {
    let jobs = Jobs::with(json!({})).await;
    let before = jobs.server.get("/v1/jobQueues").await.ok();
    let options = json!({ "limit": "typo", "retry_limit": 7 });
    let declaration = json!({
        "mode": "apply",
        "limits": [{ "name": "model", "max": 1, "per": "1s" }],
        "queues": [{ "queue": "first" }, { "queue": "second", "options": options }],
    });
    for reply in [
        jobs.server.post("/v1/jobQueues?queue_id=new", options.clone()).await,
        jobs.server.patch("/v1/jobQueues/q", options).await,
        jobs.server.post("/v1/jobs:declare", declaration).await,
    ] {
        assert_refused(&reply, "limit");
        assert!(reply.json()["detail"].to_string().contains("typo"), "{}", reply.json());
    }
    for (settings, field) in [
        (json!({ "max": 0, "per": "1s" }), "max"),
        (json!({ "max": 1_000_000_000_001_u64, "per": "1s" }), "max"),
        (json!({ "max": 1, "per": "0.5s" }), "per"),
        (json!({ "max": 1 }), "per"),
    ] {
        assert_refused(&jobs.put_model(settings).await, field);
    }
    assert_refused(&jobs.server.put("/v1/limits/a%20b", json!({ "max": 1, "per": "1s" })).await, "limit");
    assert_eq!(jobs.server.get("/v1/jobQueues").await.ok(), before);
    assert_eq!(jobs.server.get("/v1/limits").await.ok()["limits"], json!([]));
}
