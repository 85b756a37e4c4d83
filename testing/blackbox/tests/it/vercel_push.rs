//! Push delivery to real apps in `tests/vercel/push`: Vercel's Node client, its Python client behind Vercel's
//! own receiver, Celery, Dramatiq and Django tasks. Those tests start the binary themselves, because they
//! also kill it.

use std::path::{Path, PathBuf};
use std::process::Command;

use millpond_blackbox::binary;

use crate::{python, real_senders};

#[test]
fn node_client_handlers_receive_pushes() {
    let text = node_tests(&["push.test.mjs"]);
    assert!(passed(&text) >= 41, "every test ran: {text}");
}

#[test]
fn both_node_client_versions_settle_pushes_and_receive_redrives() {
    let text = node_tests(&["versions.test.mjs"]);
    assert!(passed(&text) >= 14, "every test ran: {text}");
}

#[test]
fn node_client_deployments_receive_their_own_messages() {
    let text = node_tests(&["deployments.test.mjs"]);
    assert!(passed(&text) >= 9, "every test ran: {text}");
}

#[test]
fn pushes_resume_after_either_side_is_killed_and_their_signatures_verify() {
    let text = node_tests(&["restarts.test.mjs", "signatures.test.mjs"]);
    assert!(passed(&text) >= 19, "every test ran: {text}");
}

#[test]
fn kills_of_either_side_never_exceed_concurrency_or_redeliver_acked_messages() {
    let text = node(&["kills.mjs"]);
    assert!(text.ends_with("all kept\n"), "it came to its end: {text}");
    // Prints the seed and the kill counts.
    eprint!("{text}");
}

#[test]
fn python_client_subscribers_receive_pushes() {
    assert!(python_tests("subscribers_test") >= 17, "every test ran");
}

#[test]
fn the_client_for_node_works_with_keys_and_oidc_over_tls() {
    let text = node_tests(&["secure.test.mjs"]);
    assert!(passed(&text) >= 37, "every test ran: {text}");
}

#[test]
fn the_client_for_python_works_with_keys_over_tls() {
    assert!(python_tests("secure_test") >= 15, "every test ran");
}

#[test]
fn signatures_verify_in_python() {
    assert!(python_tests("signatures_test") >= 9, "every test ran");
}

#[test]
fn celery_receives_pushes() {
    assert!(python_tests("celery_test") >= 6, "every test ran");
}

#[test]
fn dramatiq_receives_pushes() {
    assert!(python_tests("dramatiq_test") >= 4, "every test ran");
}

#[test]
fn django_tasks_receive_pushes() {
    assert!(python_tests("django_test") >= 4, "every test ran");
}

fn project(language: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vercel/push").join(language)
}

fn node_tests(files: &[&str]) -> String {
    let text = node(&[&["--test", "--test-reporter=spec"], files].concat());
    assert_eq!(count(&text, " skipped "), Some(0), "{text}");
    text
}

/// Runs Node with these arguments, and returns its output.
#[track_caller]
fn node(words: &[&str]) -> String {
    let project = project("node");
    real_senders::check_node();
    real_senders::install_for_node(&project);
    let mut node = Command::new("node");
    node.current_dir(&project).args(words);
    run(&mut node).0
}

fn passed(text: &str) -> u32 {
    count(text, " pass ").unwrap_or(0)
}

/// Returns a count from the summary of Node's test runner.
fn count(text: &str, what: &str) -> Option<u32> {
    // Handler output may contain the same words.
    let counts = text.lines().filter_map(|line| line.split_once(what));
    counts.filter_map(|(_, count)| count.trim().parse().ok()).next_back()
}

/// Runs a Python test module, and returns the number of tests run.
#[track_caller]
fn python_tests(module: &str) -> u32 {
    let project = project("python");
    // Vercel's receiver and Django need that version.
    let interpreter = python::since(12);
    let python = python::install_by(&interpreter, &project.join("requirements.txt"), "vercel-push");
    let mut tests = Command::new(python);
    tests.current_dir(&project).args(["-W", "ignore::ResourceWarning", "-m", "unittest", module]);
    let (_, text) = run(&mut tests);
    assert!(!text.contains("skipped"), "{text}");
    let ran = text.lines().find_map(|line| line.strip_prefix("Ran ")).and_then(|rest| rest.split(' ').next());
    ran.and_then(|ran| ran.parse().ok()).unwrap_or(0)
}

/// Runs tests that start the binary in `MILLPOND_BIN`, and returns their stdout and stderr.
#[track_caller]
fn run(tests: &mut Command) -> (String, String) {
    let output = tests.env("MILLPOND_BIN", binary::millpond()).output().expect("the tests can be run");
    let [out, error] = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    assert!(output.status.success(), "{tests:?}\n{out}\n{error}");
    (out, error)
}
