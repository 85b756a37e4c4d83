//! Either form of a job's ID works in every command, and text has one name for each state.

use serde_json::json;

use crate::both_kinds::{failed_job, message_id};
use crate::jobs::{QUEUE, fetch, send, server, show};
use crate::schema;

#[test]
fn the_job_commands_accept_the_message_id_that_send_prints() {
    let (_directory, server) = server(&[]);
    let sent = server.run(&["send", QUEUE, "1"]).done();
    let (message, later) = (sent.trim_end(), send(&server, &["--delay", "1h"]));
    let id = show(&server, message)["id"].as_str().unwrap().to_owned();
    assert!(server.run(&["job", "show", QUEUE, message]).done().contains(&id));
    assert_eq!(server.json_one("job-list", &[QUEUE, "--after", message])["id"], later);
    assert_eq!(server.json_one("job-update", &[QUEUE, message, "--priority", "1"])["ids"], json!([id]));
    let change = |command, job: &str, more: &[&str]| {
        assert_eq!(
            server.json_one(command, &[&[QUEUE, job], more].concat())["ids"],
            json!([id]),
            "{command}"
        );
    };
    let lease = || fetch(&server, &[]).replace(&id, message);
    change("job-cancel", message, &[]);
    change("job-resume", message, &[]);
    let first = lease();
    change("job-report", &first, &["--progress", "1"]);
    change("job-release", &first, &[]);
    change("job-fail", &lease(), &["--terminal"]);
    change("job-retry", message, &[]);
    let last = lease();
    server.run(&["job", "complete", QUEUE, &first]).failed(1);
    change("job-complete", &last, &[]);
    change("job-delete", message, &["--yes"]);

    let ran = server.run(&["job", "cancel", QUEUE, message, &later, "--json"]);
    assert_eq!(
        schema::check("job-cancel", &ran.stdout),
        [json!({ "ids": [later], "skipped_ids": [message] })]
    );
    ran.failed(1);
}

#[test]
fn the_message_commands_accept_either_id() {
    let (_directory, server) = server(&[]);
    for by_uuid in [true, false] {
        let uuid = failed_job(&server, &["[1.50]"]);
        let message = message_id(&server, &uuid);
        let id = if by_uuid { &uuid } else { &message };
        assert_eq!(server.json_one("message-show", &[QUEUE, id])["message_id"], message);
        assert_eq!(server.run(&["message", "show", QUEUE, id, "--data"]).done(), "[1.50]");
        assert_eq!(server.json_one("why", &[QUEUE, id])["job_id"], uuid);
        assert_eq!(server.json_one("dead-retry", &[QUEUE, "--job", id, "--yes"])["affected_count"], 1);
        server.run(&["dead", "delete", QUEUE, "--job", id, "--yes"]).failed(1);
        let lease = fetch(&server, &[]);
        assert!(server.run(&["message", "delete", QUEUE, id, "--yes"]).failed(1).contains("it is active"));
        server.run(&["job", "release", QUEUE, &lease]).done();
        let deleted = server.json_one("message-delete", &[QUEUE, id, "--yes"]);
        assert_eq!(deleted, json!({ "message_id": message, "deleted": true }));
        server.run(&["message", "delete", QUEUE, id, "--yes"]).failed(1);
    }
    let id = failed_job(&server, &[]);
    assert_eq!(
        server.run(&["dead", "delete", QUEUE, "--job", &id, "--yes"]).done(),
        "deleted 1 failed job\n"
    );
    assert!(server.json("job-list", &[QUEUE]).is_empty());
}

/// Returns the word after `first` on the line that starts with it.
#[track_caller]
fn after<'a>(text: &'a str, first: &str) -> &'a str {
    let words = text.lines().find_map(|line| line.strip_prefix(first)?.split_whitespace().next());
    words.unwrap_or_else(|| panic!("no {first} in {text}"))
}

#[test]
fn a_state_has_the_same_name_in_every_command() {
    let (_directory, server) = server(&[]);
    let text = |words: &[&str]| server.run(words).done();
    let active = send(&server, &[]);
    fetch(&server, &[]);
    let flow = json!([{ "ref": "a", "queue": QUEUE }, { "ref": "b", "queue": QUEUE, "depends_on": ["a"] }]);
    let flow =
        schema::check("job-flow", &server.feed(&["job", "flow", "-", "--json"], &flow.to_string()).done());
    let [ready, blocked] = ["a", "b"].map(|name| flow[0]["ids"][name].as_str().unwrap().to_owned());
    for (id, name, peeked) in [
        (ready, "ready", "ready"),
        (send(&server, &["--delay", "1h"]), "deferred", "deferred"),
        (blocked, "blocked", "delayed"),
        (active, "active", "active"),
        (failed_job(&server, &[]), "failed", "failed"),
    ] {
        let listed = text(&["job", "list", QUEUE, "--state", name]);
        assert_eq!((after(&listed, &format!("{id}  {QUEUE}")), listed.lines().count()), (name, 2));
        assert_eq!(after(&text(&["job", "show", QUEUE, &id]), "status"), name);
        assert_eq!(after(&text(&["message", "show", QUEUE, &id]), "state"), name);
        assert_eq!(after(&text(&["peek", QUEUE, "--state", peeked]), &message_id(&server, &id)), name);
        assert!(text(&["queue", "show", QUEUE]).contains(&format!("1 {name}")));
        assert!(text(&["queue", "list"]).contains(&name.to_uppercase()));
    }
    for words in
        [&["dead", "list", QUEUE][..], &["dead", "errors", QUEUE], &["dead", "retry", QUEUE, "--yes"]]
    {
        let text = text(words);
        assert!(text.contains("failed") && !text.contains(" dead "), "{text}");
    }
}

#[test]
fn queue_list_shows_each_kind() {
    let (_directory, server) = server(&[]);
    server.run(&["queue", "create", "mail"]).done();
    failed_job(&server, &[]);
    server.run(&["job", "complete", QUEUE, &send(&server, &[]), "--include-queued"]).done();
    for words in [&["queue", "list"][..], &["queue"]] {
        let text = server.run(words).done();
        assert_eq!([after(&text, "mail"), after(&text, QUEUE)], ["plain", "job"]);
        assert!(text.ends_with("idle, has failed jobs\n"), "{text}");
    }
    assert_eq!(server.json("queue-list", &[]).len(), 2);
}

#[test]
fn durations_are_shown_in_units() {
    let (_directory, server) = server(&["--rate-limit", "100/1h"]);
    let id = send(&server, &[]);
    for words in [&["job-queue", "show", QUEUE][..], &["queue", "show", QUEUE], &["job", "show", QUEUE, &id]]
    {
        let text = server.run(words).done();
        assert_eq!([after(&text, "retention"), after(&text, "expire_in")], ["14d", "15m"]);
    }
    assert_eq!(after(&server.run(&["job-queue", "show", QUEUE]).done(), "rate_limit"), "100/1h");
}

#[test]
fn a_list_without_a_queue_covers_all_and_takes_an_order_and_times() {
    let (_directory, server) = server(&[]);
    let first = send(&server, &[]);
    server.run(&["job-queue", "create", "other"]).done();
    server.run(&["job", "send", "other", r#""Needle""#]).done();
    server.run(&["job", "cancel", QUEUE, &first]).done();
    for (flags, queues) in [
        ("--created-after 1h", &[QUEUE, "other"][..]),
        ("--order newest", &["other", QUEUE]),
        ("--text needle", &["other"]),
        ("--finished-after 1h", &[QUEUE]),
        ("--finished-before 1h", &[]),
        ("--created-before 1h", &[]),
    ] {
        let found = server.json("job-list", &flags.split(' ').collect::<Vec<_>>());
        assert_eq!(found.iter().map(|job| job["queue"].clone()).collect::<Vec<_>>(), queues, "{flags}");
    }
    assert!(server.run(&["job", "list"]).done().contains("  TASK  "));
}
