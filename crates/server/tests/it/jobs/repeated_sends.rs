//! Sends that a client repeats with `send_id` after a lost response.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};

fn uuid(number: u32) -> String {
    format!("019b5780-7c00-7000-8000-{number:012}")
}

#[tokio::test]
async fn a_repeated_send_is_created_and_another_with_its_id_is_refused() {
    let jobs = Jobs::with(json!({})).await;
    let job = json!({ "id": uuid(1), "send_id": uuid(8) });
    for _ in 0..2 {
        let sent = jobs.call("send", json!({ "jobs": [job, job] })).await.ok();
        assert_eq!(field(&sent["results"], "created"), json!([true, false]));
    }
    for other in [json!({ "id": uuid(1), "send_id": uuid(9) }), json!({ "id": uuid(1) })] {
        assert_eq!(jobs.try_send(other).await["reason"], "duplicate_id");
    }
    assert_eq!(jobs.status().await["queued_count"], 1);
    assert_refused(&jobs.call("send", json!({ "jobs": [{ "send_id": uuid(8) }] })).await, "id");
}

#[tokio::test]
async fn a_repeated_flow_gets_its_first_response_even_if_one_of_its_jobs_is_gone() {
    let flow = |send_id: u32| -> Value {
        json!({ "jobs": [
            { "ref": "a", "queue": "q", "id": uuid(1), "send_id": uuid(send_id) },
            { "ref": "b", "queue": "q", "id": uuid(2), "send_id": uuid(send_id), "depends_on": ["a"] },
        ] })
    };
    let jobs = Jobs::with(json!({})).await;
    let first = jobs.server.post("/v1/jobs:flow", flow(8)).await.ok();
    let jobs = jobs.restart(0).await;
    assert_eq!(jobs.server.post("/v1/jobs:flow", flow(8)).await.ok(), first);
    assert_eq!(jobs.server.post("/v1/jobs:flow", flow(9)).await.json()["code"], "job_conflict");
    assert!(jobs.settle("delete", &json!(uuid(1))).await);
    assert_eq!(jobs.server.post("/v1/jobs:flow", flow(8)).await.ok(), first);
    assert_eq!(field(&jobs.all("q").await, "id"), json!([uuid(2)]));
}
