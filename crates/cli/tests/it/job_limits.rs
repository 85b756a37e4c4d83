//! Named limits, costs, holds and circuit breakers.

use serde_json::json;

use crate::jobs::{QUEUE, fetch, send, server, show};
use crate::process::Server;

/// Asserts that a command prints lines with these beginnings, whatever their alignment.
#[track_caller]
fn assert_prints(server: &Server, command: &[&str], expected: &[&str]) {
    let text = server.run(command).done();
    let lines: Vec<_> =
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    for start in expected {
        assert!(lines.iter().any(|line| line.starts_with(start)), "{start}:\n{text}");
    }
}

#[test]
fn queues_share_a_limit_by_cost_until_it_is_detached_and_deleted() {
    let (_directory, server) = server(&[]);
    assert!(server.run(&["job-queue", "update", QUEUE, "--limit=60s"]).failed(1).contains("60s"));
    server.json_one("limit-set", &["60s", "10/1h"]);
    server.json_one("job-queue-update", &[QUEUE, "--limit=60s", "--set=cost=6"]);
    server.run(&["queue", "create", "other", "--limit=60s"]).done();
    assert_prints(&server, &["queue", "show", QUEUE], &["limit 60s", "cost 6"]);
    let error = server.run(&["send", QUEUE, "1", "--cost=11"]).failed(1);
    assert!(["cost", "11", "10", "60s"].iter().all(|word| error.contains(word)), "{error}");

    assert_prints(&server, &["job", "show", QUEUE, &send(&server, &[])], &["cost 6"]);
    fetch(&server, &[]);
    let id = server.run(&["job", "send", "other", "--cost=5"]).done();
    assert!(server.json("job-fetch", &["other"]).is_empty());
    server.run(&["job", "update", "other", id.trim_end(), "--cost=4"]).done();
    assert_eq!(server.json_one("job-fetch", &["other"])["cost"], 4);
    assert_eq!(server.json_one("limit-list", &[])["queues"], json!([QUEUE, "other"]));
    assert_prints(&server, &["limit", "list"], &["60s 10/1h 10 "]);
    assert!(show(&server, &send(&server, &["--unset=cost"]))["cost"].is_null());
    assert_eq!(server.json_one("schedule-set", &[QUEUE, "0 0 29 2 *", "--cost=0"])["job"]["cost"], 0);

    assert!(server.run(&["limit", "delete", "60s"]).failed(2).contains("--yes"));
    assert!(server.run(&["limit", "delete", "60s", "--yes"]).failed(1).contains("--limit none"));
    server.json_one("job-queue-update", &[QUEUE, "--limit=none"]);
    server.json_one("job-queue-update", &["other", "--reset=limit"]);
    assert_eq!(
        server.json_one("limit-delete", &["60s", "--yes"]),
        json!({ "limit": "60s", "deleted": true })
    );
    assert!(server.run(&["limit", "show", "60s"]).failed(1).contains("millpond limit list"));
}

#[test]
fn the_rate_and_the_concurrency_of_a_limit_change_separately() {
    let (_directory, server) = server(&[]);
    for (arguments, summary) in [
        ("--concurrency 20", "20 at a time"),
        ("5/1h", "5/1h, 20 at a time"),
        ("--group-concurrency 1", "5/1h, 20 at a time, 1 at a time per group"),
        ("none --concurrency none", "1 at a time per group"),
    ] {
        let words: Vec<_> = ["limit", "set", "crm"].into_iter().chain(arguments.split(' ')).collect();
        assert_eq!(server.run(&words).done().trim_end(), format!("set limit crm to {summary}"));
    }
    assert_eq!(server.json_one("limit-show", &["crm"])["active"], 0);
    for (last, refusal) in [("--group-concurrency=none", "needs a rate,"), ("--per-group", "need a rate")] {
        assert!(server.run(&["limit", "set", "crm", "none", last]).failed(2).contains(refusal));
    }
}

#[test]
fn a_new_rate_keeps_the_other_settings_of_a_limit() {
    let (_directory, server) = server(&[]);
    server.json_one("limit-set", &["crm", "5/1h", "--per-group", "--count-resumes=false"]);
    let limit = server.json_one("limit-set", &["crm", "1000000000000/1h"]);
    assert_eq!([&limit["per_group"], &limit["count_resumes"]], [true, false]);
    assert_eq!(server.json_one("limit-set", &["crm", "5/1h", "--per-group", "false"])["per_group"], false);
    assert!(server.run(&["limit", "set", "crm", "0/1h"]).failed(1).contains("max"));
    assert!(server.run(&["limit", "set", "crm", "5"]).misused().contains("90000/1m"));
}

#[test]
fn holds_of_a_group_and_a_limit_are_shown_and_cleared() {
    let (_directory, server) = server(&[]);
    let hold = |flags: [&str; 2]| server.run(&[&["job-queue", "hold", QUEUE][..], &flags].concat());
    assert!(hold(["--limit", "--delay=1h"]).failed(1).contains("limit"));
    assert!(hold(["--clear", "--delay=1h"]).misused().contains("--clear"));
    server.json_one("limit-set", &["crm", "5/1h", "--per-group"]);
    server.json_one("job-queue-update", &[QUEUE, "--limit=crm"]);
    let [held, free] = ["a", "b"].map(|group| send(&server, &["--group", group]));

    assert!(hold(["--group=a", "--delay=1h"]).done().contains("is held until"));
    assert_eq!(server.json_one("job-fetch", &[QUEUE])["id"], free);
    assert!(hold(["--limit", "--delay=1h"]).done().contains("is held until"));
    assert_eq!(server.json_one("job-queue-show", &[QUEUE])["status"]["held_groups"][0]["id"], "a");
    assert_eq!(server.json_one("limit-show", &["crm"])["groups"], json!([{ "id": "b", "used": 1 }]));
    assert_prints(&server, &["job-queue", "show", QUEUE], &["limit held until", "held group a until"]);
    assert_prints(&server, &["limit", "show", "crm"], &["used by b: 1", "held until", "held group a until"]);
    let why = server.run(&["why", QUEUE]).done();
    assert!(why.contains("--limit --clear") && why.contains("--group a --clear"), "{why}");

    server.json_one("limit-hold", &["crm", "--clear"]);
    assert!(server.json("job-fetch", &[QUEUE]).is_empty());
    assert_prints(
        &server,
        &["limit", "hold", "crm", "--group=a", "--clear"],
        &["group a of limit crm is not held"],
    );
    assert_eq!(server.json_one("job-fetch", &[QUEUE, "--wait=20s"])["id"], held);
}

#[test]
fn a_breaker_is_configured_shown_and_closed() {
    let (_directory, server) = server(&["--circuit-breaker=failures=2,max_open=2h"]);
    for _ in 0..2 {
        send(&server, &["--group=a"]);
        server.run(&["job", "fail", QUEUE, &fetch(&server, &[]), "--delay=1h", "--output=down"]).done();
    }
    let shown = ["circuit_breaker failures=2,max_open=2h", "breaker open for group a; opened "];
    assert_prints(&server, &["job-queue", "show", QUEUE], &shown);
    let close =
        |group| server.json_one("job-queue-close-breaker", &[QUEUE, "--group", group])["status"].take();
    assert_eq!(close("b")["breakers"][0]["error"], "down");
    assert!(close("a")["breakers"].is_null());

    for (flag, stored) in [("true", json!({ "failures": 5, "max_open": "3600s" })), ("none", json!(null))] {
        let queue = server.json_one("job-queue-update", &[QUEUE, "--circuit-breaker", flag]);
        assert_eq!(queue["spec"]["circuit_breaker"], stored);
    }
    for command in ["queue", "job-queue"] {
        let update = |flag| server.run(&[command, "update", QUEUE, flag]);
        assert!(update("--circuit-breaker=failures=1").failed(1).contains("failures"));
        assert!(update("--circuit-breaker=tries=3").misused().contains("failures=5"));
        let refused = update("--set=circuit_breaker=true");
        let error = if command == "queue" { refused.failed(2) } else { refused.misused() };
        assert!(error.contains("--circuit-breaker"), "{error}");
    }
}
