//! What a job keeps between two runs of one attempt: its key, its place and its start under a rate limit.

use serde_json::json;

use super::steps::{approval, fenced};
use super::{Jobs, assert_refused};

#[tokio::test]
async fn a_job_keeps_its_singleton_key_between_steps_even_from_older_and_more_urgent_jobs() {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    jobs.send(json!({ "singleton_key": "k", "delay": "1s" })).await;
    let id = jobs.send(json!({ "singleton_key": "k" })).await;
    jobs.suspend(&jobs.next_job().await, approval()).await;
    jobs.send(json!({ "singleton_key": "k", "priority": 9, "data": "urgent" })).await;
    let jobs = jobs.restart(2).await;
    assert_eq!(jobs.fetch().await, json!([]));
    let why = jobs.status().await["why"].take();
    assert!(why["reason"] == "keys_busy" && why.to_string().contains(id.as_str().expect("an ID")), "{why}");
    jobs.signal(&id, "yes").await.ok();
    for release in [json!({}), json!({ "delay": "0s" })] {
        assert_eq!(jobs.server.get("/v1/demand?queues=q").await.ok()["demand"], 1);
        let job = jobs.next_job().await;
        assert_eq!(job["id"], id);
        jobs.end_run("release", &job, release).await;
    }
    assert_eq!(jobs.fetch().await, json!(["urgent"]), "a snooze frees the key");
}

#[tokio::test]
async fn a_job_of_a_worker_of_version_0_4_can_wait_for_another_with_its_singleton_key() {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    let fetch_as_older = async || jobs.call("fetch", json!({})).await.ok()["jobs"][0].take();
    let waiter = jobs.send(json!({ "singleton_key": "k" })).await;
    jobs.suspend(&fetch_as_older().await, approval()).await;
    let sender = jobs.send(json!({ "singleton_key": "k" })).await;
    assert_eq!(fetch_as_older().await["id"], sender);
    jobs.signal(&waiter, "yes").await.ok();
    assert_eq!(jobs.fetch().await, json!([]), "only one job of the key is active");
    assert!(jobs.settle("complete", &sender).await);

    // A current worker continues it, and keeps the key from then on.
    jobs.send(json!({ "singleton_key": "k" })).await;
    let resumed = jobs.next_job().await;
    assert_eq!(resumed["id"], waiter);
    jobs.suspend(&resumed, json!({ "kind": "sleep", "name": "nap", "duration": "1h" })).await;
    assert_eq!(jobs.fetch().await, json!([]));
}

#[tokio::test]
async fn a_suspended_job_without_a_key_lets_the_next_singleton_run() {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    jobs.suspend(&jobs.started_job().await, approval()).await;
    assert_eq!(jobs.started_job().await["state"], "active");
}

#[tokio::test]
async fn a_resumed_job_keeps_its_place_and_a_snoozed_one_goes_last() {
    for fair in [false, true] {
        let jobs = Jobs::with(json!({ "fair": fair })).await;
        for data in ["snoozed", "signalled", "slept", "new"] {
            jobs.send(json!({ "data": data, "group": fair.then(|| json!({ "id": "g" })) })).await;
        }
        let (snoozed, signalled) = (jobs.next_job().await, jobs.next_job().await);
        jobs.store_step(&snoozed, json!({ "name": "pay" })).await;
        jobs.end_run("release", &snoozed, json!({ "delay": "1s" })).await;
        jobs.suspend(&signalled, approval()).await;
        jobs.suspend(&jobs.next_job().await, json!({ "kind": "sleep", "name": "nap", "duration": "1s" }))
            .await;
        jobs.pass(1).await;
        jobs.signal(&signalled["id"], "yes").await.ok();
        assert_eq!(jobs.fetch().await, json!(["signalled", "slept", "new", "snoozed"]));
    }
}

#[tokio::test]
async fn a_rate_limit_can_ignore_resumed_runs_but_not_retries() {
    for (name, fair) in
        [("rate_limit", false), ("group_rate_limit", false), ("rate_limit", true), ("group_rate_limit", true)]
    {
        let jobs =
            Jobs::with(json!({ "fair": fair, name: { "max": 2, "per": "1h", "count_resumes": false } }))
                .await;
        assert_eq!(jobs.server.get("/v1/jobQueues/q").await.ok()["spec"][name]["count_resumes"], false);
        let send = async |data: u32, priority: u32| {
            jobs.send(json!({ "data": data, "priority": priority, "group": { "id": "g" } })).await
        };
        let id = send(1, 0).await;
        jobs.suspend(&jobs.next_job().await, approval()).await;
        jobs.signal(&id, "yes").await.ok();
        let job = jobs.next_job().await;
        for (data, priority) in [(2, 1), (3, 1), (4, 0)] {
            send(data, priority).await;
        }
        assert_eq!(jobs.fetch().await, json!([2]), "{name} has room for one more start");
        jobs.end_run("release", &job, json!({})).await;
        jobs.call("hold", json!({ "delay": "1s" })).await.ok();
        assert_eq!(jobs.fetch().await, json!([]));
        let jobs = jobs.restart(2).await;
        assert_eq!(jobs.server.get("/v1/demand?queues=q").await.ok()["demand"], 2);
        assert_eq!(jobs.fetch().await, json!([1]), "{name}");
        assert!(jobs.settle("fail", &id).await);
        assert_eq!(jobs.fetch().await, json!([]), "{name}");
    }
}

#[tokio::test]
async fn a_rate_limit_counts_resumed_runs_by_default() {
    let jobs = Jobs::with(json!({ "rate_limit": { "max": 1, "per": "1h" } })).await;
    let job = jobs.started_job().await;
    jobs.suspend(&job, approval()).await;
    jobs.signal(&job["id"], "yes").await.ok();
    assert_eq!(json!([jobs.fetch().await, jobs.why().await]), json!([[], "rate_limited"]));
}

#[tokio::test]
async fn the_resumed_jobs_of_a_fair_queue_take_turns_while_its_rate_limit_is_reached() {
    let limit = json!({ "max": 4, "per": "1h", "count_resumes": false });
    let jobs = Jobs::with(json!({ "fair": true, "rate_limit": limit })).await;
    for group in ["a", "a", "b", "b"] {
        jobs.send(json!({ "data": group, "group": { "id": group } })).await;
        jobs.suspend(&jobs.next_job().await, json!({ "kind": "sleep", "name": "nap", "duration": "1s" }))
            .await;
    }
    jobs.pass(1).await;
    assert_eq!(jobs.server.get("/v1/demand?queues=q").await.ok()["demand"], 4);
    assert_eq!(jobs.fetch().await, json!(["a", "b", "a", "b"]));
}

#[tokio::test]
async fn why_blames_the_key_of_a_suspended_job_whose_start_was_changed() {
    let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
    let id = jobs.send(json!({ "singleton_key": "k" })).await;
    jobs.suspend(&jobs.next_job().await, approval()).await;
    jobs.call("update", json!({ "id": id, "job": { "delay": "1h" } })).await.ok();
    jobs.send(json!({ "singleton_key": "k" })).await;
    assert_eq!(json!([jobs.fetch().await, jobs.why().await]), json!([[], "keys_busy"]));
}

#[tokio::test]
async fn resume_after_ends_a_suspension_unless_a_signal_or_a_deadline_comes_first() {
    for (resume_after, state) in [("10s", "pending"), ("1h", "completed"), ("1h", "timed_out")] {
        let jobs = Jobs::with(json!({ "policy": "singleton" })).await;
        let id = jobs.send(json!({ "singleton_key": "k" })).await;
        jobs.send(json!({ "singleton_key": "k" })).await;
        let job = jobs.next_job().await;
        let wait =
            jobs.store_step(&job, json!({ "kind": "wait", "name": "approval", "duration": "20s" })).await;
        let alone = fenced(&job, json!({ "resume_after": resume_after }));
        assert_refused(&jobs.call("release", json!({ "jobs": [alone] })).await, "resume_after");
        jobs.end_run("release", &job, json!({ "wait_for": [0], "resume_after": resume_after })).await;
        let jobs = jobs.restart(9).await;
        assert_eq!(jobs.fetch().await, json!([]));
        assert_eq!(jobs.get(&id).await["waiting_for"]["deadline"], wait["step"]["deadline"]);
        jobs.assert_explained(&id, "waits for the signal").await;
        match state {
            "completed" => drop(jobs.signal(&id, "yes").await.ok()),
            "pending" => jobs.pass(1).await,
            _ => jobs.pass(11).await,
        }
        assert_eq!(jobs.next_job().await["id"], id);
        assert_eq!(jobs.journal(&id).await["steps"][0]["state"], state);
    }
}
