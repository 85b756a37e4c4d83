//! Samples of job queues, plain queues and groups.

use millpond_test_wait::eventually_async;
use serde_json::{Value, json};

use super::{DAY, Jobs, field};
use crate::harness::{event, leases};

/// Waits until a queue or group has this many samples, and returns them.
async fn samples(jobs: &Jobs, path: &str, count: usize) -> Value {
    let read = async || {
        let samples = jobs.server.get(&format!("/v1/{path}")).await.ok()["samples"].clone();
        (samples.as_array()?.len() == count).then_some(samples)
    };
    eventually_async("the samples are written", read).await
}

fn bin(histogram: &Value) -> Option<usize> {
    histogram.as_array()?.iter().position(|count| *count == 1)
}

#[tokio::test]
async fn samples_hold_counts_deltas_and_latencies() {
    let jobs = Jobs::with(json!({ "warning_size": 1 })).await;
    let id = jobs.send(json!({ "delay": "5s" })).await;
    jobs.pass(15).await;
    jobs.fetch().await;
    jobs.pass(2).await;
    assert!(jobs.settle("complete", &id).await && jobs.settle("delete", &id).await);
    jobs.call("send", json!({ "jobs": [{}, { "delay": "9999s" }] })).await.ok();
    jobs.pass(43).await;
    let sample = samples(&jobs, "queues/q/statistics?percentiles=100", 1).await[0].clone();
    let counts =
        ["queued_count", "deferred_count", "created_delta", "completed_delta"].map(|name| &sample[name]);
    assert_eq!(json!(counts), json!([2, 1, 3, 1]));
    assert_eq!((bin(&sample["wait_bins"]), bin(&sample["run_bins"])), (Some(20), Some(16)), "10 s and 2 s");
    assert_eq!((&sample["ready_oldest_seconds"], &sample["backlog_warning"]), (&json!(43.0), &json!(true)));
    assert!(
        sample["percentiles"][0]["run_seconds"].as_f64().is_some_and(|p| (p - 2.56).abs() < 1e-9),
        "{sample}"
    );

    jobs.send(json!({})).await;
    let jobs = jobs.restart(30).await;
    jobs.server.post("/v1/jobs:supervise", json!({ "sample": true })).await.ok();
    let both = samples(&jobs, "queues/q/statistics", 2).await;
    assert_eq!(
        (field(&both, "created_delta"), field(&both, "delta_seconds")),
        (json!([1, 3]), json!([30.0, null]))
    );
    let merged = samples(&jobs, "queues/q/statistics?bucket=86400s&aggregate=min", 1).await;
    assert_eq!((&merged[0]["created_delta"], &merged[0]["queued_count"]), (&json!(4), &json!(2)));
}

#[tokio::test]
async fn old_samples_are_dropped_and_a_long_gap_has_no_interval() {
    let jobs = Jobs::with(json!({})).await;
    let sample = json!({ "sample": true, "statistics_retention": "86400s" });
    jobs.server.post("/v1/jobs:supervise", sample).await.ok();
    let jobs = jobs.restart(DAY + 1).await;
    jobs.server.post("/v1/jobs:supervise", json!({ "sample": true })).await.ok();
    assert_eq!(field(&samples(&jobs, "queues/q/statistics", 1).await, "delta_seconds"), json!([null]));
}

#[tokio::test]
async fn plain_queues_and_groups_are_sampled_too() {
    let jobs = Jobs::with(json!({})).await;
    let server = &jobs.server;
    for path in ["queues?queue_id=p", "topics?topic_id=t", "topics/t/groups?group_id=g"] {
        server.post(&format!("/v1/{path}"), json!({})).await.ok();
    }
    for (path, group) in [("queues/p", json!({})), ("topics/t", json!({ "group": "g" }))] {
        server.post(&format!("/v1/{path}:send"), json!({ "events": [event("a"), event("b")] })).await.ok();
        let mut lease = group.clone();
        lease["max_messages"] = json!(1);
        let leased = server.post(&format!("/v1/{path}:lease"), lease).await.ok();
        let mut ack = leases(leased["messages"].as_array().expect("a list"));
        ack.as_object_mut().expect("an object").extend(group.as_object().cloned().unwrap_or_default());
        server.post(&format!("/v1/{path}:ack"), ack).await.ok();
    }
    jobs.pass(60).await;
    for path in ["queues/p/statistics", "topics/t/groups/g/statistics"] {
        let sample = samples(&jobs, path, 1).await[0].clone();
        assert_eq!(
            json!(["ready_count", "created_delta", "completed_delta"].map(|name| &sample[name])),
            json!([1, 2, 1])
        );
        assert_eq!(bin(&sample["run_bins"]), Some(0), "{path}");
    }
}
