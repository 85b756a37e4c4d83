//! The harness for all table tests. A test is a text transcript of commands and their responses.
//!
//! Each line is a command (`verb name key=value …`), and lines that begin with `->` are its expected
//! responses. The harness runs the commands and records a new transcript, which must equal the original. A
//! message is named in its send, a lease by message and count (`a#2` is the second lease of message `a`), and
//! a waiting request by `as=`. Times are seconds since the start of the test.

mod commands;
mod outcomes;
mod sql;
mod store;
mod triggers;
mod words;
mod world;

use world::World;

/// Runs a transcript and asserts that the responses match.
#[track_caller]
pub(crate) fn check(transcript: &str) {
    let mut world = World::new(transcript);
    let mut found = String::new();
    for line in transcript.lines().map(str::trim) {
        if line.starts_with("->") {
            continue;
        }
        found.push_str(line);
        found.push('\n');
        if line.is_empty() || line.starts_with('#') || line.starts_with("with ") {
            continue;
        }
        for answer in world.run(line) {
            found.push_str(&format!("-> {answer}\n"));
        }
    }
    let expected: String = transcript.lines().map(|line| format!("{}\n", line.trim())).collect();
    if found != expected {
        panic!("the transcript is in truth\n{found}\nand not\n{expected}");
    }
}
