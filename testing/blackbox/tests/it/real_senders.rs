//! Runs the CloudEvents SDKs for Node, Python and Rust against the real binary. Those for Node and Python have a
//! sibling directory that pins their dependencies.

mod rust;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use millpond_blackbox::server::Launch;

use crate::python;

const NODE_MIN: u32 = 26;

#[test]
fn events_from_the_node_cloudevents_sdk_round_trip() {
    let project = project("node");
    check_node();
    install_for_node(&project);
    let mut node = Command::new("node");
    node.current_dir(&project).args(["--test", "--test-reporter=spec"]);
    let output = against_a_server(&mut node);
    let text = String::from_utf8_lossy(&output.stdout);
    let passed =
        text.lines().find_map(|line| line.split_once(" pass ")).map(|(_, count)| count.trim().parse());
    assert!(matches!(passed, Some(Ok(51..))), "every test ran: {text}");
}

#[test]
fn events_from_the_python_cloudevents_sdk_round_trip() {
    let project = project("python");
    let python = python::install(&project, "real-senders-python");
    let mut tests = Command::new(python);
    tests.current_dir(&project).args(["-m", "unittest", "real_senders"]);
    let output = against_a_server(&mut tests);
    let text = String::from_utf8_lossy(&output.stderr);
    let ran = text.lines().find_map(|line| line.strip_prefix("Ran ")).and_then(|rest| rest.split(' ').next());
    assert!(matches!(ran.map(str::parse), Some(Ok(133..))), "every test ran: {text}");
}

fn project(language: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(language)
}

/// Runs tests that find the server in `MILLPOND_URL`.
#[track_caller]
pub(crate) fn against_a_server(tests: &mut Command) -> Output {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let server = Launch::of(directory.path()).argument("--runtime-cache=8388608").start();
    let tests = tests.env("MILLPOND_URL", format!("http://{}", server.address()));
    let output = tests.output().expect("the tests can be run");
    let [out, error] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{tests:?}\n{out}\n{error}");
    server.stop();
    output
}

pub(crate) fn check_node() {
    let output = Command::new("node").arg("--version").output();
    let output = output.expect("Node is missing: these tests need version 26 or later");
    let version = String::from_utf8_lossy(&output.stdout).into_owned();
    let major = version.trim_start_matches('v').split('.').next().and_then(|major| major.parse::<u32>().ok());
    assert!(major.is_some_and(|major| major >= NODE_MIN), "Node is {version}, expected {NODE_MIN} or later");
}

/// Installs exactly the packages in the lock file, unless they are already installed.
pub(crate) fn install_for_node(project: &Path) {
    // Tests in other processes share the project.
    let lock = fs::File::open(project.join("package.json")).expect("the project exists");
    lock.lock().expect("it can be locked");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/node-modules");
    let status = Command::new(script).arg(project).status();
    assert!(status.is_ok_and(|status| status.success()), "npm ci failed in {}", project.display());
}
