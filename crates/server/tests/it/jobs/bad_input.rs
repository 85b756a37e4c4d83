//! Invalid requests name their field and store nothing.

use serde_json::json;

use super::Jobs;

#[tokio::test]
async fn one_invalid_job_rejects_the_whole_send() {
    let jobs = Jobs::with(json!({})).await;
    for (job, field) in [
        (json!({ "retry_limit": -1 }), "jobs[1].retry_limit"),
        (json!({ "priority": 1.5 }), "jobs[1].priority"),
        (json!({ "retryLimit": 1 }), "jobs[1].retryLimit"),
        (json!({ "group": { "tier": "a" } }), "jobs[1].group.id"),
        (json!({ "singleton_key": "a\u{0}" }), "singleton_key"),
        (json!({ "dead_letter": "missing" }), "dead_letter"),
        (json!({ "debounce": true }), "debounce"),
        (json!({ "data": (0..70).fold(json!(1), |inner, _| json!([inner])) }), "jobs[1].data"),
        (json!({ "start_at": "9999-01-01T00:00:00Z" }), "start_at"),
        (json!({ "start_at": "2030-01-01T00:00:00Z", "delay": "1s" }), "delay"),
    ] {
        assert_eq!(jobs.call("send", json!({ "jobs": [{}, job] })).await.json()["field"], field);
    }
    assert_eq!(jobs.status().await["total_count"], 0);
}

#[tokio::test]
async fn only_a_missing_dead_letter_queue_has_that_reason() {
    let jobs = Jobs::with(json!({})).await;
    for (target, reason) in [("missing", json!("dead_letter_missing")), ("not a name", json!(null))] {
        let problem = jobs.call("send", json!({ "jobs": [{ "dead_letter": target }] })).await.json();
        assert_eq!(json!([problem["code"], problem["reason"]]), json!(["invalid_field", reason]));
    }
}

#[tokio::test]
async fn an_invalid_schedule_is_rejected() {
    let jobs = Jobs::with(json!({})).await;
    for (schedule, field) in [
        (json!({ "expression": "61 * * * *" }), "expression"),
        (json!({ "expression": "DTSTART:20200101T000000Z\nRRULE:FREQ=DAILY;COUNT=1" }), "expression"),
        (json!({ "expression": "* * * * *", "time_zone": "Mars/Olympus" }), "time_zone"),
        (json!({ "expression": "* * * * *", "job": { "data": "x".repeat(256 << 10) } }), "job.data"),
    ] {
        assert_eq!(jobs.call("schedule", schedule).await.json()["field"], field);
    }
    assert_eq!(jobs.server.get("/v1/jobSchedules").await.ok()["schedules"], json!([]));
}

#[tokio::test]
async fn copies_of_one_value_are_limited_together() {
    let jobs = Jobs::with(json!({})).await;
    let sent = jobs.call("send", json!({ "jobs": vec![json!({ "singleton_key": "k" }); 100] })).await.ok();
    let ids: Vec<_> =
        sent["results"].as_array().expect("a list").iter().map(|job| json!({ "id": job["id"] })).collect();
    let large = "x".repeat(900_000);
    assert_eq!(jobs.call("fail", json!({ "jobs": ids, "output": large })).await.json()["field"], "output");
    let update = json!({ "singleton_key": "k", "match": "all", "job": { "data": large } });
    assert_eq!(jobs.call("update", update).await.json()["field"], "data");
}
