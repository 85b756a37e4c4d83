//! Flows and pub/sub.

use serde_json::json;

use super::{Jobs, field};
use crate::harness::refused;

#[tokio::test]
async fn a_child_runs_once_all_its_parents_have_completed() {
    let jobs = Jobs::with(json!({ "retry_limit": 0 })).await;
    let job =
        |name, parents: &[&str]| json!({ "ref": name, "queue": "q", "data": name, "depends_on": parents });
    let flow = json!({ "jobs": [job("c", &["a", "b", "a"]), job("a", &[]), job("b", &[])] });
    let ids = jobs.server.post("/v1/jobs:flow", flow).await.ok()["ids"].clone();
    assert_eq!(jobs.fetch_with(json!({ "ignore_start_at": true })).await, json!(["a", "b"]));
    assert!(jobs.settle("complete", &ids["a"]).await && jobs.settle("delete", &ids["a"]).await);
    assert!(jobs.settle("fail", &ids["b"]).await);
    let jobs = jobs.restart(0).await;
    assert_eq!(
        (jobs.why().await, &jobs.status().await["blocked_count"]),
        (json!("waiting_for_parents"), &json!(1))
    );
    let parents = format!("/v1/jobQueues/q/jobs/{}/parents", ids["c"].as_str().expect("an ID"));
    assert_eq!(field(&jobs.server.get(&parents).await.ok()["jobs"], "id"), json!([ids["b"]]));
    assert!(jobs.settle("retry", &ids["b"]).await);
    assert_eq!(jobs.fetch().await, json!(["b"]));
    assert!(jobs.settle("complete", &ids["b"]).await);
    assert_eq!(jobs.fetch().await, json!(["c"]));
}

#[tokio::test]
async fn a_flow_with_a_conflict_or_a_cycle_stores_nothing() {
    let jobs = Jobs::with(json!({ "policy": "short" })).await;
    let job = |name, parents: &[&str]| json!({ "ref": name, "queue": "q", "depends_on": parents });
    let flow = async |all| jobs.server.post("/v1/jobs:flow", json!({ "jobs": all })).await.refusal();
    assert_eq!(flow([job("a", &[]), job("b", &["a"])]).await, refused(409, "job_conflict"));
    assert_eq!(flow([job("a", &["b"]), job("b", &["a"])]).await, refused(400, "invalid_field"));
    assert_eq!(flow([job("a", &[]), job("b", &["c"])]).await, refused(400, "invalid_field"));
    assert_eq!(jobs.status().await["total_count"], 0);
}

#[tokio::test]
async fn an_event_reaches_the_queues_that_subscribe_to_it() {
    let jobs = Jobs::with(json!({})).await;
    for queue in ["left", "deleted"] {
        jobs.create(queue, json!({})).await;
    }
    for queue in ["q", "left", "deleted"] {
        jobs.call_on(queue, "subscribe", json!({ "event": "paid" })).await.ok();
    }
    jobs.call_on("left", "unsubscribe", json!({ "event": "paid" })).await.ok();
    jobs.server.delete("/v1/jobQueues/deleted").await.ok();
    let jobs = jobs.restart(0).await;
    let published =
        jobs.server.post("/v1/jobs:publish", json!({ "event": "paid", "job": { "data": 7 } })).await.ok();
    assert_eq!((field(&published["results"], "queue"), jobs.fetch().await), (json!(["q"]), json!([7])));
}

#[tokio::test]
async fn a_publish_with_a_seed_gives_each_queue_its_own_id_and_can_be_repeated() {
    let jobs = Jobs::with(json!({})).await;
    jobs.create("other", json!({})).await;
    for queue in ["q", "other"] {
        jobs.call_on(queue, "subscribe", json!({ "event": "paid" })).await.ok();
    }
    let seed = "01990000-0000-7000-8000-000000000000";
    let body = |job| json!({ "event": "paid", "job": job, "id_seed": seed });
    let first = jobs.server.post("/v1/jobs:publish", body(json!({ "data": 7 }))).await.ok();
    let ids = field(&first["results"], "id");
    assert_ne!(ids[0], ids[1]);
    let jobs = jobs.restart(0).await;
    let repeat = jobs.server.post("/v1/jobs:publish", body(json!({ "data": 7 }))).await.ok();
    assert_eq!(field(&repeat["results"], "id"), ids);
    assert_eq!(field(&repeat["results"], "reason"), json!(["duplicate_id", "duplicate_id"]));
    assert_eq!(jobs.fetch().await, json!([7]));
    let both = jobs.server.post("/v1/jobs:publish", body(json!({ "id": seed }))).await;
    assert_eq!(both.json()["field"], "id_seed");
}
