//! A worker whose command cannot run stops, and the backlog is kept.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;

use crate::jobs::{self, QUEUE};

#[test]
fn work_keeps_the_messages() {
    let (directory, server) = jobs::server(&[]);
    let plain = directory.path().join("not-executable").display().to_string();
    std::fs::write(&plain, "#!/bin/sh\n").unwrap();
    let work = |queue, exec: &str| server.run(&["work", queue, "--exec", exec, "--drain"]);
    let counts = |queue| {
        let status = &server.json_one("queue-show", &[queue])["status"];
        json!([status["ready_count"], status["delayed_count"], status["dead_letter_count"]])
    };
    for (queue, deliveries) in [("once", "max_deliveries=1"), ("twice", "max_deliveries=2")] {
        server.run(&["queue", "create", queue, "--set", deliveries]).done();
        server.feed(&["send", queue, "-"], "1\n2\n3\n").done();
    }
    let script = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path.display().to_string()
    };
    for (exec, why) in [
        (&*script("crlf", "#!/bin/sh\r\n"), "ends in CRLF"),
        (&script("missing", "#!/no/such -e\n"), "its interpreter /no/such"),
        (&script("env", "#!/usr/bin/env nosuch\n"), "it is not in PATH"),
        ("./no-such --flag", "./no-such cannot be run: No such file"),
        ("no-such-program", "it is not in PATH"),
        (&plain, "Permission denied"),
        ("/", "it is a directory"),
        ("echo 'unclosed", "--exec is not valid"),
    ] {
        let stderr = work("once", exec).failed(3);
        assert!(stderr.contains(why), "{stderr}");
    }
    assert_eq!(work("once", "").code, Some(2));
    assert_eq!(counts("once"), json!(["3", "0", "0"]));

    for (exec, why) in
        [("true; ./no-such", "was not found"), (&format!("true; {plain}"), "is not executable")]
    {
        let ran = work("twice", exec);
        assert!(ran.code == Some(3) && ran.stderr.contains(why), "{ran:?}");
    }
    assert_eq!(counts("twice"), json!(["1", "2", "0"]));
}

#[test]
fn job_work_spends_an_attempt_only_if_the_command_started() {
    let (directory, server) = jobs::server(&["--set", "retry_limit=0"]);
    let plain = directory.path().join("not-executable").display().to_string();
    std::fs::write(&plain, "#!/bin/sh\n").unwrap();
    let id = jobs::send(&server, &[]);
    for command in [&["./no-such"][..], &[&plain]] {
        let ran = server.run(&[&["job", "work", QUEUE, "--drain", "--"], command].concat());
        assert_eq!(ran.code, Some(3), "{ran:?}");
    }
    assert_eq!(server.run(&["job", "work", QUEUE, "--drain", "--", "true"]).code, Some(0));
    let job = jobs::show(&server, &id);
    assert_eq!((&job["state"], &job["retry_count"]), (&json!("completed"), &json!(0)));

    let ids = [jobs::send(&server, &[]), jobs::send(&server, &[])];
    assert_eq!(server.run(&["job", "work", QUEUE, "--drain", "--", "sh", "-c", "./no-such"]).code, Some(3));
    assert_eq!(ids.map(|id| jobs::show(&server, &id)["state"].clone()), ["failed", "created"]);
}
