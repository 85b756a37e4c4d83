//! Background processes that keep a command's stderr open after it has exited.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use millpond_test_wait::eventually;

use crate::process::{Server, binary};

/// Waits for the file `go`, or until the test's directory is deleted.
const WAIT: &str = "while [ -e log ] && [ ! -e go ]; do sleep 0.2; done";

/// Starts a server whose queue `mail` holds the numbers from 1 to `count`.
fn server(count: usize) -> (tempfile::TempDir, Server) {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Server::start(&directory.path().join("data"));
    server.run(&["queue", "create", "mail", "--set", "max_deliveries=1"]).done();
    let lines: String = (1..=count).map(|number| number.to_string() + "\n").collect();
    server.feed(&["send", "mail", "-"], &lines).done();
    (directory, server)
}

/// Drains the queue after running `setup` in the worker's shell. Its stderr is the file `log`, because a pipe
/// would stay open as long as the background processes run.
fn drain(server: &Server, directory: &Path, setup: &str, exec: &str) -> Option<i32> {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{setup}\nexec \"$@\""), "sh", binary()]);
    shell.args(["work", "mail", "--drain", "--exec", exec]).envs(server.variables.iter().cloned());
    shell.current_dir(directory).stdin(Stdio::null()).stdout(Stdio::null());
    shell.stderr(File::create(directory.join("log")).expect("a file")).status().expect("it runs").code()
}

fn log(directory: &Path) -> String {
    fs::read_to_string(directory.join("log")).expect("the log")
}

#[test]
fn a_background_process_that_holds_stderr_does_not_delay_the_nack() {
    let (directory, server) = server(1);
    let exec = format!("{WAIT} & seq 100000 >&2; echo out of memory >&2; kill -KILL $$");
    assert_eq!(drain(&server, directory.path(), "", &exec), Some(4));
    let stderr = log(directory.path());
    assert!(stderr.starts_with("1\n2\n") && stderr.contains("\n100000\nout of memory\nmillpond: "));
    let found = server.json_one("dead-list", &["mail"]);
    let error = found["attempts"][0]["error"].as_str().expect("an error");
    assert!(
        error.starts_with("signal 9: out of memory\n") && error.ends_with("100000\nout of memory"),
        "{error}"
    );
}

#[test]
fn background_processes_hold_no_descriptors_and_outlive_the_worker() {
    const DESCRIPTORS: usize = 48;
    let (directory, server) = server(DESCRIPTORS);
    let exec = format!("({WAIT}; echo late >&2) &");
    let code = drain(&server, directory.path(), &format!("ulimit -n {DESCRIPTORS}"), &exec);
    assert_eq!(code, Some(0), "{}", log(directory.path()));
    File::create(directory.path().join("go")).expect("a file");
    eventually("all have written", || log(directory.path()).matches("late\n").count() == DESCRIPTORS);
}

#[test]
fn without_cat_the_worker_copies_for_a_background_process() {
    let (directory, server) = server(2);
    let setup = r#"mkdir bin; ln -s "$(command -v sh)" bin; export FULL_PATH="$PATH" PATH="$PWD/bin""#;
    let exec = format!(
        r#"PATH=$FULL_PATH; if mkdir first 2> /dev/null; then ({WAIT}; echo late >&2) &
        else touch go; until grep -q late log || [ ! -e log ]; do sleep 0.1; done; fi"#
    );
    assert_eq!(drain(&server, directory.path(), setup, &exec), Some(0), "{}", log(directory.path()));
}
