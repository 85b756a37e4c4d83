//! `job follow`.

use std::fs::{self, File};

use millpond_test_wait::eventually;
use serde_json::{Value, json};

use crate::jobs::{QUEUE, fetch, send, server, show};
use crate::process::{Ran, Server, millpond};
use crate::schema;

fn emit(server: &Server, lease: &str, number: u32, chunks: &Value) {
    let (id, generation) = lease.split_once('@').unwrap();
    let report = json!({ "id": id, "lease_generation": generation, "number": number, "chunks": chunks });
    let (status, body) = server.post(&format!("/v1/jobQueues/{QUEUE}:report"), &report);
    assert_eq!(status, 200, "{body}");
}

fn follow(server: &Server, id: &str, options: &[&str]) -> Ran {
    server.run(&[&["job", "follow", QUEUE, id], options].concat())
}

#[test]
fn a_job_is_followed_through_the_line_an_outage_and_a_retry() {
    let (directory, server) = server(&["--set", "retry_delay=0s"]);
    send(&server, &[]);
    let id = send(&server, &[]);
    let file = |name| File::create(directory.path().join(name)).unwrap();
    let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
    let mut command = server.command(&["job", "follow", &id, "--wait-timeout=5m"]);
    let mut follower = command.stdout(file("out")).stderr(file("err")).spawn().unwrap();
    eventually("it has its place", || read("err").contains("attempt 1: ready\n1 job ahead"));
    fetch(&server, &[]);
    let lease = fetch(&server, &[]);
    emit(&server, &lease, 1, &json!([{ "data": "Once" }]));
    eventually("the chunk is printed", || read("out") == "Once");

    let address = server.address.clone();
    drop(server);
    eventually("it reports the outage", || read("err").contains("reconnecting"));
    let data = directory.path().join("data");
    let server = Server::start_by(millpond().args(["serve", "--listen", &address, "--data-dir"]).arg(data));
    emit(&server, &lease, 2, &json!([{ "data": " upon" }]));
    eventually("it has resumed", || read("out") == "Once upon");

    server.run(&["job", "fail", QUEUE, &lease]).done();
    let lease = fetch(&server, &["--wait=20s"]);
    emit(&server, &lease, 1, &json!([{ "data": "Long\u{1b}[2J\tago" }, { "data": ["\u{9b}"] }]));
    server.run(&["job", "complete", QUEUE, &lease, "--output=a\u{9b}b"]).done();
    assert!(follower.wait().unwrap().success());
    assert_eq!(read("out"), "Once upon\nLong [2J\tago\n[\"\\u009b\"]\n");
    let notes = read("err");
    assert!(notes.contains("replaces all of") && notes.ends_with("completed: \"a b\"\n"), "{notes}");
}

#[test]
fn json_resumes_after_any_event_with_the_same_exit_code() {
    let (_directory, server) = server(&["--set", "retry_delay=0s"]);
    let id = send(&server, &[]);
    let events = |option: &str, code| {
        let ran = follow(&server, &id, &["--json", option]);
        assert_eq!(ran.code, Some(code), "{ran:?}");
        schema::check("job-follow", &ran.stdout)
    };
    assert_eq!(events("--wait-timeout=0s", 1)[1]["ahead"], 0);
    for _ in 0..2 {
        server.run(&["job", "release", QUEUE, &id]);
        let lease = fetch(&server, &["--wait=20s"]);
        emit(&server, &lease, 1, &json!([{ "data": null }, { "dropped": 1 }]));
        server.run(&["job", "report", QUEUE, &lease, "--progress=40"]).done();
    }
    server.run(&["job", "fail", QUEUE, &id, "--terminal"]).done();
    assert!(show(&server, &id)["chunk_count"].is_u64());
    let all = events("--wait-timeout=5m", 4);
    let types: Vec<_> = all.iter().map(|event| event["type"].as_str().unwrap()).collect();
    assert_eq!(types, ["progress", "chunk", "gap", "discard", "chunk", "gap", "result"]);
    for (index, event) in all.iter().enumerate() {
        assert_eq!(events(&format!("--after={}", event["id"].as_str().unwrap()), 4), all[index + 1..]);
    }
}

#[test]
fn each_end_has_its_exit_code() {
    let (_directory, server) = server(&[]);
    let id = send(&server, &[]);
    assert!(follow(&server, &id, &["--after=?"]).failed(1).contains("--after"));
    fetch(&server, &[]);
    let lost = json!({ "jobs": [{ "id": id, "output_error": "too large" }] });
    assert_eq!(server.post(&format!("/v1/jobQueues/{QUEUE}:complete"), &lost).0, 200);
    assert!(follow(&server, &id, &["--json"]).failed(1).contains("not stored: too large"));

    let id = send(&server, &[]);
    server.run(&["job", "cancel", QUEUE, &id]).done();
    let job = show(&server, &id);
    assert!(follow(&server, job["message_id"].as_str().unwrap(), &[]).failed(4).contains("cancelled"));
    let queue = server.json_one("job-queue-show", &[QUEUE]);
    let elsewhere = "--environment=orgs/a/projects/b/envs/c";
    server.run(&["job", "follow", queue["name"].as_str().unwrap(), &id, elsewhere]).failed(4);

    server.run(&["job", "delete", QUEUE, &id, "--yes"]).done();
    assert!(follow(&server, &id, &[]).failed(1).contains("may have been deleted"));
}
