//! Each retry of a workflow's step counts as a start.

use serde_json::{Value, json};

use super::success;
use crate::jobs::Jobs;
use crate::jobs::steps::{approval, pick};

fn retried(tries: u32) -> Value {
    json!({ "name": "pay", "error": "busy", "retry": true, "retry_delay": "0s", "tries": tries })
}

#[tokio::test]
async fn a_retry_waits_for_a_limit_that_lets_other_runs_resume() {
    let limit = json!({ "max": 2, "per": "100s", "count_resumes": false });
    for spec in
        [json!({ "rate_limit": limit }), json!({ "group_rate_limit": limit }), json!({ "limit": "model" })]
    {
        let jobs = Jobs::with(json!({})).await;
        jobs.put_model(limit.clone()).await.ok();
        jobs.operate(spec.clone()).await;
        jobs.send(json!({ "group": { "id": "g" } })).await;
        for tries in [1, 2] {
            let job = jobs.fetch_version(1).await;
            assert_eq!(jobs.write(&job, retried(tries)).await["step"]["state"], "pending", "{spec}");
            jobs.pass(1).await;
            assert_eq!(pick(&jobs.first_step(&job).await, "state superseded"), json!(["pending", null]));
            jobs.end_run("release", &job, json!({ "wait_for": [0] })).await;
        }
        assert_eq!(jobs.fetch_version(1).await, Value::Null, "{spec}");
        jobs.pass(101).await;
        let job = jobs.fetch_version(1).await;
        assert_eq!(pick(&job, "resumed retry_count"), json!([true, 0]));
        assert_eq!(jobs.write(&job, success("pay", 1)).await["outcome"], "stored");

        jobs.send(json!({ "group": { "id": "g" } })).await;
        assert_eq!(jobs.next_job().await["state"], "active", "another job fills the window");
        jobs.suspend(&job, approval()).await;
        jobs.signal(&job["id"], "yes").await.ok();
        assert_eq!(jobs.fetch_version(1).await["id"], job["id"], "{spec}");
    }
}

#[tokio::test]
async fn a_retry_without_a_delay_runs_at_once_in_a_task_and_without_a_limit() {
    let unlimited = Jobs::with(json!({})).await;
    let limited = Jobs::with(json!({ "rate_limit": { "max": 1, "per": "100s" } })).await;
    let of_workflow = unlimited.write(&unlimited.started_job().await, retried(1)).await;
    let of_task = limited.store_step(&limited.started_job().await, retried(1)).await;
    for result in [of_workflow, of_task] {
        assert_eq!(pick(&result["step"], "state superseded"), json!(["failed", true]));
    }
}
