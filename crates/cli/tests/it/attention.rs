//! `millpond why` without a queue, and the errors that lists and pages show.

use serde_json::json;

use crate::jobs::{QUEUE, fetch, send, server};

#[test]
fn a_bare_why_explains_what_needs_attention_with_the_urgent_first() {
    let (_directory, server) = server(&["--policy", "key_strict_fifo"]);
    server.run(&["queue", "create", "healthy"]).done();
    let ran = server.run(&["why"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (Some(0), ""));
    assert_eq!(ran.stderr, "no queue or group needs attention\n");
    assert!(server.json("why", &[]).is_empty());

    server.run(&["topic", "create", "news"]).done();
    server.run(&["group", "create", "billing", "--topic", "news"]).done();
    server.run(&["group", "pause", "billing", "--topic", "news"]).done();
    server.feed(&["job", "send", QUEUE, "--file", "-", "--singleton-key", "k"], "1\n2\n").done();
    server.json_one("job-fail", &[QUEUE, &fetch(&server, &[]), "--terminal"]);
    let listed = server.json("why", &[]);
    let [blocked, paused] = listed.as_slice() else { panic!("{listed:?}") };
    assert_eq!(
        json!([blocked["queue"], blocked["reason"], blocked["urgent"]]),
        json!([QUEUE, "key_blocked", ["stalled"]])
    );
    assert_eq!(
        json!([paused["group"], paused["urgent"], paused["attention"]]),
        json!(["billing", [], ["paused"]])
    );
    let (text, alone) = (server.run(&["why"]).done(), server.run(&["why", QUEUE]).done());
    assert!(text.starts_with(&format!("{QUEUE}: urgent: stalled\n{alone}")), "{text}");
    assert!(text.contains("\ngroup billing of topic news: needs attention: paused\n"), "{text}");
    assert_eq!(server.run(&["why", "--group", "billing"]).code, Some(2));
}

#[test]
fn failed_jobs_are_listed_with_their_errors_and_without_bidirectional_controls() {
    let (_directory, server) = server(&[]);
    let id = send(&server, &["\"a\u{202e}b\""]);
    let error = json!({ "name": "TypeError", "message": "no\u{202e}user", "stack": "at f" }).to_string();
    server.json_one("job-fail", &[QUEUE, &fetch(&server, &[]), "--terminal", "--output", &error]);
    for words in [&["job", "list", QUEUE, "--state", "failed"][..], &["job", "list", "--state", "failed"]] {
        let table = server.run(words).done();
        assert!(table.contains(" OR ERROR\n") && table.ends_with("  TypeError: no user\n"), "{table}");
    }
    for words in [
        &["job", "list", QUEUE][..],
        &["job", "show", QUEUE, &id],
        &["dead", "list", QUEUE],
        &["dead", "errors", QUEUE],
        &["why"],
        &["why", QUEUE, &id],
    ] {
        for format in [&[][..], &["--json"]] {
            let printed = server.run(&[words, format].concat()).done();
            assert!(printed.contains("user") && !printed.contains('\u{202e}'), "{words:?}: {printed}");
        }
    }
    assert_eq!(server.run(&["job", "show", QUEUE, &id, "--data"]).done(), "\"a\u{202e}b\"");
}

#[test]
fn a_job_without_its_output_shows_why() {
    let (_directory, server) = server(&[]);
    let id = send(&server, &[]);
    fetch(&server, &[]);
    let body = json!({ "jobs": [{ "id": id, "output_error": "it is a BigInt" }] });
    let (status, response) = server.post(&format!("/v1/jobQueues/{QUEUE}:complete"), &body);
    assert_eq!(status, 200, "{response}");
    let page = server.run(&["job", "show", QUEUE, &id]).done();
    assert!(page.lines().any(|line| line.starts_with("output error ") && line.ends_with("BigInt")), "{page}");
    assert_eq!(server.json_one("job-show", &[QUEUE, &id])["output_error"], "it is a BigInt");
}

#[test]
fn a_notification_shows_why_its_job_has_no_output() {
    let (_directory, server) = server(&[]);
    server.json_one("job-queue-create", &["done"]);
    let id = send(&server, &["--set", "on_complete=done"]);
    fetch(&server, &[]);
    let body = json!({ "jobs": [{ "id": id, "output_error": "it is a BigInt" }] });
    let (status, response) = server.post(&format!("/v1/jobQueues/{QUEUE}:complete"), &body);
    assert_eq!(status, 200, "{response}");
    assert_eq!(server.json_one("job-list", &["done"])["source"]["output_error"], "it is a BigInt");
}
