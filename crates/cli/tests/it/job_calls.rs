//! Calls, waiting jobs and `on_failure`.

use serde_json::{Value, json};

use crate::jobs::{QUEUE, send, server, show};
use crate::process::Server;

/// Suspends the next job of `queue` in a call of `total` jobs in a new queue, `callee`. Returns their outcomes.
fn call(server: &Server, queue: &str, callee: &str, total: usize) -> Vec<Value> {
    server.json_one("job-queue-create", &[callee]);
    let job = server.json_one("job-fetch", &[queue]);
    let id = job["id"].as_str().unwrap();
    let jobs = vec![json!({ "queue": callee }); total];
    let call =
        json!({ "lease_generation": job["lease_generation"], "name": "write", "total": total, "jobs": jobs });
    assert_eq!(server.post(&format!("/v1/jobQueues/{queue}/jobs/{id}:call"), &call).1["outcome"], "stored");
    let release = json!({ "jobs": [{ "id": id, "wait_for": [0] }] });
    assert_eq!(server.post(&format!("/v1/jobQueues/{queue}:release"), &release).0, 200);
    server.json("job-calls", &[queue, id])
}

#[track_caller]
fn assert_line(server: &Server, arguments: &[&str], parts: &[&str]) {
    let ran = server.run(arguments);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let shown = ran.stdout + &ran.stderr;
    assert!(shown.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?}: {shown}");
}

#[test]
fn a_tree_of_calls_is_followed_down_and_up() {
    let (_directory, server) = server(&[]);
    let root = send(&server, &[]);
    let chapters = call(&server, QUEUE, "chapter", 1);
    let pages = call(&server, "chapter", "page", 8);
    let [chapter, first, last] =
        [&chapters[0], &pages[0], &pages[7]].map(|child| child["id"].as_str().unwrap());

    assert_line(&server, &["why", QUEUE, &root], &["what to do", &format!("`millpond why page {first}`")]);
    assert_eq!(server.json_one("why", &[QUEUE, &root])["held_by"][0]["id"], chapter);
    assert_line(&server, &["job", "show", "chapter", chapter], &["called by", &root, "as \"write\""]);
    assert_eq!(server.json_one("job-show", &["page", first])["caller"]["depth"], 2);

    server.json_one("job-complete", &["page", first, "--include-queued", "--output=18446744073709551617"]);
    server.json_one("job-fail", &["page", last, "--terminal", r#"--output={"message":"no ink"}"#]);
    assert_eq!(server.json_one("job-steps", &["chapter", chapter])["call"]["failed"], 1);
    let steps = ["job", "steps", "chapter", chapter];
    assert_line(&server, &steps, &["write", "call", "1 of 8 completed, 1 unsuccessful"]);
    assert_line(&server, &steps, &["page [7]", "failed", last, "no ink"]);
    assert_line(&server, &steps, &["`millpond job calls chapter", chapter]);
    assert_line(&server, &["job", "calls", "chapter", chapter, "--json"], &[first, ":18446744073709551617"]);
    for (option, count) in [("--state=unsuccessful", 1), ("--state=pending", 6), ("--name=read", 0)] {
        assert_eq!(server.json("job-calls", &["chapter", chapter, option]).len(), count, "{option}");
    }
    let limited = server.run(&["job", "calls", "chapter", chapter, "--max=3", "--json"]);
    assert!(limited.stdout.lines().count() == 3 && limited.stderr.contains("raise --max"), "{limited:?}");
    server.json_one("job-cancel", &["chapter", chapter]);
    assert_line(&server, &["job", "steps", QUEUE, &root], &["chapter [0]", "cancelled", chapter]);
}

#[test]
fn waiting_jobs_are_listed_and_counted_apart_from_deferred_ones() {
    let (_directory, server) = server(&[]);
    let waiting = send(&server, &[]);
    call(&server, QUEUE, "chapter", 1);
    let deferred = send(&server, &["--delay=1h"]);
    let ready = send(&server, &[]);
    for (option, expected) in [
        ("--state=waiting", json!([waiting])),
        ("--state=waiting,ready", json!([waiting, ready])),
        ("--state=deferred", json!([waiting, deferred])),
        ("--state=waiting,created", json!([waiting, deferred, ready])),
        ("--waiting-for=call", json!([waiting])),
        ("--waiting-for=signal,sleep", json!([])),
    ] {
        let ids: Value =
            server.json("job-list", &[QUEUE, option]).iter().map(|job| job["id"].clone()).collect();
        assert_eq!(ids, expected, "{option}");
    }
    assert_line(&server, &["job", "list"], &[&waiting, "waiting (call \"write\")"]);
    assert_line(&server, &["job-queue", "show", QUEUE], &["1 ready, 1 waiting, 1 deferred"]);
    assert_line(&server, &["job-queue", "list"], &["WAITING"]);
    assert_eq!(server.json_one("job-queue-show", &[QUEUE])["status"]["waiting_count"], 1);
}

#[test]
fn on_failure_is_set_and_cleared_and_its_copy_says_how_the_job_ended() {
    let (_directory, server) = server(&[]);
    server.json_one("job-queue-create", &["cleanup"]);
    let set = [QUEUE, "--set=on_failure=cleanup", "--set=on_failure_task=undo"];
    assert_eq!(server.json_one("job-queue-update", &set)["spec"]["on_failure_task"], "undo");
    assert_eq!(
        server.json_one("schedule-set", &[&set[..], &["0 0 29 2 *"]].concat())["job"]["on_failure"],
        "cleanup"
    );
    let id = send(&server, &[r#"{"task":"print"}"#]);
    let exempt = send(&server, &["--unset=on_failure", "--unset=on_failure_task"]);
    assert_eq!(show(&server, &id)["on_failure"], "cleanup");
    server.json_one("job-cancel", &[QUEUE, &id, &exempt]);
    let copy = server.json_one("job-list", &["cleanup"]);
    assert_eq!(copy["source"]["id"], id);
    assert_line(&server, &["job", "show", copy["id"].as_str().unwrap()], &["source ended as", "cancelled"]);
}
