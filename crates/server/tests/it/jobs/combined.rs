//! Several calls in one request.

use axum::body::Body;
use axum::http::Request;
use futures_util::FutureExt as _;
use millpond_test_wait::eventually_async;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use super::calls::{children, with};
use super::{Jobs, assert_refused, field};
use crate::access::{ADMIN, Locked};
use crate::harness::{HOME, Reply};

const PATH: &str = "/v1/jobs:combine";

fn call(queue: &str, verb: &str, body: Value) -> Value {
    json!({ "queue": queue, "verb": verb, "body": body })
}

fn send(queue: &str, data: impl Into<Value>) -> Value {
    call(queue, "send", json!({ "jobs": [{ "data": data.into() }] }))
}

impl Jobs {
    async fn combine(&self, calls: impl IntoIterator<Item = Value>) -> Reply {
        self.server.post(PATH, json!({ "calls": Value::from_iter(calls) })).await
    }
}

#[tokio::test]
async fn each_call_has_its_own_result() {
    let jobs = Jobs::with(json!({})).await;
    let too_deep = (0..61).fold(json!(0), |inner, _| json!([inner]));
    let waiting = call("q", "fetch", json!({ "wait": "1s" }));
    let calls = [send("q", 1), send("missing", 2), send("q", too_deep), waiting, send("q", 3)];
    let results = jobs.combine(calls).await.ok()["results"].take();
    assert_eq!(field(&results, "status"), json!([200, 404, 400, 400, 200]));
    assert_eq!(results[1]["body"]["code"], "queue_not_found");
    assert_eq!(json!([2, 3].map(|at| &results[at]["body"]["field"])), json!(["jobs[0].data", "wait"]));
    assert_eq!(jobs.fetch().await, json!([1, 3]));
}

#[tokio::test]
async fn a_call_can_start_the_children_of_a_job_or_list_its_steps() {
    let jobs = Jobs::with(json!({})).await;
    let job = jobs.started_job().await;
    let on_job = |verb, body| with(call("q", verb, body), "job", job["id"].clone());
    jobs.store_step(&job, json!({ "name": "first", "order": 1 })).await;
    let listed = jobs.journal(&job["id"]).await;
    let start = json!({ "name": "parts", "total": 2, "jobs": children(2)["jobs"] });
    let calls = [
        on_job("steps", json!({})),
        on_job("call", with(start, "lease_generation", job["lease_generation"].clone())),
        on_job("steps", json!({ "known": "1.0&page_token=1" })),
    ];
    let results = jobs.combine(calls).await.ok()["results"].take();
    assert_eq!(field(&results, "status"), json!([200, 200, 400]), "{results}");
    assert_eq!(results[0]["body"], listed);
    assert_eq!(results[2]["body"]["field"], "known");
    assert_eq!(jobs.status().await["ready_count"], 2);

    let newer = jobs.combine([on_job("steps", json!({ "known": listed["known"] }))]).await.ok();
    assert_eq!(field(&newer["results"][0]["body"]["steps"], "name"), json!(["parts"]));

    assert_refused(&jobs.combine([send("q", 1), on_job("fetch", json!({}))]).await, "calls[1].job");
    assert_refused(&jobs.combine([send("q", 1), call("q", "steps", json!({}))]).await, "calls[1].job");
    assert_refused(&jobs.combine([on_job("steps", json!({ "page_token": "1" }))]).await, "page_token");
    assert_eq!(jobs.status().await["ready_count"], 2);
}

#[tokio::test]
async fn calls_run_in_the_environment_of_the_request() {
    const OTHER: &str = "orgs/o/projects/p/envs/other";
    let jobs = Jobs::with(json!({})).await;
    jobs.server.engine.create_environment(OTHER).await.expect("it is created");
    jobs.server.post(&format!("/v1/{OTHER}/jobQueues?queue_id=q"), json!({})).await.ok();
    jobs.server.post(&format!("/v1/{OTHER}/jobs:combine"), json!({ "calls": [send("q", 1)] })).await.ok();
    assert_eq!(jobs.fetch().await, json!([]));
    let fetched = jobs.server.post(&format!("/v1/{OTHER}/jobQueues/q:fetch"), json!({})).await.ok();
    assert_eq!(field(&fetched["jobs"], "data"), json!([1]));
}

#[tokio::test]
async fn calls_run_under_the_sylphx_prefix() {
    let jobs = Jobs::with(json!({})).await;
    let calls = json!({ "calls": [send("q", 1), send("missing", 2), call("q", "fetch", json!({}))] });
    let results = jobs.server.post(&format!("/sylphx{PATH}"), calls).await.ok()["results"].take();
    assert_eq!(field(&results, "status"), json!([200, 404, 200]));
    assert_eq!(field(&results[2]["body"]["jobs"], "data"), json!([1]));
    assert_eq!(jobs.status().await["active_count"], 1);
}

#[tokio::test]
async fn an_invalid_list_of_calls_stores_nothing() {
    let jobs = Jobs::with(json!({})).await;
    assert_refused(&jobs.combine([send("q", 1), call("q", "purge", json!({}))]).await, "calls[1].verb");
    assert_refused(&jobs.combine([send("q", 1), send("q/jobs", 1)]).await, "calls[1].queue");
    assert_refused(&jobs.combine(vec![send("q", 1); 101]).await, "calls");
    assert_eq!(jobs.fetch().await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_applied_in_order_and_share_a_commit() {
    let jobs = Jobs::with(json!({})).await;
    // A turn that another thread happens to be taking can split them.
    eventually_async("the calls share one commit", async || {
        let before = jobs.server.engine.stats().commits;
        jobs.combine((0..100).map(|number| send("q", number))).await.ok();
        let commits = jobs.server.engine.stats().commits - before;
        assert_eq!(jobs.fetch().await, Value::from_iter(0..100));
        commits == 1
    })
    .await;
}

#[tokio::test]
async fn jobs_stay_leased_only_if_the_response_is_delivered() {
    let jobs = Jobs::with(json!({})).await;
    let large = "x".repeat(200_000);
    jobs.combine([send("q", "small"), send("q", &*large)]).await.ok();
    let fetches = vec![call("q", "fetch", json!({})); 2];
    let request = Request::post(PATH).header("host", "localhost").header("content-type", "application/json");
    let request = request.body(Body::from(json!({ "calls": fetches }).to_string())).expect("a request");
    let Ok(unread) = jobs.server.router.clone().oneshot(request).await;
    assert_eq!(jobs.status().await["active_count"], 2);
    drop(unread);
    eventually_async("the leases are revoked", async || jobs.status().await["ready_count"] == 2).await;

    let results = jobs.combine(fetches).await.ok()["results"].take();
    assert_eq!(json!([0, 1].map(|at| &results[at]["body"]["jobs"][0]["data"])), json!(["small", large]));
    assert_eq!(jobs.status().await["active_count"], 2);
}

#[tokio::test]
async fn each_call_needs_its_own_scope_and_counts_towards_the_rate_limit() {
    let locked = Locked::start().await;
    locked.bare(ADMIN, "POST /v1/jobQueues?queue_id=q").await.ok();
    let calls = json!({ "calls": [send("q", 1), call("q", "fetch", json!({})), send("q", 2)] });
    let combine = async |key, path: &str| {
        locked.call(&locked.key(key).await, &format!("POST {path}"), calls.clone()).await
    };
    for (key, statuses) in [
        (json!({ "scopes": ["events:publish"] }), [200, 403, 200]),
        (json!({ "scopes": ["events:write"] }), [403, 200, 403]),
        (json!({ "scopes": ["admin"], "rate_limit": 2 }), [200, 200, 429]),
    ] {
        assert_eq!(field(&combine(key, PATH).await.ok()["results"], "status"), json!(statuses));
    }
    assert_eq!(combine(json!({ "scopes": ["events:read"] }), PATH).await.status, 403);

    locked.bare(ADMIN, "POST /v1/orgs/o/projects/p/envs?env_id=e").await.ok();
    let other = "/v1/orgs/o/projects/p/envs/e/jobs:combine";
    assert_eq!(combine(json!({ "scopes": ["events:publish"] }), other).await.code(), "environment_not_found");
    let there = combine(json!({ "scopes": ["admin"], "parent": "*" }), other).await.ok();
    assert_eq!(field(&there["results"], "status"), json!([404, 404, 404]));
}

#[tokio::test]
async fn a_request_waits_for_memory_before_any_of_its_calls_runs() {
    let (jobs, disk, _) = super::stalled_disk::start().await;
    let held = disk.hold(HOME);
    let fetches = || vec![call("q", "fetch", json!({ "max_jobs": 0 })); 99];
    let mut requests =
        [1, 2, 3].map(|number| Box::pin(jobs.combine([fetches(), vec![send("q", number)]].concat())));
    // The first two hold most of the environment's budget.
    requests.iter_mut().for_each(|request| assert!(request.now_or_never().is_none()));
    assert!(jobs.server.engine.metrics().commands_waiting <= 200);
    drop(held);
    for request in requests {
        assert_eq!(request.await.ok()["results"][99]["status"], 200);
    }
    assert_eq!(jobs.fetch().await, json!([1, 2, 3]));
}
