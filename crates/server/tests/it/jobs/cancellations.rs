//! Cancellations in the responses to a watch.

use serde_json::{Value, json};

use super::{Jobs, field};

fn worker(number: u32) -> Value {
    json!({ "id": format!("00000000-0000-4000-8000-{number:012}"), "host": "h", "process_id": number })
}

async fn watch(jobs: &Jobs, number: u32, after: &Value, wait: &str) -> Value {
    let queues = json!([{ "queue": "q", "max_jobs": 0 }]);
    let body = json!({ "worker": worker(number), "number": 1, "wait": wait, "queues": queues, "cancellations_after": after });
    jobs.server.post("/v1/workers:watch", body).await.ok()["cancelled"].take()
}

#[tokio::test]
async fn a_watch_reports_a_cancellation_to_its_holder_until_that_has_seen_it() {
    let (jobs, start) = (Jobs::with(json!({})).await, json!(0));
    let (id, finishing) = (jobs.send(json!({})).await, jobs.send(json!({})).await);
    let fetched =
        jobs.call("fetch", json!({ "max_jobs": 2, "worker": worker(1), "fetch_number": 1 })).await.ok();
    let cancel = async {
        jobs.call("cancel", json!({ "jobs": [{ "id": finishing }], "finish_active": true })).await.ok();
        assert!(jobs.settle("cancel", &id).await);
    };
    let (cancelled, ()) = tokio::join!(watch(&jobs, 1, &start, "20s"), cancel);
    assert_eq!(field(&cancelled, "id"), json!([id]));
    assert_eq!(cancelled[0]["lease_generation"], fetched["jobs"][0]["lease_generation"]);
    assert_eq!(watch(&jobs, 1, &start, "20s").await, cancelled);
    for (worker, after) in [(1, &cancelled[0]["number"]), (1, &Value::Null), (2, &start)] {
        assert_eq!(watch(&jobs, worker, after, "0s").await, Value::Null);
    }
}
