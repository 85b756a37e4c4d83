//! Schedules. The clock starts at 2023-11-14T22:13:20Z.

use millpond_runtime::EngineSettings;
use millpond_test_stores::new_store;
use serde_json::{Value, json};

use super::{DAY, Jobs, field, millis};
use crate::harness::Server;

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
    assert_eq!(field(&listed, "last_time"), json!(["2023-11-17T22:00:00Z", null]));
    assert_eq!(field(&listed, "skipped_count"), json!([0, 72]));
    assert_eq!(field(&listed, "last_skip_time"), json!([null, "2023-11-17T22:00:00Z"]));
    assert_eq!(field(&listed, "last_skip_reason"), json!([null, "missed"]));
}

#[tokio::test]
async fn every_occurrence_sends_a_job_unless_the_server_is_over_a_minute_late() {
    for (every, late, sent, skipped) in [(false, 60, 1, 59), (true, 60, 60, 0), (true, 62, 1, 61)] {
        let jobs = Jobs::with(json!({})).await;
        jobs.call("schedule", json!({ "expression": "* * * * * *", "every_occurrence": every })).await.ok();
        let jobs = jobs.restart(late).await;
        jobs.pass(0).await;
        let shown = jobs.server.get("/v1/jobSchedules").await.ok()["schedules"][0].take();
        let status = jobs.status().await;
        let counts = [&status["total_count"], &shown["skipped_count"], &shown["every_occurrence"]];
        assert_eq!(json!(counts), json!([sent, skipped, every]));
    }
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

#[tokio::test]
async fn deleting_a_schedule_and_setting_it_again_does_not_repeat_an_occurrence() {
    let mut jobs = Jobs::with(json!({})).await;
    let schedule = json!({ "expression": "10 * * * * *", "look_back": "60s" });
    for (seconds, total) in [(0, 1), (0, 1), (45, 1), (5, 2), (59, 2), (121, 3)] {
        jobs = jobs.restart(seconds).await;
        for _ in 0..2 {
            jobs.call("schedule", schedule.clone()).await.ok();
            jobs.pass(0).await;
        }
        assert_eq!(jobs.status().await["total_count"], total, "after {seconds} s");
        jobs.call("unschedule", json!({})).await.ok();
    }
}

#[tokio::test]
async fn an_occurrence_whose_job_is_refused_is_skipped() {
    for (policy, job, reason) in
        [("exclusive", json!({}), "policy"), ("standard", json!({ "throttle": "1h" }), "throttled")]
    {
        let jobs = Jobs::with(json!({ "policy": policy })).await;
        let schedule = json!({ "expression": "* * * * *", "job": job });
        jobs.call("schedule", schedule.clone()).await.ok();
        for _ in 0..3 {
            jobs.pass(60).await;
        }
        let shown = jobs.restart(0).await.call("schedule", schedule).await.ok();
        let shown =
            ["last_time", "skipped_count", "last_skip_time", "last_skip_reason"].map(|name| &shown[name]);
        assert_eq!(json!(shown), json!(["2023-11-14T22:14:00Z", 2, "2023-11-14T22:16:00Z", reason]));
    }
}

#[tokio::test]
async fn schedules_count_towards_the_quota_and_their_pages_are_bounded() {
    let mut settings = EngineSettings::default();
    settings.environment.core.bytes = 5_100_000;
    let server = Server::on(settings, new_store()).await;
    server.post("/v1/jobQueues?queue_id=q", json!({})).await.ok();
    let job = json!({ "data": "x".repeat(250_000) });
    let call = async |verb: &str, body: Value| server.post(&format!("/v1/jobQueues/q:{verb}"), body).await;
    let set = async |key: u32| {
        call("schedule", json!({ "key": key.to_string(), "expression": "0 0 29 2 *", "job": job })).await
    };
    for key in (0..20).chain([0]) {
        set(key).await.ok();
    }
    let refusal = call("send", json!({ "jobs": [job] })).await.refusal();
    assert_eq!(set(20).await.refusal(), refusal);

    let first = server.get("/v1/jobSchedules").await.ok();
    let token = first["next_page_token"].as_str().expect("a token").replace(' ', "%20");
    let second = server.get(&format!("/v1/jobSchedules?page_token={token}")).await.ok();
    assert_eq!([&first, &second].map(|page| page["schedules"].as_array().map(Vec::len)), [Some(17), Some(3)]);

    call("unschedule", json!({ "key": "0" })).await.ok();
    set(20).await.ok();
}

#[tokio::test]
async fn a_paused_schedule_stays_paused_and_skips_nothing() {
    let (jobs, spec) = (Jobs::with(json!({})).await, json!({ "expression": "* * * * *", "missed": "once" }));
    super::assert_refused(&jobs.call("pauseSchedule", json!({})).await, "key");
    jobs.call("schedule", spec.clone()).await.ok();
    jobs.call("pauseSchedule", json!({})).await.ok();
    let jobs = jobs.restart(600).await;
    let replaced = jobs.call("schedule", spec).await.ok();
    assert!(replaced["paused"] == true && replaced["next_time"].is_null(), "{replaced}");
    jobs.pass(600).await;
    assert_eq!(jobs.call("resumeSchedule", json!({})).await.ok()["skipped_count"], 0);
    for (seconds, sent) in [(0, 0), (60, 1)] {
        jobs.pass(seconds).await;
        assert_eq!(jobs.status().await["total_count"], sent);
    }
}

#[tokio::test]
async fn a_schedule_keeps_the_outcomes_of_its_last_ten_occurrences() {
    let jobs = Jobs::with(json!({ "retry_limit": 0, "delete_after": "1s" })).await;
    jobs.call("schedule", json!({ "expression": "* * * * *", "job": { "dedup_key": "k" } })).await.ok();
    for verb in ["complete"; 8].into_iter().chain(["fail", "cancel", "touch"]) {
        jobs.pass(60).await;
        assert!(jobs.settle(verb, &jobs.call("fetch", json!({})).await.ok()["jobs"][0]["id"]).await);
    }
    jobs.pass(60).await;
    let recent =
        jobs.restart(0).await.server.get("/v1/jobSchedules").await.ok()["schedules"][0]["recent"].take();
    let outcomes = [&["skipped", "sent", "cancelled", "failed"][..], &["completed"; 6]].concat();
    assert_eq!(super::field(&recent, "outcome"), json!(outcomes));
    assert_eq!(recent[0]["skip_reason"], "duplicate_key");
}

#[tokio::test]
async fn an_occurrence_during_a_cancellation_of_all_jobs_takes_the_key_of_the_last() {
    let jobs = Jobs::with(json!({})).await;
    jobs.call("send", json!({ "jobs": vec![json!({}); 1_000] })).await.ok();
    jobs.call("schedule", json!({ "expression": "* * * * *", "job": { "dedup_key": "k" } })).await.ok();
    jobs.pass(60).await;
    jobs.server
        .post("/v1/jobs:commit", json!({ "steps": [{ "queue": "q", "cancel_all": true }] }))
        .await
        .ok();
    let jobs = jobs.restart(60).await;
    jobs.pass(0).await;
    let recent = jobs.server.get("/v1/jobSchedules").await.ok()["schedules"][0]["recent"].take();
    assert_eq!(field(&recent, "outcome"), json!(["sent", "cancelled"]));
}

#[tokio::test]
async fn a_look_back_does_not_reach_into_a_pause() {
    for verbs in [&["resumeSchedule"][..], &["resumeSchedule", "unschedule"], &["unschedule"]] {
        let jobs = Jobs::with(json!({})).await;
        let spec = json!({ "expression": "14 * * * *", "look_back": "60s" });
        jobs.call("schedule", spec.clone()).await.ok();
        jobs.call("pauseSchedule", json!({})).await.ok();
        jobs.pass(45).await;
        for verb in verbs {
            jobs.call(verb, json!({})).await.ok();
        }
        jobs.call("schedule", spec).await.ok();
        for (seconds, sent) in [(1, 0), (3_600, 1)] {
            jobs.pass(seconds).await;
            assert_eq!(jobs.status().await["total_count"], sent, "{verbs:?}");
        }
    }
}
