//! The memory budget of the payloads and outputs in responses.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::harness::{Server, event, refused};

const OTHER: &str = "orgs/acme/projects/shop/envs/live";
const LARGE_BYTES: usize = 1_000_000;
/// The number of large responses that leave less than 400 KB of an environment's budget.
const FITTING: usize = 50;

fn large() -> String {
    "x".repeat(LARGE_BYTES)
}

/// Creates a job queue with one job, and returns the job's path.
async fn queue_with(server: &Server, prefix: &str, queue: &str, data: Value) -> String {
    server.post(&format!("{prefix}/jobQueues?queue_id={queue}"), json!({})).await.ok();
    let path = format!("{prefix}/jobQueues/{queue}");
    let sent = server.post(&format!("{path}:send"), json!({ "jobs": [{ "data": data }] })).await.ok();
    format!("{path}/jobs/{}", sent["results"][0]["id"].as_str().expect("an ID"))
}

/// Creates a flow whose parent has completed with a large output. Returns the paths of the parent and the child.
async fn flow_with_output(server: &Server) -> [String; 2] {
    server.post("/v1/jobQueues?queue_id=flow", json!({})).await.ok();
    let jobs = json!([{ "ref": "a", "queue": "flow" }, { "ref": "b", "queue": "flow", "depends_on": ["a"] }]);
    let flow = server.post("/v1/jobs:flow", json!({ "jobs": jobs })).await.ok();
    server.post("/v1/jobQueues/flow:fetch", json!({})).await.ok();
    let complete = json!({ "jobs": [{ "id": flow["ids"]["a"] }], "output": large() });
    server.post("/v1/jobQueues/flow:complete", complete).await.ok();
    ["a", "b"].map(|name| format!("/v1/jobQueues/flow/jobs/{}", flow["ids"][name].as_str().expect("an ID")))
}

/// Uses up the default environment's budget with responses that are not read.
async fn fill_budget(server: &Server, job: &str) -> Vec<Response> {
    let mut unread = Vec::new();
    for _ in 0..FITTING {
        let request = Request::get(job).header("host", "localhost").body(Body::empty());
        let Ok(response) = server.router.clone().oneshot(request.expect("a valid request")).await;
        assert_eq!(response.status(), StatusCode::OK);
        unread.push(response);
    }
    unread
}

#[tokio::test]
async fn large_responses_wait_for_memory_and_hold_up_neither_small_ones_nor_another_environment() {
    let server = Server::with_queue(json!({})).await;
    server.engine.create_environment(OTHER).await.expect("it is created");
    let job = queue_with(&server, "/v1", "large", json!(large())).await;
    let elsewhere = queue_with(&server, &format!("/v1/{OTHER}"), "large", json!(large())).await;
    queue_with(&server, "/v1", "small", json!(1)).await;
    server.post("/v1/jobQueues?queue_id=brief", json!({ "heartbeat": "20s" })).await.ok();
    server.post("/v1/jobQueues/brief:send", json!({ "jobs": [{ "data": large() }] })).await.ok();
    let [parent, child] = flow_with_output(&server).await;
    let mut message = event("1");
    message["data"] = json!("x".repeat(200_000));
    for _ in 0..2 {
        server.post("/v1/queues/q:send", json!({ "events": [message] })).await.ok();
    }

    let unread = fill_budget(&server, &job).await;
    assert_eq!(server.post("/v1/jobQueues/small:fetch", json!({})).await.ok()["jobs"][0]["data"], 1);
    server.get(&elsewhere).await.ok();

    // The clock now jumps to the end of each wait.
    tokio::time::pause();
    let timed_out = refused(429, "server_overloaded");
    for path in [job, parent.clone(), format!("{child}/parents?include_outputs=true")] {
        assert_eq!(server.get(&path).await.refusal(), timed_out, "{path}");
    }
    for (path, body) in [
        ("jobQueues/large:find", json!({})),
        ("jobQueues/large:redrive", json!({})),
        ("jobQueues/flow:find", json!({})),
        ("jobs:find", json!({})),
        ("jobQueues/large:fetch", json!({})),
        ("queues/q:lease", json!({ "max_messages": 2 })),
    ] {
        assert_eq!(server.post(&format!("/v1/{path}"), body).await.refusal(), timed_out, "{path}");
    }
    let began = tokio::time::Instant::now();
    assert_eq!(server.post("/v1/jobQueues/brief:fetch", json!({})).await.refusal(), timed_out);
    assert!(began.elapsed().as_secs() < 20, "the wait ends before the lease does");
    tokio::time::resume();

    let fetch = server.post("/v1/jobQueues/large:fetch", json!({ "wait": "20s" }));
    let (fetched, ()) = tokio::join!(fetch, async { drop(unread) });
    let fetched = fetched.ok()["jobs"][0].take();
    assert!(fetched["data"] == large());
    assert_eq!(fetched["retry_count"], 0, "the fetch that timed out used no attempt");
    assert!(server.get(&parent).await.ok()["output"] == large());
}

#[tokio::test]
async fn a_fetch_loads_few_large_outputs_at_once() {
    let server = Server::start().await;
    server.post("/v1/jobQueues?queue_id=q", json!({})).await.ok();
    let sent = server.post("/v1/jobQueues/q:send", json!({ "jobs": vec![json!({}); 5] })).await.ok();
    let jobs: Vec<_> = (0..5).map(|n| json!({ "id": sent["results"][n]["id"] })).collect();
    server.post("/v1/jobQueues/q:fail", json!({ "jobs": jobs, "output": large() })).await.ok();
    for (metadata, count) in [(true, 2), (false, 3)] {
        let fetch = json!({ "max_jobs": 5, "include_metadata": metadata });
        let fetched = server.post("/v1/jobQueues/q:fetch", fetch).await.ok();
        assert_eq!(fetched["jobs"].as_array().map(Vec::len), Some(count));
    }
}
