//! Many SQLite environments under a low limit on file descriptors.

use std::path::Path;
use std::process::Command;

use millpond_test_wait::eventually;
use serde_json::json;

use crate::process::{Ran, Server, answer, binary, millpond, run};

const ENVIRONMENTS: &str = "/v1/orgs/shop/projects/web/envs";

fn limited(descriptors: u32, arguments: &[&str], data: &Path) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -n {descriptors} && exec \"$@\""), "sh", binary()]);
    command.args(arguments).arg("--data-dir").arg(data).env_clear();
    command
}

/// Starts a server that closes idle environments above 4, and opens at most 8.
fn serve(data: &Path) -> Server {
    Server::start_by(&mut limited(128, &["serve", "--listen", "127.0.0.1:0"], data))
}

#[track_caller]
fn post(server: &Server, path: &str, body: &serde_json::Value) -> serde_json::Value {
    let (status, response) = server.post(&format!("{ENVIRONMENTS}{path}"), body);
    assert_eq!(status, 200, "{path}: {response}");
    response
}

fn create_with_a_job(server: &Server, tenant: u32) {
    post(server, &format!("?env_id=t{tenant}"), &json!({}));
    post(server, &format!("/t{tenant}/jobQueues?queue_id=mail"), &json!({}));
    post(server, &format!("/t{tenant}/jobQueues/mail:send"), &json!({ "jobs": [{}] }));
}

#[test]
fn more_environments_than_fit_are_served_backed_up_and_checked() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let server = serve(&data);
    (1..=24).for_each(|tenant| create_with_a_job(&server, tenant));
    let send = |tenant| {
        server.begin_post(&format!("{ENVIRONMENTS}/t{tenant}/jobQueues/mail:send"), &json!({ "jobs": [{}] }))
    };
    // Whether a burst has more than 8 in use at once depends on the disk.
    for (stream, tenant) in (1..=24).map(send).collect::<Vec<_>>().into_iter().zip(1..) {
        let (status, response) = answer(stream);
        if status != 200 {
            assert_eq!(response["code"], "server_overloaded");
            eventually("the send is stored", || answer(send(tenant)).0 == 200);
        }
    }
    assert_eq!(server.run(&["backup"]).code, Some(0));
    server.signal(libc::SIGTERM);
    let (_, log) = server.ended();
    assert!(!log.contains("unable to open") && !log.contains("Too many open files"), "{log}");

    let copy = directory.path().join("copy");
    for arguments in [&["check"][..], &["backup", "--to", copy.to_str().unwrap()]] {
        let ran = Ran::of(run(&mut limited(32, arguments, &data)));
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
}

#[test]
fn environments_in_use_leave_descriptors_for_connections() {
    let directory = tempfile::tempdir().unwrap();
    let server = serve(directory.path());
    let fetch = |tenant| post(&server, &format!("/t{tenant}/jobQueues/mail:fetch"), &json!({}));
    // An active job keeps its environment open.
    for tenant in 1..=8 {
        create_with_a_job(&server, tenant);
        fetch(tenant);
    }
    post(&server, "?env_id=t9", &json!({}));
    let create = || server.post(&format!("{ENVIRONMENTS}/t9/jobQueues?queue_id=mail"), &json!({}));
    let (status, refusal) = create();
    assert_eq!(
        (status, &refusal["code"], &refusal["limit"]),
        (429, &json!("server_overloaded"), &json!("8"))
    );
    assert!(refusal["detail"].as_str().unwrap().contains("file descriptors"), "{refusal}");
    let mut health = millpond();
    Ran::of(run(health.arg("health").env("MILLPOND_LISTEN", &server.address))).done();
    assert_eq!(server.run(&["backup"]).code, Some(0));

    server
        .run(&["job-queue", "delete", "mail", "--yes", "--environment", "orgs/shop/projects/web/envs/t1"])
        .done();
    eventually("the first makes room", || create().0 == 200);
    server.signal(libc::SIGTERM);
    let (_, log) = server.ended();
    assert!(log.contains("ulimit -n"), "{log}");
}

#[test]
fn a_lack_of_descriptors_is_never_reported_as_damage() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let server = Server::start(&data);
    create_with_a_job(&server, 1);
    drop(server);
    let (copy, file) = (directory.path().join("copy"), directory.path().join("export"));
    let environment = ["--environment", "orgs/shop/projects/web/envs/t1"];
    let export = [&["export", "--to", file.to_str().unwrap()][..], &environment].concat();
    for arguments in [&["check"][..], &export, &["backup", "--to", copy.to_str().unwrap()]] {
        // Each limit fails at a later file than the one before.
        let is_enough = |descriptors: &u32| {
            let ran = Ran::of(run(&mut limited(*descriptors, arguments, &data)));
            let blames_data =
                ["damaged", "lost", "missing", "another copy"].iter().any(|word| ran.stderr.contains(word));
            assert!(!blames_data, "{arguments:?} with {descriptors}: {ran:?}");
            ran.code == Some(0)
        };
        assert!((4..=32).find(is_enough).is_some_and(|enough| enough > 4), "{arguments:?}");
    }
}
