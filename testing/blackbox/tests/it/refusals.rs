//! Startup failures of `serve`: one line on stderr with the reason, nothing on stdout, and exit code 1, or 2
//! for a usage error. Also checks that shutdown responds to waiting long polls.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use millpond_blackbox::binary;
use millpond_blackbox::client::{deliveries, event};
use millpond_blackbox::http::{Connection, Request};
use millpond_blackbox::server::Launch;
use serde_json::json;

const FAILED: i32 = 1;
const WRONG_USAGE: i32 = 2;
const POLLS: usize = 50;
/// The ID of `nobody`, which owns no files.
const NOBODY: &str = "65534";

/// Asserts that the server exited with `code` and printed one line that contains each of `words`.
fn assert_refused(output: &Output, code: i32, words: &[&str]) {
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert_eq!(output.stdout, b"", "{text}");
    assert_eq!(text.lines().count(), 1, "one line: {text}");
    assert!(text.starts_with("millpond: "), "{text}");
    for word in words {
        assert!(text.contains(word), "{word:?} is in {text}");
    }
}

fn directory() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory can be made")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("utf-8")
}

#[test]
fn a_second_server_on_the_same_directory_is_rejected() {
    let directory = directory();
    let launch = Launch::on_files(directory.path());
    let first = launch.start();
    assert_refused(&launch.run(), FAILED, &["another process serves", text(directory.path())]);
    first.client().create_queue("work", json!({})).expect("the first goes on");
    first.stop();
    launch.start().stop();
}

#[test]
fn a_directory_of_another_user_is_rejected() {
    let directory = directory();
    fs::write(directory.path().join("thesis.doc"), "chapter one").expect("it is written");
    let output = Launch::on_files(directory.path()).run();
    assert_refused(&output, FAILED, &["thesis.doc", text(directory.path())]);
    let left: Vec<_> = fs::read_dir(directory.path()).expect("it can be read").collect();
    assert_eq!(left.len(), 1, "nothing was made in it");
    assert_eq!(fs::read(directory.path().join("thesis.doc")).expect("it is there"), b"chapter one");
}

#[test]
fn a_directory_from_a_later_version_is_rejected() {
    let directory = directory();
    fs::write(directory.path().join("format"), "millpond data directory, sqlite, layout 999\n").expect("ok");
    assert_refused(
        &Launch::on_files(directory.path()).run(),
        FAILED,
        &["layout 999", text(directory.path())],
    );
}

#[test]
fn a_file_instead_of_a_directory_is_rejected() {
    let directory = directory();
    let file = directory.path().join("data");
    fs::write(&file, "mine").expect("it is written");
    assert_refused(&Launch::on_files(&file).run(), FAILED, &[text(&file)]);
    assert_refused(&Launch::on_files(&file.join("below")).run(), FAILED, &[text(&file)]);
    assert_eq!(fs::read(&file).expect("it is there"), b"mine");
}

/// Root can write anywhere, so the server runs as the user `nobody`, from a location that this user can read.
#[test]
fn an_unwritable_directory_is_rejected() {
    let directory = directory();
    let mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("ok");
    mode(directory.path(), 0o755);
    let program = directory.path().join("millpond");
    fs::copy(binary::millpond(), &program).expect("it is copied");
    mode(&program, 0o755);
    let closed = directory.path().join("closed");
    fs::create_dir(&closed).expect("it is made");
    mode(&closed, 0o555);
    let is_root = Command::new("id").arg("-u").output().is_ok_and(|output| output.stdout == b"0\n");
    for data_dir in [closed.clone(), closed.join("data")] {
        let mut launch = Launch::on_files(&data_dir).program(program.clone());
        if is_root {
            launch = launch.run_by(&["setpriv", "--reuid", NOBODY, "--regid", NOBODY, "--clear-groups"]);
        }
        assert_refused(&launch.run(), FAILED, &[text(&data_dir), "ermission denied"]);
    }
    mode(&closed, 0o755);
}

#[test]
fn a_port_in_use_is_rejected() {
    let directory = directory();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = taken.local_addr().expect("an address").to_string();
    let launch = Launch::of(directory.path());
    assert_refused(&launch.clone().listen(&address).run(), FAILED, &[&address, "in use"]);
    launch.start().stop();
}

#[test]
fn a_non_loopback_address_is_rejected() {
    let directory = directory();
    for address in ["0.0.0.0:0", "[::]:0"] {
        let output = Launch::of(directory.path()).listen(address).run();
        assert_refused(&output, WRONG_USAGE, &[address, "not a loopback address"]);
    }
    assert_refused(&Launch::of(directory.path()).listen("nonsense").run(), WRONG_USAGE, &["nonsense"]);
    assert_eq!(fs::read_dir(directory.path()).expect("it can be read").count(), 0, "nothing was made");
}

#[test]
fn an_unknown_option_is_rejected() {
    let directory = directory();
    let output = Launch::of(directory.path()).argument("--no-such-option").run();
    assert_eq!(output.status.code(), Some(WRONG_USAGE));
    assert!(String::from_utf8_lossy(&output.stderr).contains("--no-such-option"));
}

#[test]
fn shutdown_responds_to_waiting_long_polls_and_exits() {
    let directory = directory();
    let launch = Launch::of(directory.path());
    let mut server = launch.start();
    let mut client = server.client();
    client.create_queue("work", json!({})).expect("the queue is made");
    let mut polls: Vec<Connection> = (0..POLLS)
        .map(|_| {
            let mut poll = Connection::open(server.address()).expect("it connects");
            let headers = [("content-type", "application/json")];
            let body = br#"{"wait": "20s"}"#;
            let request =
                Request { method: "POST", target: "/v1/queues/work:lease", headers: &headers, body };
            poll.send(&request).expect("it is sent");
            server.wait_until_read(&poll);
            poll
        })
        .collect();
    server.signal_stop();
    for poll in &mut polls {
        let response = poll.receive().expect("it is answered");
        let body = serde_json::from_slice(&response.body).expect("JSON");
        assert_eq!((response.status, deliveries(&body).len()), (200, 0));
    }
    let ended = server.wait();
    assert_eq!(ended.status.code(), Some(0), "{}", ended.log);
    assert!(!ended.log.contains("aborting requests"), "the drain timed out: {}", ended.log);
    let server = launch.start();
    let mut client = server.client();
    client.send("work", &[event("1", "one")], None).expect("it is sent");
    assert_eq!(client.lease_one("work", 60, 0).expect("a message").delivery_count, 1);
}
