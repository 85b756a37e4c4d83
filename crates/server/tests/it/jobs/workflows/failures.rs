//! Final failures, their receipts, and what a plain retry renews.

use serde_json::{Value, json};

use super::{checkout, final_failure, receipt, success};
use crate::jobs::Jobs;
use crate::jobs::calls::{children, with};
use crate::jobs::steps::pick;

#[tokio::test]
async fn the_first_receipt_of_a_final_failure_stands_and_keeps_its_replay_data() {
    for replay in ["short".to_owned(), "long".repeat(100)] {
        let jobs = Jobs::with(json!({})).await;
        let job = jobs.started_job().await;
        jobs.write(&job, with(final_failure("pay"), "replay", &*replay)).await;
        for (order, outcome) in [(1, "stored"), (2, "found")] {
            assert_eq!(jobs.write(&job, receipt("pay", 0, order)).await["outcome"], outcome);
        }
        assert_eq!(
            pick(&jobs.first_step(&job).await, "order final error replay"),
            json!([1, true, "declined", replay])
        );
    }
}

#[tokio::test]
async fn a_retry_a_redrive_and_a_resume_renew_only_the_failures_that_were_not_received() {
    for way in ["retry", "redrive", "resume"] {
        let jobs = Jobs::with(json!({})).await;
        jobs.create("dead", json!({})).await;
        jobs.send(json!({ "dead_letter": "dead" })).await;
        let job = jobs.next_job().await;
        jobs.write(&job, final_failure("ship")).await;
        jobs.write(&job, receipt("ship", 0, 1)).await;
        jobs.write(&job, with(final_failure("refund"), "tries", 3)).await;
        if way == "resume" {
            assert!(jobs.settle("cancel", &job["id"]).await);
        } else {
            jobs.fail_for_good(&job).await;
            jobs.assert_explained(&job["id"], "or if the retry names it").await;
        }
        if way == "redrive" {
            jobs.call_on("dead", "redrive", json!({})).await.ok();
        } else {
            assert!(jobs.settle(way, &job["id"]).await);
        }
        let jobs = jobs.restart(1).await;
        let job = jobs.fetch_version(1).await;
        let steps = jobs.journal(&job["id"]).await["steps"].take();
        let states = [0, 1].map(|number| pick(&steps[number], "final superseded tries tries_refunded"));
        assert_eq!(states, [json!([true, null, 1, null]), json!([null, true, 3, 3])], "{way}");
        assert_eq!(jobs.write(&job, success("ship", 2)).await["outcome"], "found");
        let next_try =
            jobs.write(&job, json!({ "name": "refund", "error": "busy", "retry": true, "tries": 4 })).await;
        assert_eq!(pick(&next_try["step"], "tries tries_refunded"), json!([4, 3]));
    }
}

#[tokio::test]
async fn a_final_failure_outlasts_an_automatic_retry_and_that_of_a_task_a_manual_one() {
    let jobs = Jobs::with(json!({})).await;
    let workflow = jobs.started_job().await;
    let task = jobs.started_job().await;
    jobs.write(&workflow, final_failure("pay")).await;
    jobs.end_run("fail", &workflow, json!({ "failed_steps": [0] })).await;
    jobs.store_step(&task, final_failure("pay")).await;
    jobs.fail_for_good(&task).await;
    assert!(jobs.settle("retry", &task["id"]).await);
    for job in [workflow, task] {
        assert_eq!(pick(&jobs.first_step(&job).await, "final superseded"), json!([true, null]));
    }
}

#[tokio::test]
async fn a_reopened_call_renews_the_failure_of_its_child() {
    let jobs = Jobs::with(json!({})).await;
    let parent = jobs.started_job().await;
    let call = with(children(1), "workflow", checkout(1));
    jobs.await_call(&parent, call.clone()).await;
    let child = jobs.fetch_version(1).await;
    jobs.write(&child, final_failure("pay")).await;
    jobs.fail_for_good(&child).await;
    jobs.fail_for_good(&jobs.fetch_version(1).await).await;
    assert!(jobs.settle("retry", &parent["id"]).await);
    jobs.await_call(&jobs.fetch_version(1).await, call).await;
    assert_eq!(pick(&jobs.first_step(&child).await, "final superseded"), json!([null, true]));
}

#[tokio::test]
async fn each_new_step_renews_the_attempts_and_a_replay_does_not() {
    let jobs = Jobs::with(json!({ "retry_limit": 1 })).await;
    let mut job = jobs.started_job().await;
    assert_eq!(jobs.get(&job["id"]).await["original_retry_limit"], Value::Null);
    let sleep = json!({ "kind": "sleep", "name": "nap", "duration": "0s", "order": 0 });
    for (limit, step) in (1..).zip([success("pay", 1), sleep, final_failure("ship")]) {
        for outcome in ["stored", "found"] {
            assert_eq!(
                pick(&jobs.write(&job, step.clone()).await, "outcome retry_limit"),
                json!([outcome, limit])
            );
        }
        jobs.end_run("fail", &job, json!({})).await;
        job = jobs.fetch_version(1).await;
    }
    assert_eq!(pick(&job, "retry_count retry_limit original_retry_limit"), json!([3, 3, 1]));
    jobs.write(&job, success("pay", 1)).await;
    jobs.end_run("fail", &job, json!({})).await;
    assert_eq!(jobs.get(&job["id"]).await["state"], "failed");
}
