//! Waiting for a job to finish. The clock stands still, so only the job's end can end a wait.

use serde_json::{Value, json};

use super::{Jobs, assert_refused};
use crate::harness::Reply;

async fn wait(jobs: &Jobs, id: &Value, wait: &str) -> Reply {
    jobs.server.get(&format!("/v1/jobQueues/q/jobs/{}?wait={wait}", id.as_str().expect("an ID"))).await
}

#[tokio::test]
async fn a_wait_outlasts_a_retry_and_ends_with_the_job() {
    let jobs = Jobs::with(json!({ "retry_limit": 1 })).await;
    for (verb, field, value) in [
        ("complete", "state", "completed"),
        ("fail", "state", "failed"),
        ("cancel", "state", "cancelled"),
        ("delete", "code", "job_not_found"),
    ] {
        let id = jobs.send(json!({})).await;
        let work = async {
            for verb in ["fail", verb] {
                jobs.fetch().await;
                assert!(jobs.settle(verb, &id).await);
            }
        };
        let (one, other, ()) = tokio::join!(wait(&jobs, &id, "20s"), wait(&jobs, &id, "20s"), work);
        for reply in [one, other, wait(&jobs, &id, "20s").await] {
            assert_eq!(reply.json()[field], value);
        }
    }
}

#[tokio::test]
async fn a_wait_returns_the_unfinished_job_at_its_deadline() {
    let jobs = Jobs::with(json!({})).await;
    let id = jobs.send(json!({})).await;
    tokio::select! {
        reply = wait(&jobs, &id, "5s") => assert_eq!(reply.ok()["state"], "created"),
        () = async { loop { jobs.pass(1).await } } => {}
    }
    assert_refused(&wait(&jobs, &id, "21s").await, "wait");
}
