//! Failures grouped by error.

use serde_json::json;

use super::{G, Q, Scene, each};

const ERRORS: [&str; 4] = ["order 17 not found\n at a", "HTTP 503", "order 18 not found\n at b", "HTTP 429"];

#[tokio::test]
async fn one_error_is_retried_and_the_rest_deleted_in_a_queue_and_a_group() {
    let scene = Scene::new().await;
    scene.queue("q", json!({ "max_deliveries": 1 })).await;
    scene.topic(&[("g", json!({ "max_deliveries": 1 }))]).await;
    scene.send(&["1", "2", "3", "4"]).await;
    scene.publish("", &["1", "2"]).await;
    scene.publish("?partition=p", &["3", "4"]).await;
    for reader in [Q, G] {
        for error in ERRORS {
            scene.fail(reader, error).await;
            scene.pass(1);
        }
        let listed = scene.read(&format!("{reader}/failures")).await;
        assert_eq!(each(&listed["groups"], "error"), json!(["order # not found", "HTTP 429", "HTTP 503"]));
        let largest = &listed["groups"][0];
        assert_eq!((&largest["count"], &largest["last_error"]), (&json!(2), &json!(ERRORS[2])));
        let part = scene.read(&format!("{reader}/failures?limit=3")).await;
        assert_eq!(
            ["examined_count", "complete", "dead_letter_count"].map(|name| &part[name]),
            [&json!(3), &json!(false), &json!(4)]
        );

        let retried =
            scene.post(&format!("{reader}/failures:retry"), json!({ "error_id": largest["error_id"] })).await;
        assert_eq!(retried.ok(), json!({ "affected_count": 2, "skipped_count": 0 }));
        scene.pass(1);
        scene.fail(reader, "a later failure").await;
        let deleted =
            scene.post(&format!("{reader}/failures:delete"), json!({ "end_time": listed["time"] })).await;
        assert_eq!(deleted.ok()["affected_count"], 2);
        let status = &scene.read(reader).await["status"];
        assert_eq!((&status["ready_count"], &status["dead_letter_count"]), (&json!("1"), &json!("1")));
    }
}

#[tokio::test]
async fn python_tracebacks_are_grouped_by_their_exceptions() {
    let scene = Scene::new().await;
    scene.queue("q", json!({ "max_deliveries": 1 })).await;
    scene.send(&["1", "2", "3"]).await;
    let traceback = |exception| format!("Traceback (most recent call last):\n  File \"a.py\"\n{exception}");
    for exception in ["KeyError: 'to'", "OSError: no route", "KeyError: 'to'"] {
        scene.fail(Q, &traceback(exception)).await;
    }
    let groups = &scene.read(&format!("{Q}/failures")).await["groups"];
    assert_eq!(each(groups, "error"), json!(["KeyError: 'to'", "OSError: no route"]));
    assert_eq!(groups[1]["last_error"], format!("OSError: no route\n{}", traceback("OSError: no route")));
}

#[tokio::test]
async fn jobs_and_messages_are_grouped_alike_by_code_and_innermost_cause() {
    let scene = Scene::new().await;
    scene.queue("q", json!({ "max_deliveries": 1 })).await;
    scene.post("/v1/jobQueues?queue_id=j", json!({ "retry_limit": 0 })).await.ok();
    scene.send(&["1", "2", "3", "4"]).await;
    for (message, code) in [
        ("connect ECONNREFUSED 10.0.0.7:80", "ECONNREFUSED"),
        ("connect ECONNREFUSED 10.0.0.12:8080", "ECONNREFUSED"),
        ("stream 1 closed", "ERR_HTTP2_STREAM_ERROR"),
        ("stream 2 closed", "ERR_HTTP2_SESSION_ERROR"),
    ] {
        let text = format!("TypeError: fetch failed\n    at f\nCaused by: Error: {message}\nCode: {code}");
        scene.fail(Q, &text).await;
        scene.post("/v1/jobQueues/j:send", json!({ "jobs": [{}] })).await.ok();
        let cause = json!({ "name": "Error", "message": message, "code": code });
        scene.fail_job(json!({ "name": "TypeError", "message": "fetch failed", "cause": cause })).await;
        scene.pass(1);
    }
    let expected = [
        "connect ECONNREFUSED #:#",
        "stream # closed [code ERR_HTTP2_SESSION_ERROR]",
        "stream # closed [code ERR_HTTP2_STREAM_ERROR]",
    ]
    .map(|cause| format!("TypeError: fetch failed (caused by Error: {cause})"));
    for queue in [Q, "/v1/queues/j"] {
        let groups = &scene.read(&format!("{queue}/failures")).await["groups"];
        assert_eq!((each(groups, "error"), each(groups, "count")), (json!(expected), json!([2, 1, 1])));
    }
}

#[tokio::test]
async fn a_dead_letter_queue_returns_failures_to_their_sources_and_spares_other_messages() {
    let scene = Scene::new().await;
    let spec = json!({ "max_deliveries": 1, "dead_letter_queue": "q" });
    scene.queue("q", json!({})).await;
    scene.topic(&[("g", spec)]).await;
    scene.send(&["an ordinary message"]).await;
    scene.publish("", &["1"]).await;
    scene.fail(G, "no").await;
    assert_eq!(each(&scene.read(&format!("{Q}/failures")).await["groups"], "error"), json!(["no"]));
    assert_eq!(scene.delete(Q).await.code(), "invalid_state");

    assert_eq!(scene.post(&format!("{Q}/failures:retry"), json!({})).await.ok()["affected_count"], 1);
    let back = scene.post(&format!("{G}:peek"), json!({})).await.ok();
    assert_eq!(each(&back["messages"][0]["attempts"], "error"), json!(["no"]));
    assert_eq!(scene.post(&format!("{Q}/failures:delete"), json!({})).await.ok()["affected_count"], 0);
    assert_eq!(scene.view().await.counters.ready, 1);
}

#[tokio::test]
async fn failed_jobs_are_retried_unless_their_policy_forbids_it() {
    let scene = Scene::new().await;
    scene.post("/v1/jobQueues?queue_id=j", json!({ "retry_limit": 0, "policy": "exclusive" })).await.ok();
    let mut ids = Vec::new();
    for _ in 0..2 {
        scene.post("/v1/jobQueues/j:send", json!({ "jobs": [{ "singleton_key": "k" }] })).await.ok();
        ids.push(scene.fail_job(json!({ "message": "no" })).await);
    }
    let listed = scene.read("/v1/queues/j/failures").await;
    assert_eq!(each(&listed["groups"][0]["messages"], "job_id"), json!(ids));
    let retried = scene.post("/v1/queues/j/failures:retry", json!({})).await.ok();
    assert_eq!(retried, json!({ "affected_count": 1, "skipped_count": 1 }));
    assert_eq!(scene.post("/v1/queues/j/failures:delete", json!({})).await.ok()["affected_count"], 1);
    assert_eq!(scene.read("/v1/jobQueues/j").await["status"]["total_count"], 1);
}

#[tokio::test]
async fn a_dead_letter_queue_lists_its_failures_after_its_source_is_deleted() {
    let scene = Scene::new().await;
    scene.queue("dead", json!({})).await;
    scene.queue("q", json!({ "max_deliveries": 1, "dead_letter_queue": "dead" })).await;
    scene.send(&["1"]).await;
    scene.fail(Q, "no").await;
    scene.delete(Q).await.ok();
    assert_eq!(each(&scene.read("/v1/queues/dead/failures").await["groups"], "error"), json!(["no"]));
    let retried = scene.post("/v1/queues/dead/failures:retry", json!({})).await.ok();
    assert_eq!(retried, json!({ "affected_count": 0, "skipped_count": 1 }));
}

#[tokio::test]
async fn the_copies_in_a_dead_letter_queue_of_jobs_are_failures() {
    let scene = Scene::new().await;
    scene.post("/v1/jobQueues?queue_id=dead", json!({})).await.ok();
    scene.post("/v1/jobQueues?queue_id=j", json!({ "retry_limit": 0, "dead_letter": "dead" })).await.ok();
    for queue in ["j", "dead"] {
        scene.post(&format!("/v1/jobQueues/{queue}:send"), json!({ "jobs": [{}] })).await.ok();
    }
    scene.fail_job(json!("no")).await;
    assert_eq!(
        each(&scene.read("/v1/overview").await["items"], "attention"),
        json!([["dead_letters"], ["dead_letters"]])
    );
    assert!(
        scene.read("/v1/queues/j:why").await["sentence"].to_string().contains("also copied to queue dead")
    );
    assert_eq!(each(&scene.read("/v1/queues/dead/failures").await["groups"], "error"), json!(["no"]));
    assert_eq!(scene.post("/v1/queues/dead/failures:retry", json!({})).await.ok()["affected_count"], 1);
    for queue in ["j", "dead"] {
        assert_eq!(scene.read(&format!("/v1/jobQueues/{queue}")).await["status"]["queued_count"], 1);
    }
}

#[tokio::test]
async fn a_malformed_selection_is_refused_by_name() {
    let scene = Scene::new().await;
    scene.queue("q", json!({})).await;
    assert_eq!(scene.get(&format!("{Q}/failures?limit=10001")).await.json()["field"], "limit");
    for id in ["", "not hexadecimal!"] {
        let reply = scene.post(&format!("{Q}/failures:delete"), json!({ "error_id": id })).await;
        assert_eq!(reply.json()["field"], "error_id");
    }
}
