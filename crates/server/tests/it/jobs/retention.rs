//! Retention never deletes a job that has had no chance to run, or an output that one needs.

use serde_json::{Value, json};

use super::{Jobs, field};

impl Jobs {
    /// Sends a chain to `q` in which each job waits for the one before, and returns the IDs.
    pub(super) async fn chain<const N: usize>(&self, first: Value) -> [Value; N] {
        let job = |n: usize| {
            let mut job = if n == 0 { first.clone() } else { json!({ "depends_on": [(n - 1).to_string()] }) };
            (job["ref"], job["queue"], job["data"]) = (json!(n.to_string()), json!("q"), json!(n));
            job
        };
        let flow = json!({ "jobs": (0..N).map(job).collect::<Vec<_>>() });
        let ids = self.server.post("/v1/jobs:flow", flow).await.ok()["ids"].take();
        std::array::from_fn(|n| ids[n.to_string()].clone())
    }

    pub(super) async fn explain(&self, id: &Value) -> String {
        let why =
            self.server.get(&format!("/v1/jobQueues/q/jobs/{}:why", id.as_str().expect("an ID"))).await.ok();
        format!("{}: {}", why["reason"].as_str().expect("a word"), why["sentence"].as_str().expect("a text"))
    }

    /// Moves the clock and returns the number of jobs in `q`.
    async fn count_after(&self, seconds: u64) -> Value {
        self.pass(seconds).await;
        self.status().await["total_count"].take()
    }
}

#[tokio::test]
async fn a_released_job_keeps_the_retention_that_it_had_left() {
    let jobs = Jobs::with(json!({ "retention": "200s" })).await;
    // The second has a second left when it is fetched, and gets a minute.
    for (waited, left) in [(20, 180), (199, 60)] {
        let id = jobs.send(json!({})).await;
        jobs.pass(waited).await;
        jobs.fetch().await;
        jobs.pass(500).await;
        assert!(jobs.settle("release", &id).await);
        assert_eq!([jobs.count_after(left - 1).await, jobs.count_after(1).await], [1, 0]);
    }
}

#[tokio::test]
async fn a_retry_restarts_the_retention() {
    let jobs = Jobs::with(json!({ "retention": "200s", "retry_delay": "30s" })).await;
    let id = jobs.send(json!({})).await;
    jobs.pass(190).await;
    jobs.fetch().await;
    assert!(jobs.settle("fail", &id).await);
    assert_eq!([jobs.count_after(229).await, jobs.count_after(1).await], [1, 0]);
}

#[tokio::test]
async fn a_lost_job_runs_again_after_its_retention() {
    let jobs = Jobs::with(json!({ "retention": "5s", "heartbeat": "30s", "rerun_lost": true })).await;
    jobs.send(json!({ "data": 1 })).await;
    jobs.fetch().await;
    jobs.pass(30).await;
    // A lease can get one more interval after the server has stalled.
    if jobs.status().await["active_count"] == 1 {
        jobs.pass(30).await;
    }
    assert_eq!(jobs.fetch().await, json!([1]));
}

#[tokio::test]
async fn a_child_is_kept_while_its_parent_can_complete() {
    let jobs = Jobs::with(json!({ "retention": "100s" })).await;
    let ids: [_; 3] = jobs.chain(json!({ "delay": "1000s" })).await;
    assert_eq!(jobs.count_after(150).await, 3);
    let jobs = jobs.restart(850).await;
    for (n, id) in ids.iter().enumerate() {
        assert_eq!(jobs.fetch().await, json!([n]));
        jobs.pass(300).await;
        assert!(jobs.settle("complete", id).await);
    }
}

#[tokio::test]
async fn orphans_expire_one_retention_after_their_parent_ended() {
    for (verb, kept) in [("cancel", 1), ("delete", 0), ("fail", 1)] {
        let jobs = Jobs::with(json!({ "retention": "100s", "retry_limit": 0 })).await;
        let [parent, ..]: [_; 5] = jobs.chain(json!({ "delay": "1000s" })).await;
        jobs.pass(100).await;
        jobs.pass(90).await;
        assert!(jobs.settle(verb, &parent).await);
        assert_eq!([jobs.count_after(99).await, jobs.count_after(1).await], [kept + 4, kept], "{verb}");
    }
}

#[tokio::test]
async fn a_child_whose_parent_is_gone_says_so() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("other", json!({})).await;
    let is_orphan =
        async |id| jobs.explain(id).await.starts_with("blocked: the job cannot run because a parent");
    let [parent, child] = jobs.chain(json!({})).await;
    assert!(!is_orphan(&child).await && jobs.settle("delete", &parent).await && is_orphan(&child).await);

    // The parent that remains can complete, but that is not enough.
    let child = json!({ "ref": "c", "queue": "q", "depends_on": ["a", "b"] });
    let flow = json!({ "jobs": [{ "ref": "a", "queue": "q" }, { "ref": "b", "queue": "other" }, child] });
    let ids = jobs.server.post("/v1/jobs:flow", flow).await.ok()["ids"].take();
    jobs.server.delete("/v1/jobQueues/other").await.ok();
    assert!(is_orphan(&ids["c"]).await);
}

#[tokio::test]
async fn a_parent_is_kept_for_as_long_as_its_child_can_run() {
    for (ending, revival) in [("cancel", "resume"), ("fail", "retry")] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        let [parent, child] = jobs.chain(json!({ "delete_after": "1s" })).await;
        jobs.fetch().await;
        jobs.call("complete", json!({ "jobs": [{ "id": parent, "output": 10 }] })).await.ok();
        for verb in [ending, revival] {
            jobs.pass(100).await;
            assert!(jobs.settle(verb, &child).await);
        }
        jobs.pass(400).await;
        assert_eq!(jobs.fetch().await, json!([1]));
        assert_eq!(field(&jobs.parents(&child).await["jobs"], "output"), json!([10]));
        assert!(jobs.settle("complete", &child).await);
        assert_eq!(jobs.count_after(3_600).await, 1);
    }
}

#[tokio::test]
async fn a_child_learns_that_the_output_of_a_parent_was_deleted() {
    for (output, deleted) in [(json!({ "output": 10 }), json!(1)), (json!({}), Value::Null)] {
        let jobs = Jobs::with(json!({})).await;
        let [parent, child] = jobs.chain(json!({})).await;
        jobs.fetch().await;
        let mut body = output;
        body["jobs"] = json!([{ "id": parent }]);
        jobs.call("complete", body).await.ok();
        assert_eq!(jobs.parents(&child).await["deleted_output_count"], Value::Null);
        jobs.call("purge", json!({ "states": ["completed"] })).await.ok();
        assert_eq!(jobs.parents(&child).await["deleted_output_count"], deleted);
    }
}

#[tokio::test]
async fn a_failed_parent_is_not_kept_where_it_blocks_the_key_of_its_child() {
    let jobs =
        Jobs::with(json!({ "policy": "key_strict_fifo", "retry_limit": 0, "delete_after": "5s" })).await;
    let child = json!({ "ref": "c", "queue": "q", "singleton_key": "k", "data": "child", "depends_on": ["p"], "on_parent_failure": "run" });
    let flow = json!({ "jobs": [{ "ref": "p", "queue": "q", "singleton_key": "k" }, child] });
    let parent = jobs.server.post("/v1/jobs:flow", flow).await.ok()["ids"]["p"].take();
    assert!(jobs.settle("fail", &parent).await);
    jobs.pass(5).await;
    assert_eq!(jobs.fetch().await, json!(["child"]));
}

#[tokio::test]
async fn failed_and_cancelled_jobs_can_have_their_own_retention() {
    let jobs =
        Jobs::with(json!({ "retry_limit": 0, "delete_after": "60s", "delete_failed_after": "600s" })).await;
    let ends = [
        ("complete", json!({})),
        ("fail", json!({ "delete_failed_after": null })),
        ("fail", json!({})),
        ("cancel", json!({})),
        ("fail", json!({ "delete_failed_after": "0s" })),
    ];
    for (number, (verb, mut job)) in ends.into_iter().enumerate() {
        job["data"] = json!(number);
        let id = jobs.send(job).await;
        jobs.fetch().await;
        assert!(jobs.settle(verb, &id).await);
    }
    jobs.pass(61).await;
    let kept = jobs.all("q").await;
    assert_eq!(field(&kept, "delete_failed_after"), json!(["600s", "600s", "0s"]));
    jobs.pass(540).await;
    assert_eq!(field(&jobs.all("q").await, "data"), json!([4]));
}
