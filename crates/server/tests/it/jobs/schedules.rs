//! Schedules. The clock starts at 2023-11-14T22:13:20Z.

use serde_json::json;

use super::{DAY, Jobs, field, millis};

#[tokio::test]
async fn a_daily_schedule_fires_once_on_days_that_change_the_clocks() {
    for expression in ["30 2 * * *", "FREQ=DAILY;BYHOUR=2;BYMINUTE=30"] {
        let jobs = Jobs::with(json!({ "retention": "99999999s" })).await;
        // Berlin skips 02:30 on 31 March 2024, and has it twice on 27 October.
        for (start, expected) in [
            (
                "2024-03-30T00:00:00Z",
                ["2024-03-30T01:30:00Z", "2024-03-31T01:30:00Z", "2024-04-01T00:30:00Z"],
            ),
            (
                "2024-10-26T00:00:00Z",
                ["2024-10-26T00:30:00Z", "2024-10-27T00:30:00Z", "2024-10-28T01:30:00Z"],
            ),
        ] {
            jobs.pass((millis(&json!(start)) - jobs.server.engine.now().as_millis()).unsigned_abs() / 1_000)
                .await;
            jobs.call("schedule", json!({ "expression": expression, "time_zone": "Europe/Berlin" }))
                .await
                .ok();
            for _ in 0..2 * 50 {
                jobs.pass(1_800).await;
            }
            // RFC 5545 has no occurrence at a time that does not exist, whereas cron runs an hour later.
            let exists = |time: &&str| expression.contains('*') || !time.starts_with("2024-03-31");
            let expected: Vec<_> = expected.into_iter().filter(exists).collect();
            assert_eq!(field(&jobs.all("q").await, "create_time"), json!(expected), "{expression}");
            jobs.call("unschedule", json!({})).await.ok();
            jobs.call("purge", json!({ "states": ["created"] })).await.ok();
        }
    }
}

#[tokio::test]
async fn missed_occurrences_are_skipped_or_send_one_job() {
    let jobs = Jobs::with(json!({})).await;
    for missed in ["skip", "once"] {
        let schedule =
            json!({ "key": missed, "expression": "0 * * * *", "missed": missed, "job": { "data": missed } });
        jobs.call("schedule", schedule).await.ok();
    }
    let jobs = jobs.restart(3 * DAY).await;
    jobs.pass(0).await;
    assert_eq!(jobs.fetch().await, json!(["once"]));
    let listed = jobs.server.get("/v1/jobSchedules?queue=q").await.ok()["schedules"].clone();
    assert_eq!(field(&listed, "last_job_id"), json!([jobs.all("q").await[0]["id"], null]));
}

#[tokio::test]
async fn setting_a_schedule_again_does_not_repeat_an_occurrence() {
    let mut jobs = Jobs::with(json!({})).await;
    let schedule = json!({ "expression": "* * * * * *", "look_back": "60s", "min_interval": "60s" });
    for (seconds, total) in [(0, 1), (30, 1), (10, 2), (59, 2)] {
        jobs = jobs.restart(seconds).await;
        jobs.call("schedule", schedule.clone()).await.ok();
        jobs.pass(0).await;
        assert_eq!(jobs.status().await["total_count"], total);
    }
    jobs.server.delete("/v1/jobQueues/q").await.ok();
    assert_eq!(jobs.server.get("/v1/jobSchedules").await.ok()["schedules"], json!([]));
}
