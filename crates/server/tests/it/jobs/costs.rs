//! The cost of a job: its defaults, its copies, and costs that cannot fit.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};

async fn contents(jobs: &Jobs) -> Vec<Value> {
    let mut contents = vec![jobs.all("q").await, jobs.all("r").await, jobs.described().await["spec"].take()];
    for path in ["/v1/jobSchedules", "/v1/jobBatches"] {
        contents.push(jobs.server.get(path).await.ok());
    }
    contents
}

#[tokio::test]
async fn a_cost_comes_from_the_sender_or_else_the_task_or_queue() {
    let jobs = Jobs::sharing(json!({}), false).await;
    jobs.put_model(json!({ "max": 1_000_000_000_000_u64, "per": "100s" })).await.ok();
    jobs.apply(json!({ "options": { "cost": 2 }, "tasks": { "t": { "cost": 3 } } })).await;
    let sent = json!([{}, { "data": { "task": "t" } }, { "cost": null }, { "cost": 999_999_999_994_u64 }]);
    jobs.call("send", json!({ "jobs": sent })).await.ok();
    jobs.fetch().await;
    let jobs = jobs.restart(0).await;
    assert_eq!(field(&jobs.all("q").await, "cost"), json!([2, 3, null, 999_999_999_994_u64]));
    assert_eq!(jobs.model().await["used"], 1_000_000_000_000_u64);
}

#[tokio::test]
async fn a_cost_above_the_maximum_is_refused_on_every_path_and_stores_nothing() {
    let jobs = Jobs::sharing(json!({}), false).await;
    jobs.call("subscribe", json!({ "event": "e" })).await.ok();
    let queued = jobs.send(json!({})).await;
    jobs.start_in_r(&[json!({})]).await;
    let caller = jobs.all("r").await[0].take();
    let call = format!("jobQueues/r/jobs/{}:call", caller["id"].as_str().expect("an ID"));
    let lease = &caller["lease_generation"];
    let dear = json!({ "cost": 11 });
    let members = json!([{ "queue": "r" }, { "queue": "q", "cost": 11 }]);
    let flow = json!([{ "ref": "a", "queue": "r" }, { "ref": "b", "queue": "q", "cost": 11 }]);
    let before = contents(&jobs).await;
    for (path, body) in [
        ("jobQueues/q:send", json!({ "jobs": [{}, dear] })),
        ("jobQueues/q:update", json!({ "id": queued, "job": dear })),
        ("jobQueues/q:update", json!({ "singleton_key": "k", "upsert": true, "job": dear })),
        ("jobQueues/q:schedule", json!({ "expression": "0 0 1 1 *", "job": dear })),
        ("jobs:publish", json!({ "event": "e", "job": dear })),
        ("jobs:commit", json!({ "steps": [{ "queue": "r", "send": {} }, { "queue": "q", "send": dear }] })),
        ("jobs:flow", json!({ "jobs": flow })),
        ("jobBatches", json!({ "final_job": members[0], "jobs": members })),
        ("jobBatches", json!({ "final_job": members[1] })),
        ("jobQueues?queue_id=new", json!({ "limit": "model", "cost": 11 })),
        ("jobs:declare", json!({ "mode": "apply", "queues": [{ "queue": "q", "options": dear }] })),
        ("jobs:declare", json!({ "mode": "apply", "queues": [{ "queue": "q", "tasks": { "t": dear } }] })),
        (&call, json!({ "lease_generation": lease, "name": "c", "total": 2, "jobs": members })),
    ] {
        let reply = jobs.server.post(&format!("/v1/{path}"), body).await;
        let detail = reply.json()["detail"].to_string();
        assert!(["11", "10", "model"].iter().all(|part| detail.contains(part)), "{path}: {}", reply.json());
        assert_refused(&reply, "cost");
    }
    assert_refused(&jobs.server.patch("/v1/jobQueues/q", dear).await, "cost");
    assert_eq!(contents(&jobs).await, before);
}

#[tokio::test]
async fn dead_letters_keep_the_senders_cost_and_notifications_have_their_own() {
    let jobs = Jobs::sharing(json!({ "cost": 2 }), false).await;
    let links = [("dead_letter", 7), ("on_complete", 1), ("on_failure", 1)];
    let mut job = json!({ "data": 0, "cost": 7, "retry_limit": 0 });
    for (link, _) in links {
        jobs.create(link, json!({ "cost": 1 })).await;
        job[link] = json!(link);
    }
    let id = jobs.send(job).await;
    jobs.fetch().await;
    assert!(jobs.settle("fail", &id).await);
    let jobs = jobs.restart(101).await;
    for (link, cost) in links {
        assert_eq!(field(&jobs.all(link).await, "cost"), json!([cost]), "{link}");
    }
    jobs.call_on("dead_letter", "redrive", json!({})).await.ok();
    jobs.apply(json!({ "options": { "cost": 3 } })).await;
    assert_eq!(jobs.fetch().await, json!([0]));
    assert_eq!(jobs.model().await["used"], 7);
}

#[tokio::test]
async fn a_job_above_a_lowered_maximum_waits_aside_until_it_fits() {
    for fair in [false, true] {
        let jobs = Jobs::sharing(json!({ "fair": fair }), false).await;
        let first = jobs.send(json!({ "data": 0, "cost": 9 })).await;
        let second = jobs.send(json!({ "data": 1, "cost": 9 })).await;
        jobs.send(json!({ "data": 2 })).await;
        jobs.put_model(json!({ "max": 5, "per": "100s" })).await.ok();
        assert_eq!(jobs.fetch().await, json!([2]));
        let jobs = jobs.restart(0).await;
        jobs.call("update", json!({ "id": second, "job": { "cost": 4 } })).await.ok();
        assert_eq!(jobs.fetch().await, json!([1]));
        jobs.assert_held_back(&first, "cost_too_high", first.as_str().expect("an ID")).await;
        jobs.put_model(json!({ "max": 14, "per": "100s" })).await.ok();
        jobs.pass(0).await;
        assert_eq!(jobs.fetch().await, json!([0]));
    }
}
