//! Moves the clock past the deadlines and schedules of a fixture.

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use super::jobs::Queue;
use super::keys::status_as;
use super::{calls, controls, failures, journals, limits, ordering, regions};
use crate::Release;
use crate::contents::{Opening, assert_contains};
use crate::server::Server;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

pub(super) fn assert_fire(server: &Server, opening: Opening) {
    deadlines_pass(server, opening);
    if server.release >= Release::V0_3 {
        controls::windows_end(server);
    }
    if server.release >= Release::V0_4 {
        delays_end(server, opening);
    }
    if server.release >= Release::V0_5 {
        limits_and_timeouts_end(server);
    }
    schedules_fire(server);
    samples_keep_their_retention(server);
}

/// Moves the clock, and waits until the job queues have done what is due.
pub(super) fn advance_to(server: &Server, seconds: u64) {
    server.advance_to(seconds);
    server.post("jobs:supervise", &json!({}));
}

/// The deadlines are 1,000 seconds after moments in the last few minutes of the recording.
fn deadlines_pass(server: &Server, opening: Opening) {
    let [timers, unworked, deadlines] = ["timers", "unworked", "deadlines"].map(|name| Queue(server, name));
    advance_to(server, 700);
    timers.assert_fetches(&[]);
    assert_eq!(timers.job("kept-briefly")["state"], "completed");
    assert_eq!(unworked.job("retained-briefly")["state"], "created");
    assert_eq!(deadlines.job("beating")["state"] == "active", opening.keeps_leases());
    assert_eq!(deadlines.job("expiring")["state"] == "active", opening.keeps_leases());

    advance_to(server, 1_100);
    timers.assert_fetches(&["backing-off", "deferred"]);
    timers.await_job("kept-briefly", &Value::Null);
    unworked.await_job("retained-briefly", &Value::Null);
    unworked.assert_fetches(&[]);
    unworked.assert_fetches_with(json!({"ignore_start_at": true}), &["distant"]);
    deadlines.assert_fetches(&["beating", "expiring"]);
    assert_eq!(server.lease("queues/mail", &json!({}))["event"]["id"], "delayed");
    if opening.keeps_keys() {
        assert_eq!(status_as(server, "read_key", "GET", "queues/mail"), 401);
    }
}

/// Sleeps, timeouts and the delays of debounced and deferred sends end 5,000 seconds after they were recorded.
fn delays_end(server: &Server, opening: Opening) {
    advance_to(server, 4_700);
    Queue(server, "suspended").assert_fetches(&[]);
    ordering::a_send_replaces_a_debounced_job(server);
    if opening.keeps_environments() {
        regions::deferred_sends_are_relocated(server);
    }

    advance_to(server, 5_100);
    journals::assert_waits_have_ended(server);
    Queue(server, "debounced").assert_completes(&["settled", "edited"]);
    if opening.keeps_environments() {
        regions::assert_receives(server, "delayed");
    }
}

/// Named limits, holds, a step's retry and a call's timeout end 6,000 seconds after they were recorded.
fn limits_and_timeouts_end(server: &Server) {
    advance_to(server, 5_200);
    limits::assert_a_breaker_has_alerted(server);
    limits::assert_windows_last(server);
    failures::assert_a_retry_waits(server);
    calls::assert_a_call_waits(server);

    advance_to(server, 6_100);
    limits::assert_windows_have_ended(server);
    failures::assert_a_retry_is_due(server);
    calls::assert_a_call_has_timed_out(server);
}

fn schedules_fire(server: &Server) {
    let [cron, rule] = ["cron", "rule"].map(|name| Queue(server, name));
    cron.assert_fetches(&[]);
    // The cron schedules are an hour late, so only the one that catches up and is not paused sends a job.
    advance_to(server, 3 * HOUR);
    cron.await_job("catch-up", &json!({"priority": 4, "retry_limit": 6}));
    cron.assert_fetches(&["catch-up"]);

    rule.assert_fetches(&["daily"]);
    rule.act("delete", "daily");
    let [start, written] =
        ["rule_start_ms", "written_at_ms"].map(|name| server.expected[name].as_u64().unwrap());
    for day in 1..=2 {
        advance_to(server, day * DAY - (written - start) / 1_000);
        rule.await_job("daily", &json!({"state": "created", "priority": 4}));
        rule.act("delete", "daily");
    }
    // The rule's `COUNT` of three includes the occurrence that the release sent.
    let schedule = server.get("jobSchedules?queue=rule")["schedules"][0].take();
    assert_contains(&schedule, &json!({"key": "daily"}));
    assert_eq!(schedule["next_time"], Value::Null);
}

/// The release set a retention of 30 days. The default is 7.
fn samples_keep_their_retention(server: &Server) {
    let oldest = || server.get("queues/states/statistics")["samples"].as_array().unwrap().last().cloned();
    let recorded = oldest().unwrap();
    let sample_at = |days| {
        advance_to(server, days * DAY);
        server.post("jobs:supervise", &json!({"sample": true}));
    };
    sample_at(29);
    assert_eq!(oldest().as_ref(), Some(&recorded));
    sample_at(31);
    eventually("the sample expires", || oldest().as_ref() != Some(&recorded));
}
