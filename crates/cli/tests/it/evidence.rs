//! Errors and attempts on the command line: how they are recorded, explained, grouped and retried.

use serde_json::{Value, json};

use crate::jobs;
use crate::process::Server;

const QUEUE: &[&str] = &["mail"];
const GROUP: &[&str] = &["--topic", "news", "--group", "billing"];
/// Fails with an error that depends on the payload.
const FAILING: &str = r#"n=$(cat); echo starting >&2
    if [ "$n" = 3 ]; then printf '\033[31mdisk full\033[0m\n' >&2; else echo "no user 100$n" >&2; fi; exit 3"#;

/// Starts a server whose queue and group allow one attempt, and then do as `policy` says.
fn server(policy: &str) -> (tempfile::TempDir, Server) {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(&directory.path().join("data"));
    let policies = ["--set", "max_deliveries=1", "--set", policy];
    server.run(&["queue", "create", "failed"]).done();
    server.run(&[&["queue", "create", "mail"], &policies[..]].concat()).done();
    server.run(&["topic", "create", "news"]).done();
    server.run(&[&["group", "create", "billing", "--topic", "news"], &policies[..]].concat()).done();
    (directory, server)
}

fn send(server: &Server, source: &[&str], data: &str) -> String {
    server.run(&[&["send"], &source[..source.len().min(2)], &[data]].concat()).done().trim_end().to_owned()
}

fn text(server: &Server, command: &[&str], source: &[&str], more: &[&str]) -> String {
    server.run(&[command, source, more].concat()).done()
}

fn one(server: &Server, command: &str, source: &[&str], more: &[&str]) -> Value {
    server.json_one(command, &[source, more].concat())
}

/// Runs a failing command on all messages, and returns the worker's stderr.
fn fail(server: &Server, source: &[&str], exec: &str) -> String {
    let ran = server.run(&[&["work"], source, &["--drain", "--exec", exec]].concat());
    assert_eq!(ran.code, Some(4), "{ran:?}");
    ran.stderr
}

#[test]
fn failures_are_explained_grouped_retried_and_deleted() {
    let (_directory, server) = server("at_limit=dead_letter_set");
    for source in [QUEUE, GROUP] {
        let ids = ["1", "2", "3"].map(|data| send(&server, source, data));
        assert_eq!(fail(&server, source, FAILING).matches("no user 1001").count(), 1, "stderr is shown once");
        let attempts = one(&server, "message-show", source, &[&ids[2]])["attempts"].take();
        assert_eq!(attempts[0]["error"], "exit code 3: disk full\nstarting\ndisk full");
        for command in [&["message", "show"][..], &["why"]] {
            let shown = text(&server, command, source, &[&ids[2]]);
            assert!(
                shown.contains("\nattempt 1 in ") && shown.contains("\n    exit code 3: disk full\n"),
                "{shown}"
            );
        }
        let why = one(&server, "why", source, &[&ids[2]]);
        assert_eq!((&why["reason"], &why["attempts"]), (&json!("dead"), &attempts));
        let why = text(&server, &["why"], source, &[]);
        assert!(why.contains("`millpond dead errors ") && why.contains("exit code 3: disk full"), "{why}");
        assert!(text(&server, &["dead", "list"], source, &[]).contains("exit code 3: no user 1002"));

        let table = text(&server, &["dead", "errors"], source, &[]);
        assert!(table.lines().count() == 4 && table.contains("examined 3 messages"), "{table}");
        assert!(text(&server, &["dead", "errors"], source, &["--max", "2"]).contains("only the oldest 2"));
        let found = one(&server, "dead-errors", source, &[]);
        let error = found["groups"][0]["error_id"].as_str().expect("an ID");
        assert!(text(&server, &["dead", "errors"], source, &["--error", error]).contains(&ids[1]));
        let retry = [&["dead", "retry"], source, &["--error", error, "--yes"]].concat();
        assert!(server.run(&retry[..retry.len() - 1]).failed(2).contains("add --yes"));
        assert_eq!(server.run(&retry).done(), "retried 2 dead letters\n");
        assert!(server.run(&retry).failed(1).contains("`millpond dead errors "));
        assert_eq!(server.json("peek", source).len(), 2);
        assert_eq!(one(&server, "dead-delete", source, &["--yes"])["affected_count"], 1);
        assert!(server.json("dead-list", source).is_empty());
    }
}

#[test]
fn why_reports_lost_messages_instead_of_asking_for_new_ones() {
    for (policy, kind, advice) in [
        ("dead_letter_queue=failed", "moved", "`millpond dead retry failed`"),
        ("at_limit=drop", "dropped", "set at_limit to dead_letter_set"),
    ] {
        let (_directory, server) = server(policy);
        for source in [QUEUE, GROUP] {
            send(&server, source, "1");
            fail(&server, source, FAILING);
            let why = one(&server, "why", source, &[]);
            assert_eq!((&why["reason"], &why["losses"][0]["kind"]), (&json!("empty"), &json!(kind)), "{why}");
            assert!(why["advice"].as_str().is_some_and(|own| own.contains(advice)), "{why}");
            let shown = text(&server, &["why"], source, &[]);
            assert!(
                shown.contains(kind) && shown.contains(advice) && !shown.contains("millpond send"),
                "{shown}"
            );
        }
        assert!(server.run(&["queue", "show", "mail"]).done().contains("see `millpond why mail`"));
        if kind == "moved" {
            assert!(server.run(&["why", "failed"]).done().contains("`millpond dead errors failed`"));
            assert_eq!(server.json_one("dead-retry", &["failed", "--yes"])["affected_count"], 2);
            assert_eq!([QUEUE, GROUP].map(|source| server.json("peek", source).len()), [1, 1]);
        }
    }
}

#[test]
fn a_nack_records_its_error_as_text_and_survives_a_long_one() {
    let (_directory, server) = server("at_limit=dead_letter_set");
    let nack = |error: &str| {
        let id = send(&server, QUEUE, "1");
        let leased = server.run(&["lease", "mail", "--json"]).done();
        let ran = server.feed(&["nack", "mail", "-", "--error", error], &leased);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        (ran.stderr, server.run(&["why", "mail", &id]).done())
    };
    let (warning, why) = nack("-1: a\u{1b}[2J");
    assert!(warning.is_empty() && why.contains("\n    -1: a [2J\n"), "{why}");
    let (warning, why) = nack(&"x".repeat(3_000));
    assert!(warning.contains("--error has 3000 bytes; only the first 2048"), "{warning}");
    assert!(why.contains(&format!(" {}\n", "x".repeat(2_048))), "{why}");
    let frames = "  File \"a.py\"\n".repeat(200);
    let (_, why) = nack(&format!("Traceback (most recent call last):\n{frames}IndexError: deep"));
    assert!(why.contains("\n    IndexError: deep\n    Traceback"), "{why}");
}

#[test]
fn advice_follows_dead_letters_to_where_they_are() {
    let (_directory, server) = server("at_limit=dead_letter_set");
    let own = send(&server, QUEUE, "1");
    fail(&server, QUEUE, "false");
    server.run(&["queue", "update", "mail", "--set", "dead_letter_queue=failed"]).done();
    for more in [&[][..], &[own.as_str()]] {
        let why = text(&server, &["why"], QUEUE, more);
        assert!(why.contains("`millpond dead retry mail`") && !why.contains("replay"), "{why}");
    }
    let retry = || server.run(&["dead", "retry", "mail", "--yes"]).done();
    assert_eq!(retry(), "retried 1 dead letter\n");

    fail(&server, QUEUE, "false");
    assert!(retry().ends_with("run `millpond dead retry failed`\n"));
    let advice = one(&server, "why", &["failed"], &[])["advice"].to_string();
    assert!(advice.starts_with("\"see why they failed with `millpond dead errors failed`"), "{advice}");
    assert!(server.run(&["dead", "list", "failed"]).stderr.contains("`millpond dead errors failed`"));

    server.run(&["queue", "create", "other"]).done();
    server.run(&["queue", "redrive", "failed", "--to", "other", "--yes"]).done();
    assert!(text(&server, &["why"], QUEUE, &[&own]).contains(&format!("`millpond why other {own}`")));
    assert_eq!(one(&server, "why", &["other"], &[&own])["reason"], "ready");
    assert!(text(&server, &["why"], QUEUE, &[]).contains("if the moved messages are still in failed"));
}

#[test]
fn a_group_is_replayed_and_purged_and_so_is_its_topic() {
    let (_directory, server) = server("at_limit=dead_letter_set");
    let named = ["billing", "--topic", "news"];
    let ids = ["1", "2", "3"].map(|data| send(&server, GROUP, data));
    fail(&server, GROUP, "false");
    assert_eq!(server.json_one("group-show", &named)["status"]["dead_letter_count"], "3");
    assert!(server.run(&["group", "list", "--topic", "news"]).done().contains("  3     all dead"));
    assert_eq!(text(&server, &["message", "show"], GROUP, &[&ids[1], "--data"]), "2");
    assert_eq!(one(&server, "message-delete", GROUP, &[&ids[0], "--yes"])["deleted"], true);
    assert_eq!(one(&server, "group-replay", &named, &["--message", &ids[1], "--yes"])["replayed_count"], "1");
    assert_eq!(one(&server, "peek", GROUP, &[])["message_id"], ids[1]);
    assert_eq!(one(&server, "group-purge", &named, &["--target", "all", "--yes"])["purged_count"], "2");
    assert!(server.run(&["topic", "purge", "--help"]).done().contains("pending retries and dead letters"));
    assert_eq!(server.json_one("topic-purge", &["news", "--yes"])["purged_count"], "3");

    let create = |more: &[&str]| one(&server, "group-create", &["--topic", "news"], more)["spec"].take();
    assert_eq!(create(&["a", "--at-limit", "drop"])["at_limit"], "drop");
    assert!(
        create(&["b", "--dead-letter-queue", "failed"])["dead_letter_queue"].to_string().contains("failed")
    );
    for line in [
        "group create c --topic news --at-limit drop --set at_limit=drop",
        "group create c --topic news --at-limit drop --dead-letter-queue failed",
        "group purge billing --topic news",
        "topic purge news",
        "peek mail --group billing",
        "dead delete mail --topic news --group billing --yes",
        "message show --topic news --group billing",
        "message show mail msg_1 --group billing",
        "why mail msg_1 --topic news --group billing",
    ] {
        assert_eq!(server.run(&line.split(' ').collect::<Vec<_>>()).code, Some(2), "{line}");
    }
}

#[test]
fn a_failed_job_is_explained_and_retried_by_its_error() {
    let (_directory, server) = jobs::server(&["--set", "retry_limit=0"]);
    let id = jobs::send(&server, &["3"]);
    assert_eq!(server.run(&["job", "work", jobs::QUEUE, "--drain", "--", "sh", "-c", FAILING]).code, Some(4));
    assert_eq!(
        jobs::show(&server, &id)["attempts"][0]["error"],
        "exit code 3: disk full\nstarting\ndisk full"
    );
    assert!(server.run(&["job", "show", jobs::QUEUE, &id]).done().contains("\n    exit code 3: disk full\n"));
    let why = server.json_one("why", &[jobs::QUEUE, &id]);
    assert!(why["reason"] == "dead" && why["advice"].to_string().contains("millpond job retry"), "{why}");
    assert_eq!(server.json_one("why", &[jobs::QUEUE])["last_failure"]["error"], "exit code 3: disk full");
    assert_eq!(server.json_one("dead-errors", &[jobs::QUEUE])["groups"][0]["messages"][0]["job_id"], id);
    assert!(server.run(&["dead", "list", jobs::QUEUE]).done().contains("msg_"));
    assert_eq!(server.json_one("dead-retry", &[jobs::QUEUE, "--yes"])["affected_count"], 1);
    assert_eq!(jobs::show(&server, &id)["state"], "retry");
}

#[test]
fn why_does_not_advise_replaying_damaged_messages() {
    let url = crate::mock::serve(|request| match request {
        _ if request.contains(":why ") => (200, r#"{"why": {"reason": "all_dead", "detail": "1 is dead"}}"#),
        _ if request.contains("/dead-letters") => (
            200,
            r#"{"messages": [{"message_id": "msg_1", "state": "dead", "send_time": "2026-10-07T12:30:00Z",
                "event": {"id": "1", "source": "/millpond", "type": "millpond.damaged"}}]}"#,
        ),
        _ if request.contains("/queues/mail ") => (
            200,
            r#"{"name": "queues/mail", "uid": "1", "spec": {}, "meta": {"generation": "1", "etag": "1",
                "create_time": "2026-10-07T12:30:00Z", "update_time": "2026-10-07T12:30:00Z"},
                "status": {"observed_generation": "1", "ready_count": "0", "delayed_count": "0",
                "leased_count": "0", "dead_letter_count": "1", "finished_count": "0", "paused": false}}"#,
        ),
        _ => (404, r#"{"status": 404, "code": "not_found"}"#),
    });
    let mut command = crate::process::millpond();
    let why =
        crate::process::Ran::of(crate::process::run(command.args(["why", "mail", "--server", &url]))).done();
    assert!(why.contains("damaged payloads cannot be delivered") && !why.contains("replay"), "{why}");
}
