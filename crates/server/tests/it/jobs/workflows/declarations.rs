//! Changing a task into a workflow.

use serde_json::{Value, json};

use super::success;
use crate::jobs::Jobs;
use crate::jobs::steps::{approval, pick};

fn shared(workflows: &[&str]) -> Value {
    json!({ "tasks": { "a": {}, "b": {} }, "workflows": workflows })
}

/// Suspends a job with this payload in a task's step, and returns it.
async fn waiting_task(jobs: &Jobs, data: Value) -> Value {
    jobs.send(json!({ "data": data, "priority": 1 })).await;
    let job = jobs.next_job().await;
    jobs.suspend(&job, approval()).await;
    job
}

#[tokio::test]
async fn a_task_becomes_a_workflow_only_once_its_jobs_with_steps_have_finished() {
    let jobs = Jobs::with(json!({})).await;
    let job = waiting_task(&jobs, json!({ "task": "a" })).await;
    let before = jobs.described().await["spec"].take();
    let refusal = jobs.declare(None, "apply", shared(&["a"])).await.json();
    assert_eq!(
        pick(&refusal, "status code reason field value"),
        json!([409, "invalid_state", "task_has_steps", "workflows", "a"])
    );
    assert!(refusal["detail"].to_string().contains("under a new name"), "{refusal}");
    assert_eq!(pick(&jobs.described().await, "spec declaration"), json!([before, null]));
    for mode in ["ensure", "renew"] {
        jobs.declare(None, mode, shared(&["a"])).await.ok();
    }
    assert_eq!(jobs.declare(None, "apply", shared(&["a"])).await.status, 409);
    jobs.apply(shared(&["b", "the rest"])).await;
    assert!(jobs.settle("cancel", &job["id"]).await);
    jobs.apply(shared(&["a"])).await;
}

#[tokio::test]
async fn a_name_that_is_no_task_has_the_remaining_jobs_and_those_of_a_workflow_do_not_count() {
    let jobs = Jobs::with(json!({})).await;
    jobs.write(&jobs.started_job().await, success("pay", 1)).await;
    let job = waiting_task(&jobs, json!({ "task": "other" })).await;
    assert_eq!(jobs.declare(None, "apply", shared(&["q"])).await.json()["value"], "q");
    jobs.apply(shared(&["a"])).await;
    assert!(jobs.settle("delete", &job["id"]).await);
    jobs.apply(shared(&["q"])).await;
}

#[tokio::test]
async fn only_the_change_is_checked_and_a_rollback_makes_it_one_again() {
    for (task, workflow) in [(shared(&[]), shared(&["a"])), (json!({}), json!({ "workflows": ["q"] }))] {
        let jobs = Jobs::with(json!({})).await;
        jobs.apply(workflow.clone()).await;
        // A worker of the old release is still running.
        waiting_task(&jobs, json!({ "task": "a" })).await;
        jobs.declare(None, "renew", task.clone()).await.ok();
        let jobs = jobs.restart(1).await;
        jobs.apply(workflow.clone()).await;
        jobs.apply(task).await;
        assert_eq!(jobs.declare(None, "apply", workflow).await.status, 409);
    }
}

#[tokio::test]
async fn a_job_with_steps_is_found_behind_a_page_of_others() {
    let jobs = Jobs::with(json!({})).await;
    jobs.call("send", json!({ "jobs": vec![json!({}); 1_000] })).await.ok();
    let job = waiting_task(&jobs, Value::Null).await;
    let jobs = jobs.restart(1).await;
    let workflow = json!({ "workflows": ["q"] });
    assert_eq!(jobs.declare(None, "apply", workflow.clone()).await.status, 409);
    assert!(jobs.settle("cancel", &job["id"]).await);
    jobs.send(json!({})).await;
    jobs.apply(workflow).await;
}
