//! Demand, compared with what a large fetch then leases.

use serde_json::{Value, json};

use super::Jobs;
use crate::harness::{HOME, event};

/// Returns the demand of `q`, which the metrics must report too.
async fn demand(jobs: &Jobs) -> u64 {
    let metrics = String::from_utf8(jobs.server.get("/metrics").await.body).expect("text");
    let count = jobs.server.get("/v1/demand?queues=q").await.ok()["demand"].as_u64().expect("a number");
    let line = format!(r#"millpond_queue_demand{{environment="{HOME}",queue="q"}} {count}"#);
    assert!(metrics.lines().any(|own| own == line), "{line}");
    count
}

#[tokio::test]
async fn demand_is_what_would_run_under_each_limit() {
    let rate = |max| json!({ "max": max, "per": "100s" });
    let by_tier = json!({ "default": 2, "tiers": { "t1": 5 } });
    for (spec, group_limit, expected) in [
        (json!({}), Value::Null, 30),
        (json!({ "concurrency_max": 1 }), Value::Null, 1),
        (json!({ "rate_limit": rate(7) }), Value::Null, 7),
        (json!({ "group_rate_limit": rate(3) }), Value::Null, 16),
        (json!({ "fair": true }), by_tier.clone(), 17),
        (json!({ "group_rate_limit": rate(3) }), by_tier, 15),
        (json!({ "policy": "singleton" }), Value::Null, 6),
        (json!({ "policy": "key_strict_fifo" }), Value::Null, 6),
        (json!({ "policy": "key_strict_fifo" }), json!({ "default": 1 }), 4),
    ] {
        let jobs = Jobs::with(spec.clone()).await;
        // Ten jobs without a group and ten in each of two, with two keys for each ten.
        let job = |n: u32| {
            let group = (!n.is_multiple_of(3))
                .then(|| json!({ "id": format!("g{}", n % 3), "tier": format!("t{}", n % 3) }));
            json!({ "singleton_key": format!("k{}", n % 6), "group": group })
        };
        jobs.call("send", json!({ "jobs": (0..30).map(job).collect::<Value>() })).await.ok();
        let jobs = jobs.restart(1).await;
        for max_jobs in [2, 100] {
            jobs.call("fetch", json!({ "max_jobs": max_jobs, "group_limit": group_limit })).await.ok();
            assert_eq!(demand(&jobs).await, expected, "{spec} {group_limit}");
        }
        assert_eq!(jobs.status().await["active_count"], expected, "{spec} {group_limit}");
    }
}

#[tokio::test]
async fn a_pause_a_hold_and_a_delay_leave_only_the_active_jobs() {
    let jobs = Jobs::with(json!({})).await;
    jobs.call("send", json!({ "jobs": [{}, {}, { "delay": "500s" }] })).await.ok();
    jobs.call("fetch", json!({ "max_jobs": 1 })).await.ok();
    jobs.server.post_nothing("/v1/queues/q:pause").await.ok();
    assert_eq!(demand(&jobs).await, 1);
    jobs.server.post_nothing("/v1/queues/q:resume").await.ok();
    assert_eq!(demand(&jobs).await, 2);
    jobs.call("hold", json!({ "delay": "100s" })).await.ok();
    assert_eq!(demand(&jobs).await, 1);
    jobs.pass(500).await;
    assert_eq!(demand(&jobs).await, 3);
}

#[tokio::test]
async fn one_request_sums_job_queues_plain_queues_and_groups() {
    let jobs = Jobs::with(json!({})).await;
    let (server, events) = (&jobs.server, json!({ "events": [event("1"), event("2"), event("3")] }));
    jobs.send(json!({})).await;
    server.post("/v1/queues?queue_id=plain", json!({ "spec": { "concurrency_max": 2 } })).await.ok();
    server.post_nothing("/v1/topics?topic_id=t").await.ok();
    server.post_nothing("/v1/topics/t/groups?group_id=g").await.ok();
    for path in ["/v1/queues/plain:send", "/v1/topics/t:send"] {
        server.post(path, events.clone()).await.ok();
    }
    let expected =
        json!({ "demand": 6, "queues": { "q": 1, "plain": 2, "topics/t/groups/g": 3 }, "missing": ["new"] });
    assert_eq!(server.get("/v1/demand?queues=q,plain,q,topics/t/groups/g,new").await.ok(), expected);
    let metrics = String::from_utf8(server.get("/metrics").await.body).expect("text");
    assert!(
        metrics.contains(&format!(r#"millpond_group_demand{{environment="{HOME}",topic="t",group="g"}} 3"#))
    );
    for query in ["", "queues=q,,plain", "queues=topics/t", &format!("queues={}q", "q,".repeat(100))] {
        assert_eq!(server.get(&format!("/v1/demand?{query}")).await.json()["field"], "queues", "{query}");
    }
}
