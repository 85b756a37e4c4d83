//! The general commands on a job queue, and their job-only flags.

use serde_json::{Value, json};

use crate::jobs::{QUEUE, send, server, show};
use crate::process::Server;
use crate::schema;

/// Sends a job, fails it for good, and returns its UUID.
pub(crate) fn failed_job(server: &Server, arguments: &[&str]) -> String {
    let id = send(server, arguments);
    server.run(&["job", "fail", QUEUE, &id, "--terminal"]).done();
    id
}

pub(crate) fn message_id(server: &Server, id: &str) -> String {
    show(server, id)["message_id"].as_str().unwrap().to_owned()
}

fn states(server: &Server) -> Vec<Value> {
    server.json("job-list", &[QUEUE]).iter().map(|job| job["state"].clone()).collect()
}

#[test]
fn send_uses_the_job_api_only_with_a_job_only_flag() {
    let (_directory, server) = server(&[]);
    let plain = server.run(&["send", QUEUE, "1", "--priority", "4", "--delay", "1h"]).done();
    assert!(plain.starts_with("msg_"), "{plain}");
    assert_eq!(show(&server, plain.trim_end())["priority"], 4);

    let words = ["send", QUEUE, "2", "--dedup-key", "k", "--priority", "-5", "--set", "retry_limit=9"];
    let id = server.run(&words).done();
    let job = show(&server, id.trim_end());
    assert_eq!(json!([job["id"], job["priority"], job["retry_limit"]]), json!([id.trim_end(), -5, 9]));
    assert!(server.run(&words).failed(1).contains("duplicate_key"));

    let lines = server.feed(&["send", QUEUE, "-", "--group", "acme", "--json"], "1\n2\n").done();
    assert_eq!(schema::check("job-send", &lines).len(), 2);
    assert_eq!(
        server.run(&["send", QUEUE, "[1, 2, 3]", "--split", "--group", "a"]).done().lines().count(),
        3
    );
    assert!(server.feed(&["send", QUEUE, "-", "--wait"], "1\n2\n").failed(2).contains("--wait"));
}

#[test]
fn a_flag_that_does_not_apply_is_named_and_changes_nothing() {
    let (_directory, server) = server(&[]);
    server.run(&["queue", "create", "mail"]).done();
    let id = failed_job(&server, &[]);
    for (line, flag) in [
        ("send mail 1 --dedup-key k", "--dedup-key"),
        ("send QUEUE 1 --dedup-key k --ttl 1h", "--ttl"),
        ("send QUEUE 1 --group g --type message", "--type"),
        ("send --topic news 1 --wait", "--topic"),
        ("work mail --exec true --group-limit 1", "--group-limit"),
        ("work --topic news --group g --exec true --min-priority 1", "--topic"),
        ("work QUEUE --exec true --visibility-timeout 1m", "--visibility-timeout"),
        ("queue create new --policy short --label a=b", "--label"),
        ("queue create new --set retry_limit=1 --validate-only", "--validate-only"),
        ("queue create new --rate-limit 1/1s --set max_deliveries=1", "--set max_deliveries"),
        ("queue update mail --rate-limit 1/1s", "--rate-limit"),
        ("queue update mail --set retry_limit=1", "--set retry_limit"),
        ("queue update QUEUE --set visibility_timeout=1m", "--set visibility_timeout"),
        ("queue update QUEUE --unset retry_limit", "--unset retry_limit"),
        ("queue update QUEUE --set retention=1h --label a=b", "--label"),
        ("queue redrive QUEUE --since 1h --yes", "--since"),
        ("queue replay mail --message JOB --yes", "the job ID"),
    ] {
        let line = line.replace("QUEUE", QUEUE).replace("JOB", &id);
        let error = server.run(&line.split(' ').collect::<Vec<_>>()).failed(2);
        assert!(error.contains(&format!("cannot use {flag}")), "{line}: {error}");
    }
    assert_eq!((server.json("queue-list", &[]).len(), states(&server)), (2, vec![json!("failed")]));
    assert!(server.json("peek", &["mail"]).is_empty());
}

#[test]
fn queue_create_and_update_take_job_options_and_limits() {
    let (_directory, server) = server(&[]);
    let spec = || server.json_one("job-queue-show", &["Mail"])["spec"].clone();
    let create =
        "queue create Mail --set retry_delay=1m --set retention=2d --set concurrency_max=3 --annotation a=b";
    assert_eq!(server.run(&create.split(' ').collect::<Vec<_>>()).done(), "created job queue Mail\n");
    let created = spec();
    assert_eq!(
        json!([
            created["retry_delay"],
            created["retention"],
            created["concurrency_max"],
            created["annotations"]
        ]),
        json!(["60s", "172800s", 3, { "a": "b" }])
    );
    server.run(&["queue", "update", "Mail", "--set", "retention=1h"]).done();
    server.run(&["queue", "update", "Mail", "--set", "heartbeat=30s", "--rate-limit", "5/1m"]).done();
    assert_eq!(
        json!([spec()["retention"], spec()["heartbeat"], spec()["rate_limit"]["max"]]),
        json!(["3600s", "30s", 5])
    );
    let updated = server.run(&["queue", "update", "Mail", "--unset", "heartbeat", "--json"]).done();
    assert!(schema::check("job-queue-update", &updated)[0]["spec"]["heartbeat"].is_null());

    server.run(&["queue", "create", "keys", "--policy", "exclusive"]).done();
    assert_eq!(server.json_one("job-queue-show", &["keys"])["spec"]["policy"], "exclusive");
    assert_eq!(
        server.run(&["queue", "create", "mail", "--set", "retention=2d"]).done(),
        "created queue mail\n"
    );
}

#[test]
fn queue_purge_removes_queued_or_failed_jobs_and_keeps_the_rest() {
    let (_directory, server) = server(&[]);
    send(&server, &[]);
    server.json_one("job-fetch", &[QUEUE]);
    let fill = || (failed_job(&server, &[]), send(&server, &[]), send(&server, &["--delay", "1h"]));
    fill();
    server.run(&["queue", "purge", QUEUE]).failed(2);
    assert_eq!(server.run(&["queue", "purge", QUEUE, "--yes"]).done(), "removed 2 jobs\n");
    assert_eq!(states(&server), ["active", "failed"]);
    fill();
    assert_eq!(
        server.json_one("queue-purge", &[QUEUE, "--target", "dead-letters", "--yes"])["purged_count"],
        "2"
    );
    fill();
    assert_eq!(server.json_one("queue-purge", &[QUEUE, "--target", "all", "--yes"])["purged_count"], "5");
    assert_eq!(states(&server), ["active"]);
}

#[test]
fn queue_replay_retries_the_selected_failed_jobs() {
    let (_directory, server) = server(&[]);
    let ids = [(); 4].map(|()| failed_job(&server, &[]));
    let replay = |more: &[&str]| {
        server.json_one("queue-replay", &[&[QUEUE, "--yes"], more].concat())["replayed_count"].clone()
    };
    assert_eq!(replay(&["--until", "2000-01-01T00:00:00Z"]), "0");
    assert_eq!(replay(&["--since", "2999-01-01T00:00:00Z"]), "0");
    assert_eq!(replay(&["--message", &ids[0]]), "1");
    assert_eq!(replay(&["--message", &message_id(&server, &ids[2])]), "1");
    assert_eq!(states(&server), ["retry", "failed", "retry", "failed"]);
    assert_eq!(server.run(&["queue", "replay", QUEUE, "--yes"]).done(), "retried 2 failed jobs\n");
}

#[test]
fn queue_replay_skips_the_jobs_that_the_policy_refuses() {
    let (_directory, server) = server(&["--policy", "exclusive"]);
    for key in ["a", "a", "b"] {
        failed_job(&server, &["--singleton-key", key]);
    }
    let ran = server.run(&["queue", "replay", QUEUE, "--yes"]);
    assert!(ran.code == Some(0) && ran.stderr.contains("skipped 1 failed job"), "{ran:?}");
    assert_eq!(states(&server), ["retry", "failed", "retry"]);
}

#[test]
fn queue_redrive_and_dead_retry_return_the_copies_in_a_dead_letter_queue() {
    let (_directory, server) = server(&[]);
    server.run(&["job-queue", "create", "dead"]).done();
    for _ in 0..3 {
        failed_job(&server, &["--set", "dead_letter=dead"]);
    }
    server.run(&["job", "send", "dead"]).done();
    let copies = server.json("job-list", &["dead"]);
    let copy = |index: usize| copies[index]["message_id"].as_str().unwrap();
    let moved = server.json_one("queue-redrive", &["dead", "--message", copy(0), "--yes"]);
    assert_eq!(moved, json!({ "redriven_count": "1", "skipped_count": "0" }));
    assert_eq!(server.json_one("dead-retry", &["dead", "--job", copy(1), "--yes"])["affected_count"], 1);
    // A job that is gone must not select all jobs.
    assert_eq!(
        server.run(&["queue", "redrive", "dead", "--message", copy(0), "--yes"]).done(),
        "moved 0 jobs\n"
    );
    // The job that was sent to it is not a dead letter.
    assert_eq!(server.run(&["queue", "redrive", "dead", "--to", QUEUE, "--yes"]).done(), "moved 1 job\n");
    assert_eq!(server.json("job-list", &["dead"]).len(), 1);
}

#[test]
fn a_notification_is_not_a_dead_letter() {
    let (_directory, server) = server(&[]);
    server.run(&["job-queue", "create", "done"]).done();
    let id = send(&server, &["--set", "on_complete=done"]);
    server.run(&["job", "cancel", QUEUE, &id]).done();
    let notification = server.json_one("job-list", &["done"]);
    server.run(&["dead", "retry", "done", "--job", notification["id"].as_str().unwrap(), "--yes"]);
    assert_eq!(server.run(&["queue", "redrive", "done", "--yes"]).done(), "moved 0 jobs\n");
    assert_eq!(states(&server), ["cancelled"]);
}

#[test]
fn dead_retry_and_delete_select_dead_letters_of_a_plain_queue_by_id() {
    let (_directory, server) = server(&[]);
    server.run(&["queue", "create", "mail", "--set", "max_deliveries=1"]).done();
    let ids = ["1", "2"].map(|data| server.run(&["send", "mail", data]).done().trim_end().to_owned());
    assert_eq!(server.run(&["work", "mail", "--drain", "--", "false"]).code, Some(4));
    assert_eq!(
        server.run(&["dead", "retry", "mail", "--message", &ids[0], "-y"]).done(),
        "retried 1 dead letter\n"
    );
    let ran = server.run(&["dead", "delete", "mail", "--message", &ids[0], "--message", &ids[1], "-y"]);
    assert_eq!(ran.stdout, "deleted 1 dead letter\n");
    assert!(ran.failed(1).contains(&ids[0]));
    assert_eq!(server.json_one("peek", &["mail"])["message_id"], ids[0]);
}

#[test]
fn both_worker_commands_take_both_syntaxes_on_a_job_queue() {
    let (_directory, server) = server(&[]);
    for worker in [&["work"][..], &["job", "work"]] {
        for command in [&["--exec", "cat | cat"][..], &["--", "cat"]] {
            let id = send(&server, &["7"]);
            let lines = server.run(&[worker, &[QUEUE, "--drain", "--json"], command].concat());
            assert!(lines.code == Some(0) && !lines.stderr.contains("unsuited"), "{lines:?}");
            assert_eq!(schema::check("job-work", &lines.stdout)[0]["job_id"], id);
            assert_eq!(show(&server, &id)["output"], 7);
        }
        for wrong in [&[][..], &["--exec", "true", "--", "true"]] {
            assert_eq!(server.run(&[worker, &[QUEUE], wrong].concat()).code, Some(2));
        }
    }
    let id = send(&server, &["--set", "retry_limit=0"]);
    assert_eq!(
        server.run(&["work", QUEUE, "--drain", "--min-priority", "0", "--exec", "exit 1"]).code,
        Some(4)
    );
    assert_eq!(show(&server, &id)["state"], "failed");
}

#[test]
fn work_runs_a_program_without_a_shell_and_checks_it_before_leasing() {
    let (_directory, server) = server(&[]);
    server.run(&["queue", "create", "mail", "--set", "max_deliveries=1"]).done();
    server.run(&["send", "mail", "1"]).done();
    for program in ["./no-such", "no-such", "exit"] {
        assert!(server.run(&["work", "mail", "--drain", "--", program]).failed(3).contains("cannot be run"));
    }
    assert_eq!(server.run(&["work", "mail", "--drain", "--", "echo", "$HOME; a"]).stdout, "$HOME; a\n");
}

#[test]
fn a_job_queue_is_paused_and_resumed_but_a_plain_queue_is_refused() {
    let (_directory, server) = server(&[]);
    send(&server, &[]);
    assert_eq!(server.json_one("job-queue-pause", &[QUEUE])["status"]["paused"], true);
    assert!(server.json("job-fetch", &[QUEUE]).is_empty());
    assert_eq!(server.json_one("job-queue-resume", &[QUEUE])["status"]["paused"], false);
    for verb in ["pause", "resume"] {
        assert_eq!(
            server.run(&["queue", verb, QUEUE]).done(),
            server.run(&["job-queue", verb, QUEUE]).done()
        );
    }
    server.run(&["queue", "create", "mail"]).done();
    server.run(&["job-queue", "pause", "mail"]).failed(1);
    assert_eq!(server.json_one("queue-show", &["mail"])["status"]["paused"], false);
}
