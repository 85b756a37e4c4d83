//! Limits, holds, delays, deduplication, reports, awaited results and paused schedules.

use std::time::{Duration, SystemTime};

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::jobs::{QUEUE, fetch, send, server, show};
use crate::process::{Ran, Server, binary};
use crate::schema;

/// Asserts that no job starts, and that `why` gives this reason and advice.
#[track_caller]
fn assert_waiting(server: &Server, reason: &str, advice: &str) {
    assert!(server.json("job-fetch", &[QUEUE]).is_empty());
    let why = server.json_one("why", &[QUEUE]);
    assert!(why["reason"] == reason && why["advice"].to_string().contains(advice), "{why}");
}

#[test]
fn each_limit_is_shown_explained_and_cleared() {
    for (flag, limit, invalid, reason) in [
        ("--rate-limit", "1/1h", "0/1s", "rate_limited"),
        ("--group-rate-limit", "1/1h", "1/32d", "group_rate_limited"),
        ("--concurrency-max", "1", "0", "concurrency_full"),
    ] {
        let ((_directory, server), field) = (server(&[flag, limit]), flag[2..].replace('-', "_"));
        server.feed(&["job", "send", QUEUE, "--group=acme", "--file=-"], "1\n2\n").done();
        fetch(&server, &[]);
        assert_waiting(&server, reason, flag);
        let shown = server.run(&["job-queue", "show", QUEUE]).done();
        assert!(shown.lines().any(|line| line.split_whitespace().eq([field.as_str(), limit])), "{shown}");
        assert!(server.run(&["job-queue", "update", QUEUE, flag, invalid]).failed(1).contains(&field));
        assert_eq!(server.run(&["job-queue", "update", QUEUE, flag, "5/"]).code, Some(2));
        assert!(server.json_one("job-queue-update", &[QUEUE, flag, "none"])["spec"][&field].is_null());
        fetch(&server, &[]);
    }
}

#[test]
fn a_held_queue_starts_no_job_until_the_hold_is_cleared() {
    let (_directory, server) = server(&[]);
    let hold = |flag: &str| server.json_one("job-queue-hold", &[QUEUE, flag])["status"]["held_until"].take();
    send(&server, &[]);
    assert!(hold("--delay=1h").is_string());
    let until = humantime::format_rfc3339_seconds(SystemTime::now() + Duration::from_secs(86_400));
    assert_eq!(hold(&format!("--until={until}")), until.to_string());
    assert_eq!(server.run(&["job-queue", "hold", QUEUE]).code, Some(2));
    assert_eq!(server.run(&["job-queue", "hold", QUEUE, "--clear", "--delay=1s"]).code, Some(2));
    assert_waiting(&server, "held", "--clear");
    assert!(hold("--clear").is_null());
    fetch(&server, &[]);
}

#[test]
fn a_delay_defers_a_released_or_failed_job() {
    let (_directory, server) = server(&[]);
    for (command, state) in [("job-release", "created"), ("job-fail", "retry")] {
        let id = send(&server, &[]);
        server.json_one(command, &[QUEUE, &fetch(&server, &[]), "--delay=1h"]);
        assert_eq!(show(&server, &id)["state"], state);
    }
    assert_eq!(server.json_one("job-queue-show", &[QUEUE])["status"]["deferred_count"], 2);
}

#[test]
fn a_deduplication_window_outlasts_its_job() {
    let (_directory, server) = server(&[]);
    let id = send(&server, &["--dedup-key=k", "--dedup-window=1h"]);
    server.json_one("job-complete", &[QUEUE, &fetch(&server, &[])]);
    let job = show(&server, &id);
    assert!(job["dedup_key"] == "k" && job["dedup_until"].is_string(), "{job}");
    let refused = server.run(&["job", "send", QUEUE, "--dedup-key=k", "--json"]);
    assert_eq!(schema::check("job-send", &refused.stdout)[0]["reason"], "duplicate_key");
    assert!(refused.failed(1).contains(&id));
    let awaited = server.run(&["job", "send", QUEUE, "--dedup-key=k", "--wait", "--json"]).done();
    assert_eq!(schema::check("job-send", &awaited)[0]["job"]["id"], id);
}

/// Runs `job send --wait`, and ends its job with the command `end`.
fn awaited(server: &Server, options: &[&str], end: &[&str]) -> Ran {
    std::thread::scope(|scope| {
        let sender = scope.spawn(|| server.run(&[&["job", "send", QUEUE, "--wait"], options].concat()));
        let job = eventually("the job is sent", || server.json("job-fetch", &[QUEUE]).pop());
        server.run(&[&["job"], end, &[QUEUE, job["id"].as_str().expect("an ID")]].concat()).done();
        sender.join().expect("no panic")
    })
}

#[test]
fn a_send_waits_for_the_result() {
    let (_directory, server) = server(&["--set=retry_limit=0"]);
    assert_eq!(awaited(&server, &[], &["complete", "--output=[1.50]"]).done(), "[1.50]\n");
    let failed = awaited(&server, &[], &["fail", "--output=no such month"]);
    assert!(failed.stdout.is_empty() && failed.failed(4).contains("no such month"));
    let cancelled = awaited(&server, &["--json"], &["cancel"]);
    assert_eq!(schema::check("job-send", &cancelled.stdout)[0]["job"]["state"], "cancelled");
    cancelled.failed(4);
    assert!(
        server.run(&["job", "send", QUEUE, "--wait", "--wait-timeout=10ms"]).failed(1).contains("timed out")
    );
    assert_eq!(server.run(&["job", "send", QUEUE, "--wait-timeout=1s"]).code, Some(2));
}

#[test]
fn reports_are_fenced_and_shown_and_stay_out_of_a_commands_output() {
    let (_directory, server) = server(&[]);
    let (id, lease) = (send(&server, &[]), fetch(&server, &[]));
    server.json_one("job-report", &[QUEUE, &lease, "--log=first\u{1b}[2J"]);
    server.run(&["job", "report", QUEUE, &id, "--log=unfenced"]).failed(2);
    server.run(&["job", "report", QUEUE, &lease, "--progress=null"]).failed(2);
    server.json_one("job-fail", &[QUEUE, &lease]);
    server.run(&["job", "report", QUEUE, &lease, "--log=stale"]).failed(1);
    let script = r#""$0" job report --progress halfway --log second && echo 12"#;
    let ran = server.run(&["job", "work", QUEUE, "--drain", "--", "sh", "-c", script, binary()]);
    let job = show(&server, &id);
    assert_eq!((&job["output"], &job["progress"]), (&json!(12), &json!("halfway")), "{ran:?}");
    let shown = server.run(&["job", "show", QUEUE, &id]).done();
    for part in ["halfway", "first [2J\nlog of attempt 2:", "Z  second\n"] {
        assert!(shown.contains(part), "{shown}");
    }
}

#[test]
fn cancelling_terminates_the_command_of_a_job_without_a_heartbeat() {
    let (_directory, server) = server(&[]);
    send(&server, &[]);
    let script = r#""$0" job cancel "$MILLPOND_QUEUE" "$MILLPOND_JOB_ID" && exec sleep 600"#;
    let ran = server.run(&["job", "work", QUEUE, "--drain", "--json", "--", "sh", "-c", script, binary()]);
    assert_eq!(schema::check("job-work", &ran.stdout)[0]["outcome"], "lost");
}

#[test]
fn a_schedule_is_paused_and_resumed_and_lists_its_outcomes() {
    let (_directory, server) = server(&[]);
    let set = server
        .json_one("schedule-set", &[QUEUE, "* * * * * *", "--key=k", "--dedup-key=d", "--dedup-window=1h"]);
    assert_eq!((&set["job"]["dedup_key"], &set["job"]["dedup_window"]), (&json!("d"), &json!("3600s")));
    eventually("an occurrence is skipped", || {
        server.json_one("schedule-list", &[])["recent"][0]["skip_reason"] == "duplicate_key"
    });
    let paused = server.json_one("schedule-pause", &[QUEUE, "--key=k"]);
    assert!(paused["paused"] == true && paused["pause_time"].is_string(), "{paused}");
    let table = server.run(&["schedule", "list"]).done();
    assert!(table.contains(" paused ") && table.contains(" skipped"), "{table}");
    assert!(server.json_one("schedule-resume", &[QUEUE, "--key=k"])["next_time"].is_string());
    assert!(server.run(&["schedule", "pause", QUEUE]).failed(1).contains("millpond schedule list"));
}

#[test]
fn a_waiting_job_is_explained_signalled_and_retried_from_the_start() {
    let (_directory, server) = server(&[]);
    let (id, lease) = (send(&server, &[]), fetch(&server, &[]));
    let generation = lease.split_once('@').expect("a lease").1;
    let post =
        |verb: &str, body| assert_eq!(server.post(&format!("/v1/jobQueues/{QUEUE}:{verb}"), &body).0, 200);
    post(
        "step",
        json!({ "steps": [{ "id": id, "lease_generation": generation, "kind": "wait", "name": "approval" }] }),
    );
    post("release", json!({ "jobs": [{ "id": id, "wait_for": [0] }] }));
    assert_eq!(show(&server, &id)["waiting_for"]["name"], "approval");
    assert!(
        server.run(&["why", QUEUE, &id]).done().contains("waits for the signal \"approval\" with no timeout")
    );
    assert!(server.json_one("why", &[QUEUE]).to_string().contains("--state waiting"));
    assert!(server.run(&["job", "list", QUEUE]).done().contains("waiting (signal \"approval\")"));
    assert!(!server.run(&["job", "show", QUEUE, &id]).done().contains("start at"));

    for created in [true, false] {
        let sent = server
            .json_one("job-signal", &[QUEUE, &id, "approval", "18446744073709551617", "--idempotency-key=k"]);
        assert_eq!(sent["created"], created);
    }
    assert_eq!(server.json("job-steps", &[QUEUE, &id])[0]["state"], "completed");
    assert!(server.run(&["job", "steps", QUEUE, &id]).done().contains("18446744073709551617"));

    server.json_one("job-fail", &[QUEUE, &fetch(&server, &[]), "--terminal"]);
    assert!(server.run(&["job", "signal", QUEUE, &id, "approval"]).failed(1).contains("its state is failed"));
    server.json_one("job-retry", &[QUEUE, &id, "--discard-steps"]);
    assert!(server.json("job-steps", &[QUEUE, &id]).is_empty());
}

#[test]
fn a_changed_rate_keeps_count_resumes_unless_it_is_given() {
    for (flag, field) in [("--rate-limit", "rate_limit"), ("--group-rate-limit", "group_rate_limit")] {
        let (_directory, server) = server(&[flag, "1/1s,count_resumes=false"]);
        let update = |rate| server.json_one("job-queue-update", &[QUEUE, flag, rate])["spec"][field].take();
        assert_eq!(update("2/1s"), json!({ "max": 2, "per": "1s", "count_resumes": false }));
        assert!(server.run(&["job-queue", "show", QUEUE]).done().contains("2/1s,count_resumes=false"));
        assert_eq!(update("3/1s,count_resumes=true"), json!({ "max": 3, "per": "1s" }));
        assert_eq!(server.run(&["job-queue", "update", QUEUE, flag, "1/1s,count_resumes=no"]).code, Some(2));
    }
}

/// Stores steps of a new job, and then sends `settlement` to `verb`. Returns the job's ID.
fn settle_after_steps(server: &Server, steps: &[Value], verb: &str, settlement: &Value) -> String {
    let id = send(server, &[]);
    let lease = fetch(server, &[]);
    let post = |verb: &str, list: &str, item: &Value| {
        let mut item = item.clone();
        item["id"] = json!(id);
        item["lease_generation"] = json!(lease.split_once('@').expect("a lease").1);
        let (status, body) = server.post(&format!("/v1/jobQueues/{QUEUE}:{verb}"), &json!({ list: [item] }));
        assert_eq!(status, 200, "{body}");
    };
    for step in steps {
        post("step", "steps", step);
    }
    post(verb, "jobs", settlement);
    id
}

#[test]
fn a_retry_starts_from_a_step_with_a_corrected_payload() {
    let (_directory, server) = server(&["--set", "retry_limit=0"]);
    let steps = [(1, "charge"), (2, "address"), (3, "label")]
        .map(|(order, name)| json!({ "name": name, "order": order }));
    let id = settle_after_steps(&server, &steps, "fail", &json!({}));
    let retry = |options: &[&str]| server.run(&[&["job", "retry", QUEUE, &id], options].concat());
    for wrong in [&["--discard", "label"][..], &["--data", "1", "--discard-steps"], &["--data", "1", &id]] {
        assert_eq!(retry(wrong).code, Some(2), "{wrong:?}");
    }
    let plan = retry(&["--from-step", "address", "--validate-only"]).done();
    assert!(plan.contains(r#"2 steps: "address", "label" (needs --discard)"#), "{plan}");
    let refusal = retry(&["--from-step", "address"]);
    assert!(refusal.code == Some(1) && refusal.stderr.contains("label"), "{}", refusal.stderr);
    let options = [QUEUE, &id, "--from-step-number", "1", "--discard", "label", "--data", r#"{"zip": 7}"#];
    assert_eq!(server.json_one("job-retry", &options)["discarded"][1]["name"], "label");
    let job = show(&server, &id);
    assert_eq!(
        json!([job["data"], job["step_count"], job["repairs"][0]["from_step"]]),
        json!([{ "zip": 7 }, 1, "address"])
    );
    let shown = server.run(&["job", "show", QUEUE, &id]).done();
    assert!(shown.contains(r#"retried from step "address" with a new payload"#), "{shown}");

    let cancel = || server.run(&["job", "cancel", QUEUE, &id]).done();
    cancel();
    retry(&["--data", r#"{"$encoded":"c2VjcmV0"}"#]).done();
    cancel();
    let refusal = retry(&["--data", "plain"]);
    assert!(refusal.code == Some(2) && refusal.stderr.contains("codec"), "{}", refusal.stderr);
    assert_eq!(show(&server, &id)["data"], json!({ "$encoded": "c2VjcmV0" }));
}

#[test]
fn a_workflows_job_shows_its_version_and_a_retry_names_its_failed_steps() {
    let (_directory, server) = server(&["--set", "retry_limit=0"]);
    let workflow = json!({ "name": "checkout", "version": 2 });
    let steps = [(1, "ship"), (2, "mail"), (3, "refund")].map(|(order, name)| {
        json!({ "name": name, "error": "down", "final": true, "order": order, "workflow": workflow })
    });
    let id = settle_after_steps(&server, &steps, "fail", &json!({ "report": { "warnings": ["take care"] } }));
    assert_eq!(show(&server, &id)["workflow"], workflow);
    let shown = server.run(&["job", "show", QUEUE, &id]).done();
    assert!(shown.contains("checkout, version 2") && shown.contains("take care"), "{shown}");

    assert_eq!(server.run(&["job", "retry", QUEUE, &id, "--step", "ship", "--discard-steps"]).code, Some(2));
    let refusal = server.run(&["job", "retry", QUEUE, &id, "--step", "missing"]);
    assert!(refusal.code != Some(0) && refusal.stderr.contains("missing"), "{}", refusal.stderr);
    server.json_one("job-retry", &[QUEUE, &id, "--step", "ship", "--step", "mail"]);
    let steps = server.json("job-steps", &[QUEUE, &id]);
    let states: Vec<_> = steps.iter().map(|step| json!([step["superseded"], step["optional"]])).collect();
    assert_eq!(states, [json!([true, null]), json!([true, true]), json!([null, true])]);
}

#[test]
fn failed_steps_show_their_error_and_what_follows() {
    let (_directory, server) = server(&[]);
    let assert_shows = |command: &str, id: &str, lines: &[&[&str]]| {
        server.json(&format!("job-{command}"), &[QUEUE, id]);
        let shown = server.run(&["job", command, QUEUE, id]).done();
        for parts in lines {
            assert!(
                shown.lines().any(|line| parts.iter().all(|part| line.contains(part))),
                "{parts:?}: {shown}"
            );
        }
    };
    let error = json!({ "name": "Error", "message": "declined" });
    let steps = [
        json!({ "name": "card", "error": error, "order": 1, "replay": {}, "duration": "3.47s" }),
        json!({ "name": "wallet", "error": error, "order": 2, "tries": 4, "final": true }),
        json!({ "name": "ship", "error": error, "tries": 2, "retry": true, "retry_delay": "1h" }),
        json!({ "name": "paid", "kind": "wait", "order": 0 }),
        json!({ "name": "paid", "number": 3, "cancel": true }),
    ];
    let id = settle_after_steps(&server, &steps, "release", &json!({ "wait_for": [2] }));
    assert_shows(
        "steps",
        &id,
        &[
            &["card", "failed (caught)", " 3.47s ", "Error: declined"],
            &["wallet", "failed (final)", "  4  "],
            &["ship", "retry at 2"],
            &["paid", "cancelled  "],
        ],
    );
    assert_shows(
        "show",
        &id,
        &[&["ship (retry of a step)"], &["step ship, try 2: retry at"], &["Error: declined"]],
    );
    assert!(server.run(&["job", "list", QUEUE]).done().contains("deferred (retry of step \"ship\")"));
    server.run(&["job", "cancel", QUEUE, &id]).done();
    for command in ["steps", "show"] {
        assert_shows(command, &id, &[&["ship", "failed (not retried)"]]);
    }

    let id = settle_after_steps(&server, &steps[..1], "fail", &json!({ "failed_steps": [0] }));
    assert_shows("show", &id, &[&["attempt 1", "in step \"card\""], &["step card", "failed (retryable)"]]);
}
