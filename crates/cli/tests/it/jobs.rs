//! `job-queue`, `job`, `schedule` and `stats`, and the other commands on a job queue.

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::process::Server;
use crate::schema;

/// A name that no plain queue can have.
pub(crate) const QUEUE: &str = "Monthly_reports.v2~";

pub(crate) fn server(options: &[&str]) -> (tempfile::TempDir, Server) {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(&directory.path().join("data"));
    server.json_one("job-queue-create", &[&[QUEUE], options].concat());
    (directory, server)
}

/// Sends a job and returns its ID.
pub(crate) fn send(server: &Server, arguments: &[&str]) -> String {
    server.run(&[&["job", "send", QUEUE], arguments].concat()).done().trim_end().to_owned()
}

pub(crate) fn show(server: &Server, id: &str) -> Value {
    server.json_one("job-show", &[QUEUE, id])
}

/// Fetches a job and returns it as `ID@GENERATION`.
pub(crate) fn fetch(server: &Server, arguments: &[&str]) -> String {
    let table = server.run(&[&["job", "fetch", QUEUE], arguments].concat()).done();
    table.lines().nth(1).and_then(|row| row.split(' ').next()).expect("a job").to_owned()
}

#[test]
fn a_job_queue_is_created_updated_and_deleted() {
    let (_directory, server) =
        server(&["--policy", "stately", "--set", "heartbeat=1m", "--annotation", "a=b"]);
    let queue = server.json_one("job-queue-show", &[QUEUE]);
    assert_eq!((&queue["spec"]["policy"], &queue["spec"]["heartbeat"]), (&json!("stately"), &json!("60s")));
    let name = queue["name"].as_str().expect("a name");
    let spec = &server
        .json_one("job-queue-update", &[name, "--unset", "heartbeat", "--set", "retry_limit=7"])["spec"];
    assert_eq!(
        (&spec["heartbeat"], &spec["retry_limit"], &spec["annotations"]["a"]),
        (&Value::Null, &json!(7), &json!("b"))
    );
    assert_eq!(server.json("job-queue-list", &[]).len(), 1);
    assert!(server.run(&["job-queue", "list"]).done().contains("stately"));
    assert!(server.run(&["job-queue", "show", QUEUE]).done().contains("millpond job send"));
    server.run(&["job-queue", "update", QUEUE]).failed(2);
    for wrong in ["retry_limt=1", "retry_limit=-1", "heartbeat=soon"] {
        let ran = server.run(&["job-queue", "update", QUEUE, "--set", wrong]);
        assert!(ran.code == Some(2) && ran.stderr.contains(wrong), "{ran:?}");
    }
    server.json_one("job-queue-delete", &[QUEUE, "--yes"]);
    server.json_one("job-queue-delete", &[QUEUE, "--allow-missing"]);
    assert!(server.run(&["job", "send", QUEUE]).failed(1).contains("millpond job-queue create"));
}

#[test]
fn destructive_commands_need_confirmation() {
    let (_directory, server) = server(&[]);
    let id = send(&server, &[]);
    server.json_one("schedule-set", &[QUEUE, "0 0 29 2 *"]);
    for words in [
        &["job-queue", "delete", QUEUE][..],
        &["job", "delete", QUEUE, &id],
        &["job", "purge", QUEUE],
        &["job", "redrive", QUEUE],
        &["schedule", "remove", QUEUE],
    ] {
        assert!(server.run(words).failed(2).contains("--yes"), "{words:?}");
    }
    assert_eq!(server.json("schedule-list", &[]).len(), 1);
    assert_eq!(server.json_one("job-purge", &[QUEUE, "--yes"])["deleted_count"], 1);
}

#[test]
fn a_refused_send_names_the_existing_job_and_fails() {
    let (_directory, server) = server(&["--policy", "exclusive"]);
    let id = send(&server, &["--singleton-key", "k"]);
    let refused = server.run(&["job", "send", QUEUE, "--singleton-key", "k"]);
    assert_eq!(refused.stdout, "");
    let error = refused.failed(1);
    assert!(
        error.contains("(policy)") && error.contains(&format!("millpond job show {QUEUE} {id}")),
        "{error}"
    );
    let ran = server.feed(&["job", "send", QUEUE, "--file", "-", "--json"], "1\n2\n");
    let results = schema::check("job-send", &ran.stdout);
    assert_eq!((&results[0]["created"], &results[1]["existing_id"]), (&json!(true), &results[0]["id"]));
    assert!(ran.failed(1).contains("1 of 2 jobs were refused"));
}

#[test]
fn a_file_is_validated_before_it_is_sent_in_batches() {
    let (_directory, server) = server(&[]);
    let send = ["job", "send", QUEUE, "--file", "-"];
    let lines: String = (0..1_001).map(|number| format!("{{\"n\": {number}}}\n")).collect();
    assert!(server.feed(&send, &format!("{lines}oops\n")).failed(2).contains("line 1002 of stdin"));
    let ids = server.feed(&send, &lines).done();
    let listed = server.json("job-list", &[QUEUE, "--max", "2000"]);
    assert!(listed.iter().map(|job| job["id"].as_str()).eq(ids.lines().map(Some)) && listed.len() == 1_001);
    assert_eq!(
        server.json_one("job-list", &[QUEUE, "--contains", r#"{"n": 1000}"#])["id"],
        listed[1_000]["id"]
    );
    assert!(server.run(&["job", "list", QUEUE, "--max", "1"]).stderr.contains("--after"));
}

#[test]
fn a_job_goes_through_its_states_and_a_skipped_one_fails_the_command() {
    let (_directory, server) = server(&[]);
    let id = send(&server, &["not json", "--priority", "-3", "--group", "acme"]);
    server.json_one("job-update", &[QUEUE, &id, "--data", "[1.50]", "--no-group"]);
    assert_eq!(server.run(&["job", "show", QUEUE, &id, "--data"]).done(), "[1.50]");
    assert_eq!((&show(&server, &id)["priority"], &show(&server, &id)["group"]), (&json!(-3), &Value::Null));
    server.json_one("job-cancel", &[QUEUE, &id.to_uppercase()]);
    assert!(
        server.run(&["job", "update", QUEUE, &id, "--priority", "1"]).failed(1).contains("no queued job")
    );
    server.json_one("job-resume", &[QUEUE, &id]);
    let stale = fetch(&server, &[]);
    server.json_one("job-fail", &[QUEUE, &stale, "--output", "broken", "--terminal"]);
    assert_eq!(server.json_one("job-list", &[QUEUE, "--state", "failed"])["output"], "broken");
    server.json_one("job-retry", &[QUEUE, &id]);
    assert_eq!(server.json_one("job-fetch", &[QUEUE])["retry_count"], 1);
    let ran = server.run(&["job", "complete", QUEUE, &stale, "--json"]);
    assert_eq!(schema::check("job-complete", &ran.stdout), [json!({ "ids": [], "skipped_ids": [id] })]);
    assert!(ran.failed(1).contains(&id));
    server.json_one("job-complete", &[QUEUE, &id, "--output", r#"{"pages": 12}"#]);
    assert!(server.run(&["job", "show", QUEUE, &id]).done().contains(r#"{"pages": 12}"#));
    assert_eq!(server.json_one("job-delete", &[QUEUE, &id, "--yes"])["ids"], json!([id]));
}

#[test]
fn an_empty_filter_is_refused_and_a_redrive_reports_what_it_left() {
    let (_directory, server) = server(&["--set", "retry_limit=0"]);
    server.json_one("job-queue-create", &["dead"]);
    for _ in 0..2 {
        server.json_one("job-fail", &[QUEUE, &send(&server, &["{}", "--set", "dead_letter=dead"])]);
    }
    for (command, option, exit, name) in [
        ("job redrive", "--from=", 1, "source_queue"),
        ("job redrive", "--job=", 1, "ids"),
        ("job redrive", "--contains={}", 1, "data"),
        ("job redrive", "--contains=null", 1, "data"),
        ("job redrive", "--contains=", 2, "--contains"),
        ("job redrive", "--until=", 2, "--until"),
        ("job purge", "--state=", 2, "--state"),
        ("queue purge", "--target=", 2, "--target"),
        ("queue redrive", "--message=", 1, "ids"),
        ("queue replay", "--since=", 2, "--since"),
        ("dead delete", "--error=", 2, "--error"),
        ("dead retry", "--message=", 2, "--message"),
    ] {
        let arguments: Vec<_> = command.split(' ').chain(["dead", option, "--yes"]).collect();
        let ran = server.run(&arguments);
        assert!(ran.code == Some(exit) && ran.stderr.contains(name), "{command} {option}: {ran:?}");
    }
    for is_reached in [true, false] {
        let result = server.json_one("job-redrive", &["dead", "--max", "1", "--yes"]);
        assert_eq!(json!([result["redriven_count"], result["limit_reached"]]), json!([1, is_reached]));
    }
}

#[test]
fn a_published_job_is_dead_lettered_and_redriven() {
    let (_directory, server) = server(&["--set", "retry_limit=0"]);
    server.json_one("job-queue-create", &["dead"]);
    server.json_one("job-queue-subscribe", &[QUEUE, "closed"]);
    let sent = server.json_one("job-publish", &["closed", "7", "--set", "dead_letter=dead"]);
    server.json_one("job-fail", &[QUEUE, &fetch(&server, &[])]);
    assert_eq!(server.json_one("job-redrive", &["dead", "--validate-only"])["redriven_count"], 1);
    assert_eq!(server.json_one("job-list", &["dead"])["source"]["id"], sent["id"]);
    assert_eq!(
        server.run(&["job", "redrive", "dead", "--yes"]).done(),
        format!("moved 1 job; 1 to {QUEUE}\n")
    );
    let why = server.json_one("why", &[QUEUE, sent["id"].as_str().unwrap()]);
    assert!(why["advice"].as_str().unwrap().contains(why["redriven_as"]["id"].as_str().unwrap()), "{why}");
    server.json_one("job-queue-unsubscribe", &[QUEUE, "closed"]);
    assert!(server.json("job-publish", &["closed"]).is_empty());
}

#[track_caller]
fn assert_why(server: &Server, reason: &str, advice: &str) {
    let why = server.json_one("why", &[QUEUE]);
    assert!(
        why["reason"] == reason && why["advice"].as_str().is_some_and(|own| own.contains(advice)),
        "{why}"
    );
    assert_eq!(server.json_one("queue-show", &[QUEUE])["status"]["why"]["reason"], reason);
    assert_eq!(server.json_one("queue-list", &[])["status"]["why"]["reason"], reason);
    for words in [&["why", QUEUE][..], &["queue", "show", QUEUE], &["job-queue", "show", QUEUE]] {
        assert!(server.run(words).done().contains(advice), "{words:?}");
    }
}

#[test]
fn why_explains_busy_and_blocked_keys() {
    let (_directory, server) = server(&["--policy", "key_strict_fifo"]);
    server.feed(&["job", "send", QUEUE, "--file", "-", "--singleton-key", "k"], "1\n2\n").done();
    let first = fetch(&server, &[]);
    assert_why(&server, "keys_busy", "--state active");
    server.json_one("job-fail", &[QUEUE, &first, "--terminal"]);
    assert_why(&server, "key_blocked", "millpond job retry");
    assert_eq!(server.json_one("job-queue-blocked-keys", &[QUEUE])["key"], "k");
}

#[test]
fn why_explains_saturated_groups() {
    let (_directory, server) = server(&[]);
    server.feed(&["job", "send", QUEUE, "--file", "-", "--group", "acme"], "1\n2\n").done();
    fetch(&server, &["--group-limit", "1"]);
    assert!(server.json("job-fetch", &[QUEUE, "--group-limit", "1"]).is_empty());
    assert_why(&server, "group_saturated", "--group-limit");
}

#[test]
fn a_flow_is_sent_atomically_and_why_explains_its_waiting_jobs() {
    let (_directory, server) = server(&[]);
    let parent = format!(r#"{{"ref": "a", "queue": "{QUEUE}", "data": [1.50], "expire_in": "600s"}}"#);
    let child = json!({ "ref": "b", "queue": QUEUE, "depends_on": ["a"] });
    let mistyped = json!({ "ref": "b", "queue": QUEUE, "priorty": 1 });
    assert!(
        server.feed(&["job", "flow", "-"], &format!("{parent}\n{mistyped}")).failed(1).contains("priorty")
    );
    let sent = server.feed(&["job", "flow", "-", "--json"], &format!("{parent}\n{child}")).done();
    let ids = &schema::check("job-flow", &sent)[0]["ids"];
    let [parent, child] = ["a", "b"].map(|name| ids[name].as_str().expect("an ID"));
    assert_eq!(server.run(&["job", "show", QUEUE, parent, "--data"]).done(), "[1.50]");
    assert_eq!(show(&server, parent)["expire_in"], "600s");
    assert!(server.run(&["job", "show", QUEUE, child]).done().contains(parent));
    server.json_one("job-cancel", &[QUEUE, parent]);
    assert_why(&server, "waiting_for_parents", "millpond job show");
}

#[test]
fn queue_commands_accept_a_job_queue_or_name_the_job_commands() {
    let (_directory, server) = server(&[]);
    let (id, mut before) = (send(&server, &["1"]), server.json_one("job-queue-show", &[QUEUE]));
    assert_eq!(server.json_one("peek", &[before["name"].as_str().expect("a name")])["event"]["id"], id);
    server.json_one("queue-pause", &[QUEUE]);
    assert_why(&server, "paused", "millpond queue resume");
    server.json_one("queue-resume", &[QUEUE]);
    server.json_one("queue-update", &[QUEUE, "--set", "concurrency_max=3", "--label", "a=b"]);
    before["spec"]["concurrency_max"] = json!(3);
    assert_eq!(server.json_one("job-queue-show", &[QUEUE])["spec"], before["spec"]);
    assert!(server.run(&["lease", QUEUE]).failed(1).contains("`millpond job`"));
}

#[test]
fn a_schedule_is_replaced_by_key_and_removed() {
    let (_directory, server) = server(&[]);
    let first = server.json_one("schedule-set", &[QUEUE, "0 6 * * MON", "--key", "a", "--every-occurrence"]);
    assert_eq!(first["every_occurrence"], true);
    let more = ["--key", "a", "--time-zone", "Europe/Berlin", "--priority", "2", "--unset", "heartbeat"];
    let set = server.json_one(
        "schedule-set",
        &[&[QUEUE, "FREQ=YEARLY;BYMONTH=2;BYMONTHDAY=29", "[1]"], &more[..]].concat(),
    );
    assert_eq!(
        (&set["kind"], &set["job"]),
        (&json!("rrule"), &json!({ "data": [1], "priority": 2, "heartbeat": null }))
    );
    assert_eq!(server.json("schedule-list", &[QUEUE]), [set]);
    assert!(server.run(&["schedule", "set", QUEUE, "61 * * * *"]).failed(1).contains("61"));
    assert!(server.run(&["schedule", "remove", QUEUE, "--yes"]).failed(1).contains("does not exist"));
    server.json_one("schedule-remove", &[QUEUE, "--key", "a", "--yes"]);
    server.json_one("schedule-remove", &[QUEUE, "--key", "a", "--allow-missing"]);
}

#[test]
fn a_skipped_occurrence_is_listed_and_logged() {
    let (_directory, server) = server(&[]);
    server.run(&["schedule", "set", QUEUE, "* * * * * *", "--throttle", "3650d"]).done();
    eventually("an occurrence is skipped", || {
        server.run(&["schedule", "list"]).done().contains("(throttled), last")
    });
    assert_eq!(server.json("schedule-list", &[QUEUE])[0]["last_skip_reason"], "throttled");
    server.signal(libc::SIGTERM);
    assert!(server.ended().1.contains("a schedule skipped occurrences"));
}

#[test]
fn the_clean_up_of_a_failed_job_logs_the_fifo_key_that_it_frees() {
    let (_directory, server) =
        server(&["--policy", "key_strict_fifo", "--set", "retry_limit=0", "--set", "delete_after=1s"]);
    let charge = send(&server, &["--singleton-key", "order-7"]);
    server.json_one("job-fail", &[QUEUE, &fetch(&server, &[])]);
    eventually("the failed job is deleted", || server.json("job-list", &[QUEUE]).is_empty());
    server.signal(libc::SIGTERM);
    let log = server.ended().1;
    let warning = log.lines().find(|line| line.contains("later jobs of its FIFO key run")).expect(&log);
    assert!(warning.contains("order-7") && warning.contains(&charge), "{warning}");
}

#[test]
fn stats_shows_counts_and_percentiles() {
    let (_directory, server) = server(&[]);
    send(&server, &[]);
    server.json_one("job-complete", &[QUEUE, &fetch(&server, &[])]);
    assert_eq!(server.post("/v1/jobs:supervise", &json!({ "sample": true })).0, 200);
    let samples = server.json("stats", &[QUEUE, "--since", "1d", "--bucket", "1h", "--percentiles", "99.9"]);
    let sample = samples.iter().find(|sample| sample["completed_delta"] == 1).expect("a sample");
    assert!(
        sample["percentiles"][0]["p"] == 99.9 && sample["percentiles"][0]["run_seconds"].is_number(),
        "{sample}"
    );
    assert!(server.run(&["stats", QUEUE]).done().contains("RUN p50/p95/p99"));
    assert!(server.run(&["stats", QUEUE, "--percentiles", "101"]).failed(1).contains("101"));
    server.run(&["topic", "create", "news"]).done();
    assert!(
        server.run(&["stats", "--topic", "news", "--group", "none"]).failed(1).contains("group_not_found")
    );
}
