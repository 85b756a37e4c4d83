//! A command's processes end with its worker or its lease, even if they have left its process group.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Lines};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::jobs::{QUEUE, send, server};
use crate::process::Server;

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
