//! Declarations: where a queue's settings come from, and which worker's declaration holds.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};
use crate::harness::Reply;

const OLD: &str = "00000000-0000-4000-8000-000000000001";
const NEW: &str = "00000000-0000-4000-8000-000000000002";

impl Jobs {
    /// Declares one queue, by default `q`.
    pub(super) async fn declare(&self, worker: Option<&str>, mode: &str, mut queue: Value) -> Reply {
        if queue["queue"].is_null() {
            queue["queue"] = json!("q");
        }
        self.server
            .post("/v1/jobs:declare", json!({ "worker_id": worker, "mode": mode, "queues": [queue] }))
            .await
    }

    /// Returns the warnings.
    pub(super) async fn apply(&self, queue: Value) -> Value {
        self.declare(None, "apply", queue).await.ok()["results"][0]["warnings"].take()
    }

    pub(super) async fn described(&self) -> Value {
        self.server.get("/v1/jobQueues/q").await.ok()
    }

    pub(super) async fn operate(&self, change: Value) -> Value {
        self.server.patch("/v1/jobQueues/q", change).await.ok()
    }

    async fn limit_and_overrides(&self) -> Value {
        let queue = self.described().await;
        json!([queue["spec"]["retry_limit"], queue["declaration"]["overrides"]])
    }
}

fn limit(retry_limit: u32) -> Value {
    json!({ "options": { "retry_limit": retry_limit } })
}

#[tokio::test]
async fn a_sender_creates_queues_and_their_links_but_changes_none() {
    let jobs = Jobs::with(json!({})).await;
    let options =
        json!({ "fair": true, "priority": 2, "heartbeat": null, "rate_limit": { "max": 1, "per": "5s" } });
    let tasks = json!({ "a": { "dead_letter": "dead" }, "b": {} });
    let queues =
        json!([{ "queue": "q", "options": options }, { "queue": "new", "options": options, "tasks": tasks }]);
    for created in [[false, true], [false, false]] {
        let reply =
            jobs.server.post("/v1/jobs:declare", json!({ "mode": "ensure", "queues": queues })).await.ok();
        assert_eq!(field(&reply["results"], "created"), json!(created));
    }
    jobs.declare(None, "renew", json!({ "queue": "missing" })).await.ok();
    let jobs = jobs.restart(0).await;
    let all = jobs.server.get("/v1/jobQueues").await.ok()["job_queues"].take();
    assert_eq!(field(&all, "id"), json!(["dead", "new", "q"]));
    assert_eq!(field(&field(&all, "spec"), "heartbeat"), json!(["30s", null, null]));
    assert_eq!(field(&field(&all, "spec"), "retry_limit"), json!([3, 3, 2]));
    assert_eq!(all[1]["declaration"], json!({ "options": options, "tasks": tasks, "overrides": [] }));
}

#[tokio::test]
async fn an_invalid_declaration_changes_nothing() {
    let jobs = Jobs::with(json!({})).await;
    for (second, name) in [
        (json!({ "queue": "q" }), "queues"),
        (json!({ "queue": "b", "options": { "fair": true, "policy": "short" } }), "fair"),
        (json!({ "queue": "b", "options": { "tier_weights": { "gold": 2 } } }), "tier_weights"),
        (json!({ "queue": "b", "tasks": { "a": { "on_complete": "b" } } }), "on_complete"),
        (json!({ "queue": "b", "tasks": { "": {} } }), "tasks"),
    ] {
        let body = json!({ "mode": "apply", "queues": [{ "queue": "q", "options": {} }, second] });
        assert_refused(&jobs.server.post("/v1/jobs:declare", body).await, name);
    }
    assert_eq!(jobs.limit_and_overrides().await, json!([2, null]));
    let both = json!({ "retry_limit": 1, "reset": ["retry_limit"] });
    assert_refused(&jobs.server.patch("/v1/jobQueues/q", both).await, "reset");
}

#[tokio::test]
async fn a_declaration_with_too_many_tasks_in_all_is_refused() {
    let jobs = Jobs::with(json!({})).await;
    let tasks: Value = (0..2_000).map(|number| (number.to_string(), json!({}))).collect();
    let queues: Value =
        (0..51).map(|number| json!({ "queue": format!("q{number}"), "tasks": tasks })).collect();
    let reply = jobs.server.post("/v1/jobs:declare", json!({ "mode": "apply", "queues": queues })).await;
    assert_refused(&reply, "tasks");
    let detail = reply.json()["detail"].to_string();
    assert!(detail.contains("102000") && detail.contains("100000"), "{detail}");
    assert_eq!(jobs.server.get("/v1/jobQueues/q0").await.status, 404);
}

#[tokio::test]
async fn an_override_stays_until_its_declaration_changes_or_it_is_reset() {
    let jobs = Jobs::with(json!({ "retry_limit": 2 })).await;
    jobs.apply(json!({ "options": { "concurrency_max": 4 } })).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([2, ["retry_limit"]]));
    assert!(jobs.apply(limit(5)).await[0].to_string().contains("retry_limit was 2, and is now 5"));
    assert_eq!(jobs.apply(limit(5)).await, json!([]));
    assert_eq!(jobs.limit_and_overrides().await, json!([5, []]));
    let before = jobs.operate(json!({ "retry_limit": 9, "heartbeat": "30s" })).await;
    assert_eq!(before["spec"]["concurrency_max"], Value::Null);

    let jobs = jobs.restart(1).await;
    assert!(jobs.apply(limit(5)).await[0].to_string().contains("overridden retry_limit of the queue q"));
    assert_eq!(jobs.limit_and_overrides().await, json!([9, ["retry_limit"]]));
    assert_eq!(jobs.described().await["update_time"], before["update_time"]);
    jobs.operate(json!({ "reset": ["retry_limit"] })).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([5, []]));
    jobs.operate(json!({ "retry_limit": 9 })).await;
    jobs.apply(json!({ "options": {} })).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([3, []]));
}

#[tokio::test]
async fn only_the_application_that_declared_options_removes_them_by_omission() {
    let jobs = Jobs::with(json!({})).await;
    jobs.apply(json!({ "tasks": { "handler": {} }, "keep_defaults": true })).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([2, []]));
    jobs.apply(json!({ "options": { "retry_limit": 5 }, "tasks": { "a": {}, "b": {} } })).await;
    jobs.apply(json!({ "tasks": { "other": {} } })).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([5, []]));
    jobs.apply(json!({ "tasks": { "b": {}, "c": {} } })).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([3, []]));
}

#[tokio::test]
async fn a_renewal_replaces_only_the_declaration_of_a_worker_that_is_gone() {
    let mut jobs = Jobs::with(json!({})).await;
    let renewed = async |jobs: &Jobs| {
        jobs.declare(Some(NEW), "renew", limit(7)).await.ok();
        jobs.limit_and_overrides().await[0].take()
    };
    let watch = async |jobs: &Jobs, number: u32, queues: Value| {
        let body = json!({ "worker": { "id": OLD, "host": "a", "process_id": 1 }, "number": number, "queues": queues });
        jobs.server.post("/v1/workers:watch", body).await.ok();
    };
    for ending in ["leaves", "vanishes", "vanishes in an outage"] {
        jobs = jobs.restart(0).await;
        jobs.declare(Some(OLD), "apply", limit(1)).await.ok();
        assert_eq!(renewed(&jobs).await, 1);
        watch(&jobs, 1, json!([{ "queue": "q" }])).await;
        assert_eq!(renewed(&jobs).await, 1);
        match ending {
            "leaves" => watch(&jobs, 2, json!([])).await,
            "vanishes" => jobs.pass(6).await,
            _ => {
                jobs = jobs.restart(60).await;
                assert_eq!(renewed(&jobs).await, 1);
                jobs.pass(26).await;
            }
        }
        assert_eq!(renewed(&jobs).await, 7, "{ending}");
    }
}

#[tokio::test]
async fn the_annotation_of_an_older_sdk_is_a_declaration() {
    let old = json!({ "retry_limit": 5, "expire_in": "60s", "annotations": { "typescript-task-options": "retryLimit expireInMs" } });
    let mut created = old.clone();
    created["heartbeat"] = json!("30s");
    created["warning_size"] = json!(10_000);
    let jobs = Jobs::with(created).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([5, []]));
    jobs.operate(json!({ "retry_limit": 9 })).await;
    jobs.operate(old).await;
    jobs.apply(limit(5)).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([9, ["retry_limit"]]));
    assert_eq!(jobs.described().await["spec"]["expire_in"], "900s");
}

#[tokio::test]
async fn a_long_retry_delay_raises_only_the_default_cap() {
    let jobs = Jobs::with(json!({})).await;
    jobs.apply(json!({ "options": { "retry_delay": "2h" }, "tasks": { "a": { "retry_delay": "3h" } } }))
        .await;
    for job in [json!({}), json!({ "data": { "task": "a" } }), json!({ "retry_delay": "4h" })] {
        jobs.send(job).await;
    }
    assert_eq!(jobs.operate(json!({ "retry_delay": "5h" })).await["spec"]["retry_delay_max"], "18000s");
    jobs.operate(json!({ "retry_delay_max": "1h" })).await;
    jobs.send(json!({ "retry_delay": "4h" })).await;
    assert_eq!(field(&jobs.all("q").await, "retry_delay_max"), json!(["7200s", "10800s", "14400s", "3600s"]));
}

#[tokio::test]
async fn tasks_that_are_long_gone_make_room_for_new_ones() {
    let jobs = Jobs::with(json!({})).await;
    for release in ["z", "y", "x"] {
        let tasks: Value = (0..2_000).map(|number| (format!("{release}{number}"), json!({}))).collect();
        jobs.apply(json!({ "tasks": tasks })).await;
        jobs.pass(1).await;
    }
    let tasks = jobs.described().await["declaration"]["tasks"].take();
    assert_eq!(json!([tasks["x0"], tasks["y0"], tasks["z1999"]]), json!([{}, {}, null]));
}

#[tokio::test]
async fn a_recreated_queue_has_the_declaration_of_its_living_worker() {
    let jobs = Jobs::with(json!({})).await;
    jobs.declare(Some(OLD), "apply", limit(1)).await.ok();
    jobs.declare(Some(NEW), "apply", limit(0)).await.ok();
    for (creator, seconds, retry_limit) in [("stub", 0, 0), ("operator", 0, 0), ("stub", 26, 3)] {
        jobs.server.delete("/v1/jobQueues/q").await.ok();
        jobs.pass(seconds).await;
        if creator == "stub" {
            jobs.declare(None, "ensure", json!({ "options": {} })).await.ok();
        } else {
            jobs.create("q", json!({})).await;
        }
        assert_eq!(jobs.limit_and_overrides().await, json!([retry_limit, []]), "{creator}");
    }
}

#[tokio::test]
async fn only_a_new_release_removes_an_override() {
    let jobs = Jobs::with(json!({})).await;
    jobs.server.delete("/v1/jobQueues/q").await.ok();
    jobs.declare(None, "ensure", limit(1)).await.ok();
    jobs.operate(json!({ "retry_limit": 9 })).await;
    let old = json!({ "options": {} });
    jobs.declare(Some(OLD), "apply", old.clone()).await.ok();
    assert_eq!(jobs.limit_and_overrides().await[0], 9);
    jobs.declare(Some(NEW), "apply", limit(7)).await.ok();
    assert_eq!(jobs.limit_and_overrides().await[0], 7);
    jobs.operate(json!({ "retry_limit": 9 })).await;
    jobs.declare(Some(OLD), "apply", old.clone()).await.ok();
    jobs.pass(26).await;
    jobs.declare(Some(NEW), "renew", limit(7)).await.ok();
    assert_eq!(jobs.limit_and_overrides().await[0], 9);
    jobs.declare(Some(OLD), "apply", old).await.ok();
    assert_eq!(jobs.limit_and_overrides().await[0], 3);
}

#[tokio::test]
async fn omitting_the_policy_or_fairness_changes_neither() {
    for (name, value) in [("policy", json!("key_strict_fifo")), ("fair", json!(true))] {
        for mode in ["ensure", "apply"] {
            let jobs = Jobs::with(json!({})).await;
            jobs.server.delete("/v1/jobQueues/q").await.ok();
            let declared = json!({ "options": { name: value } });
            jobs.declare(None, mode, declared.clone()).await.ok();
            assert!(jobs.apply(limit(1)).await[0].to_string().contains("stays as it is"));
            assert_eq!(jobs.apply(limit(1)).await, json!([]));
            assert_eq!(jobs.described().await["spec"][name], value);
            assert_eq!(jobs.apply(declared).await, json!([]));
            let older_worker = json!({ "annotations": { "typescript-task-options": "" } });
            assert_eq!(jobs.operate(older_worker).await["spec"][name], value);
            assert_ne!(jobs.operate(json!({ "reset": [name] })).await["spec"][name], value);
        }
    }
}

#[tokio::test]
async fn a_recreated_queue_has_its_workers_latest_declaration_and_its_creators_policy() {
    let jobs = Jobs::with(json!({})).await;
    jobs.declare(Some(NEW), "apply", limit(5)).await.ok();
    jobs.server.delete("/v1/jobQueues/q").await.ok();
    let latest = json!({ "options": { "retry_limit": 0, "policy": "exclusive" } });
    jobs.declare(Some(NEW), "apply", latest).await.ok();
    assert_eq!(jobs.limit_and_overrides().await, json!([0, []]));
    jobs.server.delete("/v1/jobQueues/q").await.ok();
    jobs.create("q", json!({ "policy": "singleton" })).await;
    assert_eq!(jobs.limit_and_overrides().await, json!([0, ["policy"]]));
}

#[tokio::test]
async fn a_recreated_queue_keeps_any_policy_of_its_creator_and_gets_the_other_options() {
    for (mut options, policy, fair) in [
        (json!({ "policy": "exclusive" }), "singleton", false),
        (json!({ "policy": "exclusive", "fair": false }), "standard", true),
        (json!({ "fair": true, "tier_weights": { "gold": 2 } }), "singleton", false),
    ] {
        let jobs = Jobs::with(json!({})).await;
        options["retry_limit"] = json!(0);
        jobs.declare(Some(OLD), "apply", json!({ "options": options })).await.ok();
        jobs.declare(Some(NEW), "apply", json!({ "tasks": { "other": {} } })).await.ok();
        jobs.server.delete("/v1/jobQueues/q").await.ok();
        jobs.create("q", json!({ "policy": policy, "fair": fair })).await;
        let spec = jobs.described().await["spec"].take();
        assert_eq!(
            json!([spec["retry_limit"], spec["policy"], spec["fair"] == true]),
            json!([0, policy, fair])
        );
        jobs.declare(Some(OLD), "renew", json!({ "options": options })).await.ok();
        assert_eq!(jobs.described().await["spec"], spec);
    }
}
