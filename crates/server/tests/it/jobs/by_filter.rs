//! The list of flows, and cancelling or retrying the jobs that match a filter.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};

impl Jobs {
    /// Returns the affected and the skipped count.
    async fn change_all(&self, verb: &str, filter: Value) -> Value {
        let changed = self.server.post(&format!("/v1/jobs:{verb}"), filter).await.ok();
        json!([changed["affected_count"], changed["skipped_count"]])
    }

    async fn send_pair(&self) -> Value {
        let child = json!({ "ref": "b", "queue": "q", "depends_on": ["a"], "on_parent_failure": "cancel" });
        let flow = json!({ "jobs": [{ "ref": "a", "queue": "q" }, child] });
        self.server.post("/v1/jobs:flow", flow).await.ok()["flow_id"].take()
    }
}

#[tokio::test]
async fn flows_are_listed_newest_first_however_they_are_spread_in_time() {
    let (jobs, mut sent) = (Jobs::with(json!({})).await, Vec::new());
    for seconds in [0, 0, 0, 90_000, 1, 0, 3_600, 0] {
        sent.insert(0, jobs.send_pair().await);
        jobs.pass(seconds).await;
    }
    let (jobs, mut token) = (jobs.restart(0).await, String::new());
    for expected in sent.chunks(3) {
        let page = jobs.server.get(&format!("/v1/jobFlows?page_size=3&page_token={token}")).await.ok();
        assert_eq!(
            (field(&page["flows"], "id"), &page["flows"][0]["counts"]["pending"]),
            (json!(expected), &json!(2))
        );
        token = page["next_page_token"].as_str().expect("a token").to_owned();
    }
    assert_eq!(token, "");
}

#[tokio::test]
async fn a_whole_flow_is_cancelled_and_resumed() {
    let jobs = Jobs::with(json!({})).await;
    let (flow, _other) = (jobs.send_pair().await, jobs.send_pair().await);
    assert_eq!(jobs.change_all("cancel", json!({ "flow_id": flow })).await, json!([2, 0]));
    assert_eq!(jobs.change_all("retry", json!({ "flow_id": flow })).await, json!([0, 0]));
    assert_eq!(
        jobs.change_all("retry", json!({ "flow_id": flow, "states": ["cancelled"] })).await,
        json!([2, 0])
    );
    assert_eq!(field(&jobs.all("q").await, "blocked"), json!([false, true, false, true]));
}

#[tokio::test]
async fn a_retry_skips_conflicts_and_jobs_that_do_not_match() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    for data in ["other", "acme", "acme"] {
        assert!(jobs.settle("fail", &jobs.send(json!({ "data": data, "dedup_key": "k" })).await).await);
    }
    assert_eq!(jobs.change_all("retry", json!({ "text": "acme" })).await, json!([1, 1]));
    assert_refused(&jobs.server.post("/v1/jobs:cancel", json!({})).await, "queue");
    assert_refused(&jobs.server.post("/v1/jobs:cancel", json!({ "states": ["failed"] })).await, "states");
    assert_eq!(field(&jobs.all("q").await, "state"), json!(["failed", "retry", "failed"]));
}

#[tokio::test]
async fn cancelling_and_resuming_a_queue_releases_no_final_job() {
    let jobs = Jobs::with(json!({})).await;
    // The final job is on another page than some of its members.
    let id = jobs.batch(json!({ "jobs": vec![json!({ "queue": "q" }); 1_000], "seal": true })).await;
    assert_eq!(jobs.change_all("cancel", json!({ "queue": "q" })).await, json!([1_001, 0]));
    assert_eq!(jobs.change_all("retry", json!({ "states": ["cancelled"] })).await, json!([1_001, 0]));
    assert_eq!(jobs.get_batch(&id).await.ok()["final_job"]["blocked"], true);
}
