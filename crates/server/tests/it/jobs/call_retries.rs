//! Calls that are reopened after their job is retried, redriven or resumed.

use serde_json::json;

use super::calls::{children, with};
use super::steps::pick;
use super::{Jobs, field};

#[tokio::test]
async fn a_reopened_call_keeps_results_and_continues_each_other_child_as_it_is_now() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let parent = jobs.started_job().await;
    jobs.await_call(&parent, children(4)).await;
    jobs.finish_next("complete", "kept").await;
    let failed = jobs.finish_next("fail", "bug").await;
    let fixed = jobs.finish_next("fail", "bug").await;
    let deleted = jobs.finish_next("fail", "bug").await;
    jobs.finish_next("fail", "uncaught").await;
    assert!(jobs.settle("retry", &fixed["id"]).await && jobs.settle("delete", &deleted["id"]).await);
    jobs.finish_next("complete", "fixed").await;
    assert_eq!(field(&jobs.outcomes(&parent).await, "output"), json!(["kept", "bug", "bug", "bug"]));

    assert!(jobs.settle("retry", &parent["id"]).await);
    jobs.await_call(&jobs.next_job().await, children(4)).await;
    assert_eq!(jobs.finish_next("complete", "retried").await["id"], failed["id"]);
    assert_eq!(jobs.finish_next("complete", "new").await["data"], 3);
    assert_eq!(field(&jobs.outcomes(&parent).await, "output"), json!(["kept", "retried", "fixed", "new"]));
    assert_eq!(pick(&jobs.first_step(&parent).await, "state superseded"), json!(["completed", null]));
}

#[tokio::test]
async fn a_failure_that_the_handler_has_received_stands_after_a_retry() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let parent = jobs.started_job().await;
    jobs.start_call(&parent, children(1)).await.ok();
    jobs.finish_next("fail", "caught").await;
    jobs.store_step(&parent, json!({ "name": "parts", "number": 0, "order": 1 })).await;
    assert!(jobs.settle("fail", &parent["id"]).await && jobs.settle("retry", &parent["id"]).await);
    let found = jobs.start_call(&jobs.next_job().await, children(1)).await.ok();
    assert_eq!(json!([found["outcome"], found["step"]["result"]["output"]]), json!(["found", "caught"]));
}

#[tokio::test]
async fn a_root_that_starts_over_sends_a_child_with_a_fixed_id_again() {
    for (end, again) in [("cancel", "resume"), ("fail", "retry")] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        let root = jobs.started_job().await;
        let call = |data| json!({ "jobs": [{ "queue": "q", "id": "00000000-0000-7000-8000-000000000001", "data": data }] });
        let child = jobs.await_call(&root, call("old")).await;
        assert!(jobs.settle(end, &child).await && jobs.settle(end, &root["id"]).await);
        jobs.pass(0).await;
        jobs.call(again, json!({ "jobs": [{ "id": root["id"], "discard_steps": true }] })).await.ok();
        jobs.await_call(&jobs.next_job().await, call("new")).await;
        assert_eq!(jobs.fetch().await, json!(["new"]));
    }
}

#[tokio::test]
async fn resuming_a_cancelled_root_resumes_its_tree() {
    let jobs = Jobs::with(json!({})).await;
    let root = jobs.started_job().await;
    let child = jobs.await_call(&root, children(1)).await;
    let leaf = jobs.await_call(&jobs.next_job().await, children(1)).await;
    assert!(jobs.settle("cancel", &root["id"]).await);
    jobs.pass(0).await;
    assert_eq!(jobs.status().await["cancelled_count"], 3);

    assert!(jobs.settle("resume", &root["id"]).await);
    for id in [&child, &leaf] {
        assert_eq!(jobs.await_call(&jobs.next_job().await, children(1)).await, *id);
    }
    for id in [&leaf, &child, &root["id"]] {
        assert_eq!(jobs.finish_next("complete", 1).await["id"], *id);
    }
}

#[tokio::test]
async fn a_redriven_parent_finds_its_outcomes_and_its_redriven_child_after_both_were_cleaned_up() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("dead", json!({})).await;
    jobs.send(json!({ "dead_letter": "dead" })).await;
    let call = json!({ "jobs": [{ "queue": "q" }, { "queue": "q", "dead_letter": "dead" }] });
    jobs.await_call(&jobs.next_job().await, call.clone()).await;
    for verb in ["complete", "fail", "fail"] {
        jobs.finish_next(verb, verb).await;
    }
    jobs.call("purge", json!({ "states": ["completed", "failed"] })).await.ok();
    let jobs = jobs.restart(1).await;
    assert_eq!(jobs.call_on("dead", "redrive", json!({})).await.ok()["redriven_count"], 2);

    let (child, parent) = (jobs.next_job().await, jobs.next_job().await);
    jobs.await_call(&parent, call).await;
    jobs.end_run("complete", &child, json!({ "output": "redriven" })).await;
    assert_eq!(field(&jobs.outcomes(&parent).await, "output"), json!(["complete", "redriven"]));
    assert_eq!(field(&jobs.all("q").await, "state"), json!(["completed", "created"]));
}

#[tokio::test]
async fn a_call_finds_its_redriven_child_after_another_job_with_that_id_was_redriven() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    jobs.create("dead", json!({})).await;
    let id = json!("00000000-0000-7000-8000-000000000001");
    jobs.create("others", json!({})).await;
    // These fill more than one page of the lookup.
    let redrive_others = async || {
        for _ in 0..40 {
            jobs.send(json!({ "id": id, "data": "earlier", "dead_letter": "others" })).await;
            assert!(jobs.settle("fail", &id).await && jobs.settle("delete", &id).await);
            jobs.call_on("others", "redrive", json!({})).await.ok();
            jobs.finish_next("complete", 0).await;
        }
    };
    redrive_others().await;
    let call = json!({ "jobs": [{ "queue": "q", "id": id, "data": "child", "dead_letter": "dead" }] });
    let parent = jobs.started_job().await;
    jobs.await_call(&parent, call.clone()).await;
    assert!(jobs.settle("fail", &id).await && jobs.settle("fail", &parent["id"]).await);
    assert!(jobs.settle("delete", &id).await);
    redrive_others().await;
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    let heir = jobs.next_job().await;

    jobs.send(json!({ "id": id, "data": "other", "dead_letter": "dead" })).await;
    assert!(jobs.settle("fail", &id).await && jobs.settle("delete", &id).await);
    jobs.call_on("dead", "redrive", json!({})).await.ok();
    assert_eq!(jobs.next_job().await["data"], "other");

    assert!(jobs.settle("retry", &parent["id"]).await);
    assert_eq!(jobs.await_call(&jobs.next_job().await, call).await, heir["id"]);
}

#[tokio::test]
async fn a_call_is_not_reopened_for_a_child_that_now_awaits_its_parent() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let parent = jobs.started_job().await;
    let call = json!({ "jobs": [{ "queue": "q" }] });
    let id = jobs.await_call(&parent, call.clone()).await;
    assert!(jobs.settle("fail", &id).await && jobs.settle("fail", &parent["id"]).await);
    assert!(jobs.settle("retry", &id).await);
    let child = jobs.next_job().await;
    assert!(jobs.settle("retry", &parent["id"]).await);
    jobs.await_call(&child, json!({ "jobs": [{ "queue": "q", "id": parent["id"] }] })).await;
    assert_eq!(jobs.start_call(&jobs.next_job().await, call).await.ok()["outcome"], "refused");
}

#[tokio::test]
async fn a_call_keeps_the_replay_data_with_which_it_was_last_opened() {
    let long = "a".repeat(500);
    for [first, second] in [["a", &long], [&long, "a"]] {
        let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
        let parent = jobs.started_job().await;
        jobs.await_call(&parent, with(children(1), "replay", first)).await;
        jobs.finish_next("fail", "bug").await;
        jobs.finish_next("fail", "uncaught").await;
        assert_eq!(jobs.first_step(&parent).await["replay"], first);
        assert!(jobs.settle("retry", &parent["id"]).await);
        jobs.await_call(&jobs.next_job().await, with(children(1), "replay", second)).await;
        jobs.finish_next("complete", "fixed").await;
        assert_eq!(jobs.first_step(&parent).await["replay"], second);
    }
}
