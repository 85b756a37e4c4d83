//! Commands that read large or endless input stay within 512 MiB of memory.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use crate::jobs::{QUEUE, server};
use crate::process::{Ran, Server, binary};

fn run_limited(server: &Server, line: &str, stdin: &Path) -> Ran {
    let mut shell = Command::new("sh");
    shell.args(["-c", "ulimit -d 524288 && exec \"$@\"", "sh", binary()]).args(line.split(' '));
    shell.envs(server.variables.iter().cloned()).stdin(File::open(stdin).unwrap());
    Ran::of(shell.output().unwrap())
}

#[test]
fn a_large_file_of_jobs_is_validated_and_then_sent() {
    // The policy refuses all but the first job, which spares the server from storing them.
    let (directory, server) = server(&["--policy", "exclusive"]);
    let (path, line) = (directory.path().join("jobs"), format!("job send {QUEUE} --file -"));
    let mut jobs = format!("\"{}\"\n", "x".repeat(1 << 20)).repeat(97) + "oops\n";
    fs::write(&path, &jobs).unwrap();
    assert!(run_limited(&server, &line, &path).failed(2).contains("line 98 of stdin"));
    assert!(server.json("job-list", &[QUEUE]).is_empty());

    jobs.truncate(jobs.len() - "oops\n".len());
    fs::write(&path, &jobs).unwrap();
    let error = run_limited(&server, &line, &path).failed(1);
    assert!(error.contains("96 of 97 jobs were refused") && error.contains("job 11, for "), "{error}");
}

#[test]
fn endless_input_is_refused() {
    let (_directory, server) = server(&[]);
    for (line, code, mib_max) in [
        ("job send q --file -", 2, 16),
        ("job send q -", 1, 16),
        ("job flow -", 2, 16),
        ("publish --type t -", 1, 16),
        ("ack q -", 2, 16),
        ("send q --file - --split", 2, 120),
        ("send q --data-file -", 1, 100),
    ] {
        let error = run_limited(&server, line, Path::new("/dev/zero")).failed(code);
        assert!(error.contains(&format!("it is larger than {mib_max} MiB")), "{line}: {error}");
    }
}

#[test]
fn a_flow_and_the_copies_of_an_output_are_limited_before_they_are_built() {
    let (_directory, server) = server(&[]);
    let flow = "{\"ref\": \"a\", \"queue\": \"q\"}\n".repeat(1_001);
    assert!(server.feed(&["job", "flow", "-"], &flow).failed(1).contains("more than 1000 jobs"));
    let complete = [&["job", "complete", QUEUE, "--output", "-"][..], &["msg_1"; 200]].concat();
    assert!(server.feed(&complete, &"x".repeat(100 << 10)).failed(1).contains("exceed 16 MiB"));
}
