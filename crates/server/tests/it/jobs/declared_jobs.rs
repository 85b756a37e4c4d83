//! The effect of a declaration on jobs, whether they were sent before or after it.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};

/// Sends the task `a` to `q` in each of nine ways.
async fn send_in_every_way(jobs: &Jobs) {
    let data = json!({ "args": [], "task": "a" });
    let (job, member) = (json!({ "data": data }), json!({ "queue": "q", "data": data }));
    let post = async |path: &str, body: Value| jobs.server.post(&format!("/v1/{path}"), body).await.ok();
    jobs.send(job.clone()).await;
    let other = jobs.send(json!({ "data": { "task": "other" } })).await;
    post("jobQueues/q:update", json!({ "id": other, "job": job })).await;
    post("jobs:flow", json!({ "jobs": [{ "ref": "a", "queue": "q", "data": data }] })).await;
    jobs.create("side", json!({})).await;
    jobs.batch(json!({ "final_job": { "queue": "side" }, "jobs": [member] })).await;
    let sent = post("jobQueues/side:send", json!({ "jobs": [job] })).await;
    post("jobQueues/side:redrive", json!({ "destination": "q", "ids": field(&sent["results"], "id") })).await;
    post("jobQueues/q:subscribe", json!({ "event": "e" })).await;
    post("jobs:publish", json!({ "event": "e", "job": job })).await;
    let events = json!({ "events": [{ "id": "1", "source": "/tests", "type": "t", "data": data }] });
    post("subscriptions?subscription_id=s", json!({ "spec": { "queue": "q" } })).await;
    post("topics/default:publish", events.clone()).await;
    post("queues/q:send", events).await;
    post("jobQueues/q:schedule", json!({ "expression": "* * * * *", "job": job })).await;
    jobs.pass(60).await;
}

#[tokio::test]
async fn a_job_gets_the_options_of_its_task_however_and_whenever_it_was_sent() {
    let declaration =
        json!({ "options": { "retry_limit": 8, "priority": 4 }, "tasks": { "a": { "retry_limit": 0 } } });
    for is_declared_first in [true, false] {
        let jobs = Jobs::with(json!({})).await;
        if is_declared_first {
            jobs.apply(declaration.clone()).await;
        }
        send_in_every_way(&jobs).await;
        let jobs = jobs.restart(0).await;
        jobs.apply(declaration.clone()).await;
        let all = jobs.all("q").await;
        for (name, value) in [("retry_limit", json!(0)), ("priority", json!(4)), ("heartbeat", json!("30s"))]
        {
            assert_eq!(field(&all, name), json!(vec![value; 9]), "{name}, {is_declared_first}");
        }
    }
}

#[tokio::test]
async fn a_job_keeps_its_own_options_and_those_with_which_it_started() {
    let jobs = Jobs::with(json!({})).await;
    let (failed, released) = (jobs.send(json!({})).await, jobs.send(json!({})).await);
    jobs.fetch().await;
    jobs.settle("fail", &failed).await;
    jobs.send(json!({ "retry_limit": 2, "priority": 0 })).await;
    let resumed = jobs.send(json!({})).await;
    jobs.settle("cancel", &resumed).await;
    jobs.apply(json!({ "options": { "retry_limit": 5, "priority": 1 } })).await;
    jobs.operate(json!({ "retry_limit": 9 })).await;
    jobs.settle("release", &released).await;
    jobs.settle("resume", &resumed).await;
    jobs.fetch().await;
    let all = jobs.all("q").await;
    assert_eq!(
        (field(&all, "retry_limit"), field(&all, "priority")),
        (json!([2, 5, 2, 5]), json!([0, 1, 0, 1]))
    );
}

#[tokio::test]
async fn fairness_changes_even_while_jobs_are_active() {
    let jobs = Jobs::with(json!({})).await;
    for group in ["a", "b"] {
        jobs.call("send", json!({ "jobs": vec![json!({ "data": group, "group": { "id": group } }); 300] }))
            .await
            .ok();
    }
    assert_eq!(jobs.apply(json!({ "options": { "fair": true } })).await, json!([]));
    assert_eq!(jobs.fetch().await, json!(["a", "b"].repeat(50)));
    assert_eq!(jobs.apply(json!({ "options": { "fair": false } })).await, json!([]));
    assert_eq!(jobs.fetch().await, json!(["a"].repeat(100)));
    let singleton = json!({ "options": { "policy": "singleton" } });
    assert_refused(&jobs.declare(None, "apply", singleton).await, "policy");
}

#[tokio::test]
async fn a_new_policy_applies_to_queued_jobs() {
    for (policy, state) in
        [("singleton", "created"), ("key_strict_fifo", "created"), ("exclusive", "cancelled")]
    {
        let jobs = Jobs::with(json!({})).await;
        for (data, key) in ["a", "a", "b"].into_iter().enumerate() {
            jobs.send(json!({ "data": data, "singleton_key": key })).await;
        }
        let warnings = jobs.apply(json!({ "options": { "policy": policy } })).await;
        assert_eq!(jobs.fetch().await, json!([0, 2]), "{policy}");
        let all = jobs.all("q").await;
        assert_eq!(all[1]["state"], state);
        assert_eq!(all[1]["output"]["existing_id"] == all[0]["id"], state == "cancelled");
        assert_eq!(warnings != json!([]), state == "cancelled");
    }
}

#[tokio::test]
async fn a_new_policy_cancels_no_job_of_a_queue_that_has_had_a_worker() {
    for is_declared in [true, false] {
        let jobs = Jobs::with(json!({})).await;
        let ids = [jobs.send(json!({})).await, jobs.send(json!({})).await];
        if is_declared {
            jobs.apply(json!({})).await;
        } else {
            jobs.call("fetch", json!({ "max_jobs": 1 })).await.ok();
            assert!(jobs.settle("release", &ids[0]).await);
        }
        let jobs = jobs.restart(0).await;
        let exclusive = json!({ "options": { "policy": "exclusive" } });
        assert_refused(&jobs.declare(None, "apply", exclusive.clone()).await, "policy");
        jobs.declare(None, "renew", exclusive.clone()).await.ok();
        for id in &ids {
            assert!(jobs.settle("cancel", id).await);
        }
        assert_eq!(jobs.apply(exclusive).await, json!([]));
        assert_eq!(jobs.described().await["spec"]["policy"], "exclusive");
    }
}

#[tokio::test]
async fn a_deploy_changes_only_the_redeclared_options_of_stored_jobs() {
    let mut jobs = Jobs::with(json!({})).await;
    for task in ["a", "b"] {
        jobs.send(json!({ "data": { "task": task } })).await;
    }
    jobs.apply(json!({ "options": { "retry_limit": 5 } })).await;
    jobs.operate(json!({ "retry_limit": 9 })).await;
    jobs.send(json!({ "data": { "task": "b" } })).await;
    for (declaration, limits, cap) in [
        (json!({ "tasks": { "a": { "retry_delay": "2h" }, "b": {} } }), [5, 5, 9], "7200s"),
        (json!({ "tasks": { "a": { "retry_limit": 0 } } }), [0, 5, 9], "3600s"),
        (json!({ "options": { "retry_limit": 5, "retry_delay": "3h" } }), [0, 5, 9], "10800s"),
        (json!({ "tasks": { "a": {} } }), [9, 5, 9], "10800s"),
        (json!({ "options": { "retry_limit": 6 } }), [6, 6, 6], "3600s"),
    ] {
        jobs = jobs.restart(0).await;
        jobs.apply(declaration.clone()).await;
        let all = jobs.all("q").await;
        assert_eq!(field(&all, "retry_limit"), json!(limits), "{declaration}");
        assert_eq!(all[0]["retry_delay_max"], cap, "{declaration}");
    }
}
