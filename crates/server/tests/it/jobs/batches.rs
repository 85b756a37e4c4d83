//! Batches. `endings.rs` has the ways in which their jobs can end.

use serde_json::{Value, json};

use super::{DAY, Jobs, assert_refused, field};
use crate::harness::Reply;

fn members(payloads: impl IntoIterator<Item = u32>) -> Vec<Value> {
    payloads.into_iter().map(|data| json!({ "queue": "q", "data": data })).collect()
}

impl Jobs {
    /// Creates a batch, by default with a final job in `q`, and returns its ID.
    pub(super) async fn batch(&self, mut body: Value) -> String {
        if body["final_job"].is_null() {
            body["final_job"] = json!({ "queue": "q", "data": "final" });
        }
        self.server.post("/v1/jobBatches", body).await.ok()["batch"]["id"].as_str().expect("an ID").to_owned()
    }

    pub(super) async fn get_batch(&self, id: &str) -> Reply {
        self.server.get(&format!("/v1/jobBatches/{id}")).await
    }

    pub(super) async fn on_batch(&self, id: &str, verb: &str, body: Value) -> Reply {
        self.server.post(&format!("/v1/jobBatches/{id}:{verb}"), body).await
    }

    async fn start_one(&self) -> Value {
        self.call("fetch", json!({})).await.ok()["jobs"][0].take()
    }

    /// Starts the next job and ends it with a verb.
    async fn run_one(&self, verb: &str) -> Value {
        let job = self.start_one().await;
        assert!(self.settle(verb, &job["id"]).await);
        job
    }
}

#[tokio::test]
async fn the_final_job_waits_for_the_seal_and_is_released_once() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let id = jobs.batch(json!({ "jobs": members([1]) })).await;
    assert_eq!(jobs.run_one("complete").await["batch_id"], id);
    assert_eq!(jobs.fetch().await, json!([]));
    let sealed = jobs.on_batch(&id, "add", json!({ "jobs": members([2]), "seal": true })).await.ok();
    assert_eq!(sealed["batch"]["state"], "running");
    let jobs = jobs.restart(0).await;
    assert_eq!(jobs.run_one("release").await["data"], 2);
    assert_eq!(jobs.run_one("fail").await["data"], 2);
    let counts =
        json!({ "total": 2, "pending": 0, "completed": 1, "failed": 1, "cancelled": 0, "deleted": 0 });
    assert_eq!(jobs.run_one("complete").await["batch_counts"], counts);

    assert_eq!(jobs.on_batch(&id, "retry", json!({})).await.ok()["affected_count"], 1);
    jobs.run_one("complete").await;
    assert_eq!(jobs.fetch().await, json!([]));
    assert_eq!(jobs.on_batch(&id, "cancel", json!({})).await.ok()["state"], "finished");
}

#[tokio::test]
async fn a_batch_with_a_failed_member_has_the_failed_retention_of_its_final_job() {
    let settings = json!({ "retry_limit": 0, "delete_after": "60s", "delete_failed_after": "30d" });
    let jobs = Jobs::with(settings).await;
    let mut ids = Vec::new();
    for verb in ["complete", "fail", "fail"] {
        ids.push(jobs.batch(json!({ "jobs": members([1]), "seal": true })).await);
        jobs.run_one(verb).await;
        jobs.run_one("complete").await;
    }
    let exist = async || {
        let mut found = Vec::new();
        for id in &ids {
            found.push(jobs.get_batch(id).await.json()["id"] == *id);
        }
        found
    };
    jobs.pass(20 * DAY).await;
    assert_eq!(exist().await, [false, true, true]);
    assert_eq!(jobs.on_batch(&ids[1], "retry", json!({})).await.ok()["affected_count"], 1);
    jobs.run_one("complete").await;
    jobs.pass(9 * DAY).await;
    assert_eq!(exist().await, [false, false, true]);
    jobs.pass(9 * DAY).await;
    assert_eq!(exist().await, [false, false, false]);
}

#[tokio::test]
async fn an_empty_batch_finishes_and_then_refuses_jobs() {
    let jobs = Jobs::with(json!({})).await;
    jobs.send(json!({ "dedup_key": "k", "delay": "1h" })).await;
    let id = jobs.batch(json!({ "jobs": [{ "queue": "q", "dedup_key": "k" }], "seal": true })).await;
    let refused = jobs.on_batch(&id, "add", json!({ "jobs": members([1]) })).await.json();
    assert_eq!(refused["code"], "invalid_state");
    assert_eq!(refused["detail"], format!("batch {id} has finished, and takes no more jobs"));
    assert_eq!(jobs.fetch().await, json!(["final"]));
}

#[tokio::test]
async fn a_repeated_creation_finds_its_batch_and_members() {
    let jobs = Jobs::with(json!({})).await;
    let body = json!({
        "final_job": { "queue": "q", "id": "019b5780-7c00-7000-8000-000000000001" },
        "jobs": ([0, 1, 1].map(|repeat| json!({ "queue": "q", "repeat": repeat }))),
        "seal": true,
    });
    let id = jobs.batch(body.clone()).await;
    let jobs = jobs.restart(0).await;
    assert_eq!(jobs.batch(body).await, id);
    assert_eq!(jobs.status().await["total_count"], 3);
}

#[tokio::test]
async fn a_member_adds_jobs_under_its_lease_and_its_retry_adds_only_new_ones() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.batch(json!({ "jobs": members([0]), "seal": true })).await;
    let add = async |job: &Value, payloads: &[u32]| {
        let member = json!({ "queue": "q", "id": job["id"], "lease_generation": job["lease_generation"] });
        jobs.on_batch(&id, "add", json!({ "member": member, "jobs": members(payloads.to_vec()) })).await
    };
    assert_eq!(jobs.on_batch(&id, "add", json!({ "jobs": members([9]) })).await.status, 409);
    let first = jobs.start_one().await;
    add(&first, &[1, 2, 2]).await.ok();
    assert!(jobs.settle("fail", &first["id"]).await);
    assert_eq!(add(&first, &[9]).await.json()["code"], "lease_stale");
    add(&jobs.start_one().await, &[3, 2, 1, 2]).await.ok();
    assert_eq!(jobs.fetch().await, json!([1, 2, 2, 3]));

    jobs.send(json!({})).await;
    assert_refused(&add(&jobs.start_one().await, &[9]).await, "member.id");
}

#[tokio::test]
async fn a_retry_lets_a_blocked_or_cancelled_final_job_run() {
    for choice in ["block", "cancel"] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        let id = jobs.batch(json!({ "jobs": members([1]), "seal": true, "on_parent_failure": choice })).await;
        jobs.run_one("fail").await;
        assert_eq!(jobs.fetch().await, json!([]));
        jobs.on_batch(&id, "retry", json!({})).await.ok();
        assert_eq!(jobs.run_one("complete").await["data"], 1);
        assert_eq!(jobs.fetch().await, json!(["final"]), "{choice}");
    }
}

#[tokio::test]
async fn a_retry_resumes_the_final_job_after_its_members_have_recovered_otherwise() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let id = jobs.batch(json!({ "jobs": members([1]), "seal": true, "on_parent_failure": "cancel" })).await;
    assert!(jobs.settle("retry", &jobs.run_one("fail").await["id"]).await);
    jobs.run_one("complete").await;
    jobs.on_batch(&id, "retry", json!({})).await.ok();
    assert_eq!(jobs.fetch().await, json!(["final"]));
}

#[tokio::test]
async fn members_among_other_jobs_are_listed_in_either_order_and_cancelled() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.batch(json!({ "jobs": members(0..300) })).await;
    jobs.call("send", json!({ "jobs": vec![json!({}); 1_000] })).await.ok();
    jobs.on_batch(&id, "add", json!({ "jobs": members(300..302) })).await.ok();
    jobs.run_one("complete").await;
    jobs.start_one().await;
    for (order, expected) in [("oldest", Value::from_iter(0..302)), ("newest", (0..302).rev().collect())] {
        let page = jobs
            .server
            .post("/v1/jobs:find", json!({ "batch_id": id, "order": order, "page_size": 500 }))
            .await
            .ok();
        assert_eq!((field(&page["jobs"], "data"), &page["examined_count"]), (expected, &json!(302)));
    }
    let cancelled = jobs.on_batch(&id, "cancel", json!({})).await.ok();
    assert_eq!(
        (&cancelled["counts"]["cancelled"], &cancelled["final_job"]["state"]),
        (&json!(301), &json!("cancelled"))
    );
    assert_eq!(jobs.on_batch(&id, "add", json!({ "jobs": members([9]) })).await.status, 409);
    assert_eq!(jobs.status().await["queued_count"], 1_000);
}

#[tokio::test]
async fn a_batch_outlasts_its_retention_and_keeps_its_members_for_the_final_job() {
    let jobs = Jobs::with(json!({ "retention": "60s", "delete_after": "1s" })).await;
    let id = jobs
        .batch(json!({ "jobs": [{ "queue": "q" }, { "queue": "q", "delay": "1h" }], "seal": true }))
        .await;
    let first = jobs.run_one("complete").await;
    jobs.pass(3_600).await;
    jobs.run_one("complete").await;
    let last = jobs.start_one().await;
    jobs.pass(60).await;
    assert_eq!(jobs.get(&first["id"]).await["state"], "completed");
    assert!(jobs.settle("complete", &last["id"]).await);
    jobs.pass(3_600).await;
    assert_eq!(jobs.status().await["total_count"], 0);
    assert_eq!(jobs.get_batch(&id).await.status, 404);
}

#[tokio::test]
async fn a_batch_that_is_never_sealed_needs_attention_and_ends_with_its_retention() {
    let jobs = Jobs::with(json!({})).await;
    let (old, new) = (jobs.batch(json!({})).await, jobs.batch(json!({})).await);
    let list = async |query: &str| {
        field(&jobs.server.get(&format!("/v1/jobBatches?{query}")).await.ok()["batches"], "id")
    };
    assert_eq!(
        (list("page_size=1").await, list(&format!("page_token={new}")).await),
        (json!([new]), json!([old]))
    );
    assert_eq!(jobs.overview_of("q").await["urgent"], json!([]));
    jobs.pass(300).await;
    let item = jobs.overview_of("q").await;
    assert_eq!(item["urgent"], json!(["stalled"]));
    assert!(item["notes"].to_string().contains("is not sealed; seal or cancel it"), "{item}");
    jobs.pass(14 * DAY).await;
    assert_eq!(list("").await, json!([]));
}

#[tokio::test]
async fn the_dead_letter_of_a_deleted_member_takes_its_place() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("dead", json!({})).await;
    jobs.batch(json!({ "jobs": [{ "queue": "q", "dead_letter": "dead" }], "seal": true, "on_parent_failure": "block" })).await;
    assert!(jobs.settle("delete", &jobs.run_one("fail").await["id"]).await);
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    jobs.run_one("complete").await;
    let counts = jobs.start_one().await["batch_counts"].take();
    assert_eq!((&counts["total"], &counts["completed"]), (&json!(1), &json!(1)));
}

#[tokio::test]
async fn a_resumed_final_job_runs_only_if_its_batch_was_sealed() {
    for (seal, fetched) in [(true, json!(["final"])), (false, json!([]))] {
        let jobs = Jobs::with(json!({})).await;
        let id = jobs.batch(json!({ "jobs": members([1]), "seal": seal })).await;
        let cancelled = jobs.on_batch(&id, "cancel", json!({})).await.ok();
        assert_eq!(jobs.on_batch(&id, "retry", json!({})).await.status, 409);
        assert_eq!(jobs.on_batch(&id, "add", json!({ "seal": true })).await.status, 409);
        assert!(jobs.settle("resume", &cancelled["final_job"]["id"]).await);
        assert_eq!(jobs.fetch().await, fetched);
    }
}

#[tokio::test]
async fn a_retry_leaves_a_final_job_that_was_cancelled_after_its_release() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.batch(json!({ "seal": true, "on_parent_failure": "cancel" })).await;
    jobs.run_one("cancel").await;
    jobs.on_batch(&id, "retry", json!({})).await.ok();
    assert_eq!(jobs.fetch().await, json!([]));
}

#[tokio::test]
async fn a_member_that_conflicts_with_its_final_job_is_an_error() {
    let jobs = Jobs::with(json!({ "policy": "short" })).await;
    let body = json!({ "final_job": { "queue": "q" }, "jobs": members([1]), "seal": true });
    assert_eq!(jobs.server.post("/v1/jobBatches", body).await.json()["code"], "job_conflict");
    assert_eq!(jobs.status().await["total_count"], 0);
}
