//! The metrics of groups, job queues and schedules.

use std::time::Duration;

use millpond_runtime::EngineSettings;
use millpond_server::CONNECTIONS;
use millpond_test_wait::eventually_async;
use serde_json::json;

use super::{Page, close, engine, server_on_a_clock};
use crate::harness::{HOME, Server, event};

#[tokio::test]
async fn a_groups_lag_covers_its_partitions_and_outlasts_an_idle_environment() {
    let (server, clock) = server_on_a_clock().await;
    server.post("/v1/topics?topic_id=t", json!({})).await.ok();
    let spec = json!({ "spec": { "max_deliveries": 1, "visibility_timeout": "1h" } });
    server.post("/v1/topics/t/groups?group_id=g", spec).await.ok();
    for (query, count) in [("", 3), ("?partition=p", 4), ("?delay=1h", 1)] {
        server
            .post(&format!("/v1/topics/t:send{query}"), json!({ "events": vec![event("1"); count] }))
            .await
            .ok();
    }
    let leased = server.post("/v1/topics/t:lease", json!({ "group": "g", "max_messages": 3 })).await.ok();
    for (verb, index) in [("ack", 0), ("nack", 1)] {
        let body = json!({ "group": "g", "leases": [leased["messages"][index]["lease"]] });
        server.post(&format!("/v1/topics/t:{verb}"), body).await.ok();
    }
    let check = async || {
        let page = Page::of(&server).await;
        let messages = |state| {
            page.value(&format!("millpond_group_messages environment={HOME} group=g state={state} topic=t"))
        };
        assert_eq!(["ready", "delayed", "leased", "dead"].map(messages), [4.0, 1.0, 1.0, 1.0]);
        let total = |name| {
            page.value(&format!("millpond_group_messages_{name}_total environment={HOME} group=g topic=t"))
        };
        assert_eq!(["delivered", "acked", "dead"].map(total), [3.0, 1.0, 1.0]);
    };
    check().await;
    close(&server, &clock).await;
    check().await;
    assert_eq!(server.engine.stats().environments_open, 0);
}

#[tokio::test]
async fn jobs_are_counted_in_their_own_states() {
    let (server, _) = server_on_a_clock().await;
    server.post("/v1/jobQueues?queue_id=j", json!({ "warning_size": 7 })).await.ok();
    let jobs = json!({ "jobs": [{}, { "delay": "1h" }, { "delay": "1h" }] });
    let sent = server.post("/v1/jobQueues/j:send", jobs).await.ok();
    server.post("/v1/jobQueues/j:cancel", json!({ "jobs": [{ "id": sent["results"][0]["id"] }] })).await.ok();
    let flow = json!([{ "ref": "a", "queue": "j" }, { "ref": "b", "queue": "j", "depends_on": ["a"] }]);
    server.post("/v1/jobs:flow", json!({ "jobs": flow })).await.ok();
    server.post("/v1/jobQueues/j:fetch", json!({})).await.ok();
    let page = Page::of(&server).await;
    let jobs = |state| page.value(&format!("millpond_jobs environment={HOME} queue=j state={state}"));
    assert_eq!(["ready", "active", "deferred", "blocked", "cancelled"].map(jobs), [0.0, 1.0, 2.0, 1.0, 1.0]);
    assert_eq!(page.value(&format!("millpond_job_queue_warning_size environment={HOME} queue=j")), 7.0);
}

#[tokio::test]
async fn a_schedule_shows_its_next_and_last_occurrence() {
    let (server, clock) = server_on_a_clock().await;
    server.post("/v1/jobQueues?queue_id=j", json!({})).await.ok();
    server.post("/v1/jobQueues/j:schedule", json!({ "key": "k", "expression": "* * * * *" })).await.ok();
    let key = |which| format!("millpond_schedule_{which}_time_seconds environment={HOME} key=k queue=j");
    let page = Page::of(&server).await;
    let first = page.value(&key("next"));
    assert!((0.0..=60.0).contains(&(first - server.engine.now().as_millis() as f64 / 1_000.0)), "{first}");
    assert_eq!(page.values.get(&key("last")), None);
    clock.advance(Duration::from_secs(60));
    server.post("/v1/jobs:supervise", json!({})).await.ok();
    let page = Page::of(&server).await;
    assert_eq!([page.value(&key("last")), page.value(&key("next"))], [first, first + 60.0]);

    let skipped = format!("millpond_schedule_skipped_total environment={HOME} key=k queue=j");
    assert_eq!(page.value(&skipped), 0.0);
    clock.advance(Duration::from_secs(180));
    server.post("/v1/jobs:supervise", json!({})).await.ok();
    assert_eq!(Page::of(&server).await.value(&skipped), 2.0);
}

#[tokio::test]
async fn limits_holds_and_breakers_have_gauges() {
    let (server, clock) = server_on_a_clock().await;
    server.put("/v1/limits/m", json!({ "max": 90, "per": "10s" })).await.ok();
    server.post("/v1/jobQueues?queue_id=j", json!({ "limit": "m", "circuit_breaker": true })).await.ok();
    server.post("/v1/jobQueues/j:send", json!({ "jobs": vec![json!({ "cost": 3 }); 5] })).await.ok();
    let fetched = server.post("/v1/jobQueues/j:fetch", json!({ "max_jobs": 5 })).await.ok();
    for job in fetched["jobs"].as_array().expect("a list") {
        let target = json!({ "id": job["id"], "lease_generation": job["lease_generation"] });
        server.post("/v1/jobQueues/j:fail", json!({ "jobs": [target], "output": "down" })).await.ok();
    }
    for (path, group) in [("limits/m", None), ("limits/m", Some("a")), ("jobQueues/j", Some("b"))] {
        server.post(&format!("/v1/{path}:hold"), json!({ "delay": "10s", "group_id": group })).await.ok();
    }
    let gauges = async || {
        let page = Page::of(&server).await;
        let limit = |name| page.value(&format!("millpond_limit_{name} environment={HOME} limit=m"));
        let queue = |name| page.value(&format!("millpond_job_queue_{name} environment={HOME} queue=j"));
        let open = page.value(&format!("millpond_job_queue_breakers environment={HOME} queue=j state=open"));
        (["max", "used", "held", "held_groups"].map(limit), ["held", "held_groups"].map(queue), open)
    };
    assert_eq!(gauges().await, ([90.0, 15.0, 1.0, 1.0], [1.0, 2.0], 1.0));
    clock.advance(Duration::from_secs(11));
    server.post("/v1/jobQueues/j:closeBreaker", json!({})).await.ok();
    server.post("/v1/jobs:supervise", json!({})).await.ok();
    let idle = ([90.0, 0.0, 0.0, 0.0], [0.0, 0.0], 0.0);
    eventually_async("the window and the holds have ended", async || gauges().await == idle).await;
}

/// More groups than one step reads, so that the survey has to resume within a topic.
#[tokio::test]
async fn groups_beyond_the_limit_are_counted_as_left_out() {
    let server = Server::bounded(engine(EngineSettings::default()).0, 270, CONNECTIONS).await;
    for topic in ["a", "b"] {
        server.post(&format!("/v1/topics?topic_id={topic}"), json!({})).await.ok();
        for number in 0..140 {
            server.post(&format!("/v1/topics/{topic}/groups?group_id=g{number:03}"), json!({})).await.ok();
        }
    }
    let page = Page::of(&server).await;
    assert_eq!(page.values.keys().filter(|key| key.starts_with("millpond_group_paused")).count(), 270);
    assert_eq!(page.value(&format!("millpond_group_paused environment={HOME} group=g129 topic=b")), 0.0);
    assert_eq!(page.value("millpond_metrics_details_left_out"), 10.0);
}
