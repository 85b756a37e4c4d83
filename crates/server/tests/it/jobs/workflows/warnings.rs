//! The warnings that workers store on a task's job.

use serde_json::json;

use crate::harness::HOME;
use crate::jobs::Jobs;
use crate::jobs::steps::fenced;

#[tokio::test]
async fn a_job_keeps_its_first_five_distinct_warnings_and_each_counts_once() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    assert_eq!(jobs.get(&job["id"]).await.get("warnings"), None);
    jobs.call("report", fenced(&job, json!({ "warnings": ["a", "b", "a"] }))).await.ok();
    jobs.end_run("fail", &job, json!({ "report": { "warnings": ["b", "c"] } })).await;
    jobs.call("report", fenced(&job, json!({ "warnings": ["stale"] }))).await.ok();
    let report = json!({ "number": 1, "warnings": ["d", "e", "f"], "chunks": [{ "data": 1, "after": 0 }] });
    jobs.end_run("complete", &jobs.next_job().await, json!({ "report": report })).await;
    let metrics = String::from_utf8(jobs.server.get("/metrics").await.body).expect("text");
    let line = format!(r#"millpond_job_warnings_total{{environment="{HOME}",queue="q"}} 5"#);
    assert!(metrics.lines().any(|own| own == line), "{line}");
    assert_eq!(jobs.restart(0).await.get(&job["id"]).await["warnings"], json!(["a", "b", "c", "d", "e"]));
}
