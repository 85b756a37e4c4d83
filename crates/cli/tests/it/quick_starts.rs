//! Runs the guides in `docs` as a reader would, substituting only ports.
//!
//! A guide's `sh` blocks run in order in one shell. The lines of its `text` blocks must appear in the output in
//! the same order; one `…` per line matches any text.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};

use millpond_test_postgres::Cluster;
use millpond_test_wait::{DEADLINE, eventually};
use tempfile::TempDir;

use crate::process::{Server, binary, millpond};

/// The PostgreSQL port and the server address in the transaction guide.
const DATABASE_PORT: &str = "5432";
const ADDRESS: &str = "127.0.0.1:8410";

fn guide(name: &str) -> String {
    let path = format!("{}/../../docs/{name}.md", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("the guide exists")
}

/// Returns the page's code blocks in one language. There must be at least one.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = page.split("```").skip(1).step_by(2);
    let found: Vec<&str> =
        fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect();
    assert!(!found.is_empty(), "no {language} block in {page}");
    found
}

/// Creates a directory that has the binary where `make run` builds it.
fn checkout() -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let programs = directory.path().join("target/release");
    std::fs::create_dir_all(&programs).expect("created");
    std::os::unix::fs::symlink(binary(), programs.join("millpond")).expect("linked");
    directory
}

/// Runs a script in which every command must succeed. Returns stdout and stderr, interleaved.
fn run_script(directory: &Path, script: &str) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-euc", &format!("exec 2>&1\n{script}")]).current_dir(directory);
    let output = shell.env_remove("MILLPOND_ENVIRONMENT").output().expect("sh runs");
    let shown = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{script}\n{shown}");
    shown
}

fn run_page(directory: &Path, server: &Server, page: &str) -> String {
    let setup = format!("export PATH=\"$PWD/target/release:$PATH\" MILLPOND_URL=http://{}\n", server.address);
    run_script(directory, &(setup + &blocks(page, "sh").concat()))
}

fn assert_documented_output(page: &str, shown: &str) {
    let mut lines = shown.lines();
    for expected in blocks(page, "text").concat().lines() {
        let found = lines.any(|line| match expected.split_once('…') {
            Some((start, end)) => line.starts_with(start) && line.ends_with(end),
            None => line == expected,
        });
        assert!(found, "{expected:?} is missing or out of order in:\n{shown}");
    }
}

fn follow(page: &str) {
    let directory = checkout();
    let server = Server::start(&directory.path().join("data"));
    assert_documented_output(page, &run_page(directory.path(), &server, page));
}

fn follow_plain_queue_section(heading: &str) {
    let page = guide("messaging/use-a-plain-queue");
    follow(page.split("\n## ").find(|section| section.starts_with(heading)).expect("the section exists"));
}

/// Follows a page whose first block ends by starting the server. Returns the output of the other blocks.
fn follow_on_postgres(page: &str) -> String {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let directory = checkout();
    let port = cluster.port().to_string();
    let blocks = blocks(page, "sh");
    let (first, rest) = blocks.split_first().expect("a block");
    let first = first.replace(DATABASE_PORT, &port);
    let (before, serve) = first.trim_end().rsplit_once('\n').expect("lines");
    run_script(directory.path(), before);
    let serve = serve.strip_prefix("millpond ").expect("the server comes last");
    let words = serve.split(' ').map(|word| if word == ADDRESS { "127.0.0.1:0" } else { word });
    let server = Server::start_by(millpond().args(words));
    let rest = rest.concat().replace(DATABASE_PORT, &port).replace(ADDRESS, &server.address);
    run_script(directory.path(), &rest)
}

/// The push guide's Node handler, killed on drop.
struct Endpoint {
    child: Child,
    lines: Receiver<String>,
}

impl Endpoint {
    fn start(source: &str) -> Self {
        let mut node = Command::new("node");
        node.args(["--input-type=module", "--eval", source]).stdout(Stdio::piped());
        let mut child = node.spawn().expect("Node is installed");
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Self { child, lines }
    }

    fn next_line(&self) -> String {
        self.lines.recv_timeout(DEADLINE).expect("the endpoint prints a line")
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn the_worker_guide_works() {
    follow_plain_queue_section("Run a worker");
}

#[test]
fn the_diagnosis_guide_works() {
    follow(&guide("messaging/diagnose-a-plain-queue"));
}

#[test]
fn the_backoff_guide_works() {
    follow_plain_queue_section("Retry with backoff");
}

#[test]
fn the_dead_letter_guide_works() {
    follow_plain_queue_section("Replay dead letters");
}

#[test]
fn the_topic_guide_works() {
    follow(&guide("messaging/fan-out-with-topics"));
}

#[test]
fn the_subscription_guide_works() {
    follow(&guide("messaging/route-events-to-queues"));
}

/// Follows a page with a handler, and calls `then` while that still runs.
fn follow_with_endpoint(name: &str, then: impl FnOnce(&Server)) {
    let (page, directory) = (guide(name), checkout());
    let server = Server::start(&directory.path().join("data"));
    let source = blocks(&page, "js")[0].replace("3000", "0").replace("127.0.0.1:8400", &server.address);
    let endpoint = Endpoint::start(&source);
    let listening = endpoint.next_line();
    let port = listening.strip_prefix("listening on port ").expect("the port");
    run_page(directory.path(), &server, &page.replace("3000", port));
    assert_documented_output(&page, &endpoint.next_line());
    then(&server);
}

#[test]
fn the_push_guide_delivers_and_acks() {
    // The handler prints its line only after its ack has succeeded.
    follow_with_endpoint("guides/push-to-an-endpoint", |_| {});
}

#[test]
fn the_batch_guide_acks_one_message_and_retries_the_other() {
    follow_with_endpoint("guides/push-in-batches", |server| {
        let peek = |state| server.json("peek", &["--topic", "views", "--group", "counter", "--state", state]);
        let retried = eventually("a retry", || peek("delayed").pop().filter(|_| peek("leased").is_empty()));
        assert_eq!(retried["attempts"][0]["error"], "the view has no page");
        let trigger = server.json_one("trigger-show", &["count"]);
        assert!(trigger["max_batch_size"] == 100 && trigger["max_batch_timeout"] == "1s", "{trigger}");
    });
}

#[test]
fn the_transaction_guide_delivers_only_the_committed_message() {
    let page = guide("messaging/send-in-a-transaction");
    let (sending, _) = page.split_once("\n## Complete in a transaction\n").expect("the section");
    let shown = follow_on_postgres(sending);
    assert_documented_output(sending, &shown);
    assert!(
        shown.contains("\n{\"order\": 7}\n") && shown.contains("mail: 1 done, 0 failed, 0 lost"),
        "{shown}"
    );
}

#[test]
fn the_transaction_guide_completes_a_message_with_its_result() {
    let shown = follow_on_postgres(&guide("messaging/send-in-a-transaction"));
    assert!(shown.contains("post: 1 done, 0 failed, 0 lost"), "{shown}");
    assert!(shown.ends_with(" sale \n------\n    7\n(1 row)\n\n"), "{shown}");
}

/// The engine's own tests run the example program.
#[test]
fn the_embedding_guide_quotes_the_example_program() {
    let unindented = |code: &str| code.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let program = unindented(include_str!("../../../engine/examples/embed.rs"));
    for excerpt in blocks(&guide("guides/embed-the-engine"), "rust") {
        assert!(program.contains(&unindented(excerpt)), "{excerpt}");
    }
}
