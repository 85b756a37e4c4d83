//! Retries that name steps.

use serde_json::{Value, json};

use super::{final_failure, receipt, success};
use crate::harness::Reply;
use crate::jobs::calls::{children, with};
use crate::jobs::steps::pick;
use crate::jobs::{Jobs, assert_refused};

async fn retry(jobs: &Jobs, job: &Value, steps: &[&str]) -> Reply {
    jobs.call("retry", json!({ "jobs": [{ "id": job["id"], "steps": steps }] })).await
}

#[tokio::test]
async fn a_named_failure_runs_again_and_what_followed_it_becomes_optional() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.signal(&job["id"], "unused").await.ok();
    jobs.write(&job, success("charge", 1)).await;
    jobs.write(&job, with(final_failure("ship"), "order", 2)).await;
    jobs.write(&job, success("refund", 3)).await;
    jobs.write(&job, with(final_failure("mail"), "order", 4)).await;
    jobs.write(&job, json!({ "kind": "sleep", "name": "nap", "duration": "0s", "order": 0 })).await;
    jobs.fail_for_good(&job).await;
    retry(&jobs, &job, &["ship", "mail"]).await.ok();
    let jobs = jobs.restart(1).await;
    assert_eq!(jobs.of_steps(&job, "superseded").await, json!([null, null, true, null, true, null]));
    assert_eq!(jobs.of_steps(&job, "optional").await, json!([null, null, null, true, true, true]));

    let job = jobs.fetch_version(1).await;
    assert_eq!(
        pick(&jobs.write(&job, success("ship", 5)).await["step"], "state tries"),
        json!(["completed", 2])
    );
    jobs.write(&job, success("mail", 6)).await;
    jobs.write(&job, receipt("nap", 5, 7)).await;
    assert_eq!(jobs.of_steps(&job, "optional").await, json!([null, null, null, true, null, null]));
}

#[tokio::test]
async fn naming_a_failure_that_was_not_received_makes_nothing_optional() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    jobs.write(&job, final_failure("ship")).await;
    jobs.write(&job, success("charge", 1)).await;
    jobs.fail_for_good(&job).await;
    retry(&jobs, &job, &["ship"]).await.ok();
    assert_eq!(jobs.of_steps(&job, "superseded").await, json!([true, null]));
    assert_eq!(jobs.of_steps(&job, "optional").await, json!([null, null]));
}

#[tokio::test]
async fn a_task_repeats_the_named_runs_waits_and_calls_that_its_handler_has_received() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let job = jobs.started_job().await;
    jobs.start_call(&job, children(1)).await.ok();
    let child = jobs.finish_next("fail", "bug").await;
    jobs.store_step(&job, receipt("parts", 0, 1)).await;
    let wait = json!({ "kind": "wait", "name": "approval", "duration": "0s", "order": 2 });
    jobs.store_step(&job, wait.clone()).await;
    jobs.store_step(&job, with(final_failure("pay"), "order", 3)).await;
    jobs.store_step(&job, json!({ "name": "pay", "occurrence": 2, "error": "caught", "order": 4 })).await;
    jobs.store_step(&job, with(success("pay", 5), "occurrence", 3)).await;
    jobs.store_step(&job, with(final_failure("other"), "order", 6)).await;
    jobs.fail_for_good(&job).await;
    retry(&jobs, &job, &["parts", "approval", "pay"]).await.ok();
    assert_eq!(jobs.of_steps(&job, "superseded").await, json!([true, true, true, true, null, null]));
    assert_eq!(jobs.of_steps(&job, "optional").await, json!([null, null, null, null, null, null]));

    let job = jobs.next_job().await;
    jobs.start_call(&job, children(1)).await.ok();
    assert_eq!(jobs.next_job().await["id"], child["id"]);
    jobs.signal(&job["id"], "yes").await.ok();
    assert_eq!(jobs.store_step(&job, wait).await["step"]["result"], "yes");
    jobs.fail_for_good(&job).await;
    assert_refused(&retry(&jobs, &job, &["approval"]).await, "steps");
}

#[tokio::test]
async fn a_name_without_a_failed_step_changes_no_job() {
    let jobs = Jobs::with(json!({})).await;
    let first = jobs.started_job().await;
    let second = jobs.started_job().await;
    for job in [&first, &second] {
        jobs.write(job, success("charge", 1)).await;
        jobs.write(job, final_failure("ship")).await;
        jobs.fail_for_good(job).await;
    }
    let before = jobs.all("q").await;
    for name in ["charge", "missing"] {
        let targets = json!([{ "id": first["id"], "steps": ["ship"] }, { "id": second["id"], "steps": ["ship", name] }]);
        let refusal = jobs.call("retry", json!({ "jobs": targets })).await.json();
        assert_eq!(pick(&refusal, "code field value"), json!(["invalid_field", "steps", name]));
    }
    assert_eq!(jobs.all("q").await, before);
    assert_eq!(jobs.of_steps(&first, "final").await, json!([null, true]));
}
