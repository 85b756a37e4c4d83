//! Declared settings and tasks, and an operator's overrides of them.

use serde_json::json;

use crate::jobs::{QUEUE, server};
use crate::process::Server;

#[track_caller]
fn assert_shows(server: &Server, expected: &[&str]) {
    for command in ["job-queue", "queue"] {
        let text = server.run(&[command, "show", QUEUE]).done();
        for line in expected {
            assert!(
                text.lines().any(|shown| shown.split_whitespace().eq(line.split(' '))),
                "{line}:\n{text}"
            );
        }
    }
}

#[test]
fn an_override_is_shown_beside_the_declared_value_until_it_is_reset() {
    let (_directory, server) = server(&[]);
    let options = json!({ "retry_limit": 0, "priority": 4, "rate_limit": { "max": 5, "per": "60s" } });
    let tasks = json!({ "shop.charge": { "expire_in": "120s", "heartbeat": null }, "shop.mail": {} });
    let body = json!({ "mode": "apply", "queues": [{ "queue": QUEUE, "options": options, "tasks": tasks }] });
    assert_eq!(server.post("/v1/jobs:declare", &body).0, 200);
    let declared =
        ["retry_limit 0 (declared)", "priority 4 (declared)", "rate_limit 5/1m (declared)", "heartbeat 30s"];
    assert_shows(&server, &declared);
    assert_shows(&server, &["shop.charge expire_in=2m, heartbeat=none", "shop.mail"]);

    let update = |flags: &[&str]| server.run(&[&["job-queue", "update", QUEUE], flags].concat());
    let of_senders = "senders that declare retry_limit still send their own value, which takes precedence";
    let of_tasks = "the heartbeat declared by 1 task takes precedence";
    for (change, caveat) in [("retry_limit=7", of_senders), ("heartbeat=1m", of_tasks)] {
        let ran = update(&["--set", change]);
        assert_eq!((ran.code, ran.stderr), (Some(0), format!("warning: {caveat}\n")));
    }
    update(&["--rate-limit", "none"]).done();
    let overridden = [
        "retry_limit 7 (overrides the declared 0)",
        "heartbeat 1m (overrides the default)",
        "rate_limit none (overrides the declared 5/1m)",
    ];
    assert_shows(&server, &overridden);
    assert_shows(&server, &[of_senders, of_tasks]);

    assert!(update(&["--reset", "retries"]).failed(1).contains("retry_limit"));
    let queue = server.json_one("job-queue-update", &[QUEUE, "--reset", "retry_limit,rate_limit"]);
    assert_eq!(queue["declaration"]["overrides"], json!(["heartbeat"]));
    update(&["--reset", "heartbeat"]).done();
    assert_shows(&server, &declared);
}
