//! A command's processes end with its worker or its lease, even if they have left its process group.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;

use crate::jobs::{QUEUE, send, server};
use crate::process::{Server, binary};

/// Runs one process in the command's group and one in a new session. Both write to the named pipe `journal`, which
/// reaches its end when the whole command has ended.
const SCRIPT: &str = r#"
cat > /dev/null
exec > journal
setsid sh -c 'echo begun; sleep 120 && echo outlived' &
sh -c 'echo begun; sleep 120 && echo outlived'
"#;

/// Starts a worker, and returns it with the rest of the journal once both processes run.
fn start(server: &Server, directory: &Path, words: &[&str]) -> (Child, Lines<BufReader<File>>) {
    let path = directory.join("journal");
    assert!(Command::new("mkfifo").arg(&path).status().expect("mkfifo runs").success());
    let mut command = server.command(&[words, &["--drain", "--exec", SCRIPT]].concat());
    command.current_dir(directory).process_group(0).stdin(Stdio::null()).stdout(Stdio::null());
    let worker = command.spawn().expect("it runs");
    let mut journal = BufReader::new(File::open(path).expect("the pipe opens")).lines();
    for _ in 0..2 {
        assert_eq!(journal.next().expect("a line").expect("utf-8"), "begun");
    }
    (worker, journal)
}

#[test]
fn a_command_is_killed_with_its_worker() {
    for words in [&["work", "mail"][..], &["work", QUEUE], &["job", "work", QUEUE]] {
        let (directory, server) = server(&[]);
        server.run(&["queue", "create", "mail"]).done();
        server.run(&["send", "mail", "1"]).done();
        send(&server, &[]);
        let (mut worker, journal) = start(&server, directory.path(), words);
        kill_process_group(Pid::from_child(&worker), Signal::KILL).expect("the worker runs");
        worker.wait().expect("it ends");
        assert_eq!(journal.count(), 0, "{words:?}");
    }
}

#[test]
fn a_command_is_terminated_when_its_job_is_deleted() {
    let (directory, server) = server(&[]);
    let id = send(&server, &[]);
    let (mut worker, journal) = start(&server, directory.path(), &["job", "work", QUEUE]);
    server.run(&["job", "delete", QUEUE, &id, "--yes"]).done();
    assert_eq!(journal.count(), 0);
    assert_eq!(worker.wait().expect("it ends").code(), Some(0));
}

#[test]
fn an_attached_server_that_a_command_started_is_spared() {
    let script = r#"setsid env -i "$BINARY" serve --attached < settings > status 2> /dev/null & sleep 120"#;
    let (directory, server) = server(&[]);
    let (id, path) = (send(&server, &[]), |name: &str| directory.path().join(name));
    let created = Command::new("mkfifo").args([path("settings"), path("status")]).status();
    assert!(created.expect("mkfifo runs").success());
    let mut command = server.command(&["job", "work", QUEUE, "--drain", "--exec", script]);
    command.current_dir(directory.path()).env("BINARY", binary()).stdin(Stdio::null()).stdout(Stdio::null());
    let mut worker = command.spawn().expect("it runs");
    let mut settings = File::create(path("settings")).expect("the pipe opens");
    let mut status = BufReader::new(File::open(path("status")).expect("the pipe opens")).lines();
    let socket = path("run/pond.sock");
    writeln!(settings, "{}", json!({ "socket": socket, "data_dir": path("attached") })).expect("written");
    assert!(status.next().expect("a line").expect("utf-8").contains("listening"));

    server.run(&["job", "delete", QUEUE, &id, "--yes"]).done();
    assert_eq!(worker.wait().expect("it ends").code(), Some(0));
    UnixStream::connect(socket).expect("the attached server still listens");
    // It exits when its stdin closes.
    drop(settings);
    assert_eq!(status.count(), 0);
}
