//! Interactive behaviour: the README's quick start, confirmation of destructive commands, progress and Ctrl-C.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use millpond_blackbox::binary;
use millpond_blackbox::client::Counts;
use millpond_blackbox::server::{Launch, Server};
use millpond_blackbox::terminal::{Terminal, looks_like};
use rustix::process::Signal;
use serde_json::json;

fn open() -> (tempfile::TempDir, Server, Terminal) {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let server = Launch::of(&directory.path().join("data")).start();
    let terminal = Terminal::open(directory.path(), &format!("http://{}", server.address()));
    (directory, server, terminal)
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn readme() -> String {
    std::fs::read_to_string(root().join("README.md")).expect("it can be read")
}

/// Returns the README's CLI commands, and the output that it shows for them.
fn first_minute(readme: &str) -> (String, Vec<String>) {
    let (_, start) = readme.split_once("\n## Use any language\n").expect("the section");
    let blocks: Vec<&str> = start.split("```").skip(1).step_by(2).collect();
    let find = |has: &str| *blocks.iter().find(|block| block.contains(has)).expect("the block");
    let pasted = find("millpond job work").strip_prefix("sh\n").expect("it is for a shell");
    let shown = find("created job queue").lines().skip(1).map(str::to_owned).collect();
    (pasted.to_owned(), shown)
}

/// Returns the output of `make run`.
fn printed(address: &str) -> String {
    let output = Command::new(root().join("scripts/first-minute")).arg(address).output();
    String::from_utf8(output.expect("it can be run").stdout).expect("utf-8")
}

/// Follows the README in a copy of the files that `make run` uses. The two build scripts take minutes and `make test` has
/// already run them, so they are replaced. The SDK's tests run the TypeScript example.
#[test]
fn the_readme_quick_start_prints_the_documented_output() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let (tree, programs) = (directory.path().join("millpond"), directory.path().join("bin"));
    for made in [&tree.join("scripts"), &tree.join("target/release"), &programs] {
        std::fs::create_dir_all(made).expect("it can be made");
    }
    for file in ["Makefile", "scripts/first-minute", "scripts/install-commands"] {
        std::fs::copy(root().join(file), tree.join(file)).expect("it can be copied");
    }
    let link = format!("ln -s '{}' target/release/millpond", binary::millpond().display());
    let pack =
        "until [ -d dist ]; do sleep 0.05; done; cd dist; touch millpond-linux-x64-0.1.0.tgz SHA256SUMS";
    for (script, command) in [("build", link.as_str()), ("dist", pack)] {
        let script = tree.join("scripts").join(script);
        std::fs::write(&script, format!("#!/bin/sh\n{command}\n")).expect("it can be written");
        std::fs::set_permissions(script, std::fs::Permissions::from_mode(0o755)).expect("set");
    }

    let mut server = Terminal::open_with(&tree, &programs, &[("CARGO_TARGET_DIR", "target")]);
    // Uses a free port instead of the default.
    server.line("make run LISTEN=127.0.0.1:0");
    server.wait_for("listening on ");
    let url = server.wait_for("\r\n").trim().to_owned();
    let mut terminal = Terminal::open_with(&tree, &programs, &[("MILLPOND_URL", &url)]);
    let (pasted, shown) = first_minute(&readme());
    assert_eq!((pasted.lines().count(), shown.len()), (5, 4));
    // The quotes keep the echoed input from matching the end marker.
    terminal.paste(&format!("{pasted}echo 'that was'' all'\n"));
    let (mut seen, mut expected) = (Vec::new(), shown.iter());
    let mut next = expected.next();
    while seen.last().is_none_or(|line| line != "that was all") {
        let line = terminal.next_line();
        // The echoed input is interleaved with the output.
        if next.is_some_and(|next| looks_like(&line, next)) {
            next = expected.next();
        }
        seen.push(line);
    }
    assert_eq!(next, None, "{seen:#?}");
    // The server has done all this while the archives were being packed.
    std::fs::create_dir(tree.join("dist")).expect("it can be created");
    server.wait_for("/millpond/dist/millpond-0.*.tgz");
    server.wait_for("npm install --save-optional ");
    server.wait_for("/millpond/dist/millpond*.whl");
    server.key("C-c");
    server.line("echo 'it has'' ended'");
    server.wait_for("it has ended");
    let refused = terminal.run("millpond queue list");
    assert!(refused.contains("cannot reach") && refused.ends_with("3."), "{refused}");
}

#[test]
fn make_run_prints_the_readme_commands() {
    let (pasted, _) = first_minute(&readme());
    let printed = printed("127.0.0.1:9");
    let block = printed.split("\n\n").nth(1).expect("the lines stand between blank ones");
    let (first, rest) = block.split_once('\n').expect("lines");
    assert!(first.contains("/release:\"$PATH\"") && first.ends_with("=http://127.0.0.1:9"), "{first}");
    assert_eq!(rest, pasted.trim_end().split_once('\n').expect("lines").1);
}

#[test]
fn the_curl_commands_send_lease_and_ack() {
    let (_directory, server, mut terminal) = open();
    let printed = printed(&server.address().to_string());
    let lines: Vec<&str> = printed.lines().skip_while(|line| !line.starts_with("curl ")).collect();
    let mut lines = lines.into_iter().filter(|line| !line.is_empty());
    let mut paste = |answer: &str| {
        terminal.paste(&format!("{}\n", lines.next().expect("a line")));
        terminal.wait_for(answer)
    };
    paste(r#"{"message_ids":["msg_"#);
    let counts = |client: &mut millpond_blackbox::client::Client| client.counts("hello").expect("counts");
    assert_eq!(counts(&mut server.client()), Counts { ready: 1, ..Counts::default() });
    let leased = paste(r#""delivery_count":1"#);
    assert!(leased.contains(r#"{"messages":[{"message_id":"msg_"#), "{leased}");
    assert_eq!(counts(&mut server.client()), Counts { leased: 1, ..Counts::default() });
    paste(r#"{"stale_leases":[]}"#);
    assert_eq!(counts(&mut server.client()), Counts::default());
    assert_eq!(lines.next(), None, "send, lease, ack");
    server.stop();
}

#[test]
fn queue_why_matches_the_guide() {
    let (_directory, server, mut terminal) = open();
    let guide = include_str!("../../../../docs/messaging/diagnose-a-plain-queue.md");
    let sessions: Vec<&str> = guide.split("```console\n").skip(1).collect();
    let mut asked = 0;
    for session in sessions {
        let session = session.split("```").next().unwrap_or_default();
        for part in session.split("$ ").skip(1) {
            let (command, expected) = part.split_once('\n').expect("a line");
            asked += usize::from(command.starts_with("millpond why "));
            let shown = terminal.lines_of(command);
            let expected: Vec<&str> = expected.lines().collect();
            let alike = shown.len() == expected.len()
                && shown.iter().zip(&expected).all(|(line, pattern)| looks_like(line, pattern));
            assert!(alike, "{command} shows {shown:#?}\nand not {expected:#?}");
        }
    }
    assert_eq!(asked, 4, "four reasons");
    server.stop();
}

#[test]
fn destructive_commands_ask_for_confirmation() {
    let (_directory, server, mut terminal) = open();
    server.client().create_queue("mail", json!({})).expect("it is made");
    terminal.run("millpond send mail 1 && millpond send mail 2");
    let counts = || server.client().counts("mail").expect("counts").ready;

    terminal.line("millpond queue purge mail; echo \"code:\"\" $?\"\".\"");
    terminal.wait_for("Remove 2 messages from queue mail? [y/N] ");
    terminal.line("n");
    let shown = terminal.wait_for("code: 1.");
    assert!(shown.contains("did not purge queue mail: it was not confirmed"), "{shown}");
    assert_eq!(counts(), 2);

    // Only an explicit yes confirms.
    terminal.line("millpond queue delete mail; echo \"code:\"\" $?\"\".\"");
    terminal.wait_for("Delete queue mail with 2 messages? [y/N] ");
    terminal.key("Enter");
    terminal.wait_for("code: 1.");
    assert_eq!(counts(), 2);

    // The prompt can be cancelled.
    terminal.line("millpond queue delete mail");
    terminal.wait_for("[y/N] ");
    terminal.key("C-c");
    terminal.wait_for("interrupted");

    terminal.line("millpond queue purge mail; echo \"code:\"\" $?\"\".\"");
    terminal.wait_for("[y/N] ");
    terminal.line("yes");
    let shown = terminal.wait_for("code: 0.");
    assert!(shown.contains("removed 2 messages"), "{shown}");
    assert_eq!(counts(), 0);

    // There is no prompt with `--yes`, or without a terminal.
    let shown = terminal.run("millpond queue purge mail --yes");
    assert!(shown.ends_with("0."), "{shown}");
    let shown = terminal.run("millpond queue purge mail < /dev/null");
    assert!(shown.ends_with("2."), "{shown}");
    server.stop();
}

#[test]
fn a_long_send_shows_progress() {
    let (directory, server, mut terminal) = open();
    server.client().create_queue("mail", json!({})).expect("it is made");
    let file = directory.path().join("lines.jsonl");
    let lines: String = (0..20_000).map(|number| format!("{{\"number\": {number}}}\n")).collect();
    std::fs::write(&file, lines).expect("it can be written");
    terminal.line(&format!("millpond send mail --file {}", file.display()));
    terminal.wait_for(" KiB");
    terminal.wait_for("sent 20000 messages to mail");
    server.stop();
}

#[test]
fn ctrl_c_lets_the_command_of_a_worker_finish() {
    let (directory, server, mut terminal) = open();
    server.client().create_queue("mail", json!({})).expect("it is made");
    terminal.run("millpond send mail 1");
    let gate = directory.path().join("gate");
    assert!(Command::new("mkfifo").arg(&gate).status().expect("mkfifo can be run").success());
    let exec = format!("echo be\"\"gun; cat {}", gate.display());
    terminal.line(&format!("millpond work mail --exec '{exec}'; echo \"code:\"\" $?\"\".\""));
    terminal.wait_for("begun");
    terminal.key("C-c");
    terminal.wait_for("waiting for running commands; a second signal terminates them");
    std::fs::write(&gate, "the gate is open\n").expect("it can be written");
    terminal.wait_for("the gate is open");
    let shown = terminal.wait_for("code: 0.");
    assert!(shown.contains("mail: 1 done, 0 failed, 0 lost"), "{shown}");
    assert_eq!(server.client().counts("mail").expect("counts"), Counts::default());
    server.stop();
}

#[test]
fn a_long_drain_shows_progress() {
    let (directory, server, mut terminal) = open();
    server.client().create_queue("mail", json!({})).expect("it is made");
    terminal.run("printf '1\\n2\\n3\\n' | millpond send mail -");
    let gate = directory.path().join("gate");
    assert!(Command::new("mkfifo").arg(&gate).status().expect("mkfifo can be run").success());
    // The first message finishes immediately, and the second when the gate opens.
    let exec = format!("test $(cat) != 2 || cat {}", gate.display());
    terminal.line(&format!("millpond work mail --exec '{exec}' --drain"));
    terminal.wait_for(" 1/3 ");
    std::fs::write(&gate, "").expect("it can be written");
    terminal.wait_for("mail: 3 done, 0 failed, 0 lost");
    server.stop();
}

#[test]
fn a_long_purge_shows_progress() {
    let (_directory, server, mut terminal) = open();
    server.client().create_queue("mail", json!({})).expect("it is made");
    terminal.run("millpond send mail 1");
    // Freezing the server lets the test control how long the request takes.
    server.signal(Signal::STOP);
    terminal.line("millpond queue purge mail --yes");
    terminal.wait_for(" purging ");
    server.signal(Signal::CONT);
    terminal.wait_for("removed 1 message");
    server.stop();
}

/// Starts `millpond dev` with a shell script as its command, from a launcher that afterwards reads a line itself.
fn develop(script: &str) -> (tempfile::TempDir, Terminal) {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let launcher = "trap 'echo launcher interrupted' INT
        millpond dev --listen 127.0.0.1:0 -- sh command.sh; echo \"ended with $?.\"
        read line; echo \"launcher got $line.\"";
    for (name, text) in [("launcher.sh", launcher), ("command.sh", script)] {
        std::fs::write(directory.path().join(name), text).expect("it can be written");
    }
    let terminal = Terminal::open(directory.path(), "");
    terminal.line("sh launcher.sh");
    (directory, terminal)
}

#[test]
fn the_command_of_dev_has_the_terminal_until_it_ends() {
    let (_directory, mut terminal) = develop(
        "test -t 0 && stty -echo && echo 'password?'; read line < /dev/tty; echo \"got $line.\"
        read line; echo \"got $line.\"; exit 7",
    );
    terminal.wait_for("password?");
    terminal.line("secret");
    assert!(!terminal.wait_for("got ").contains("secret"));
    terminal.wait_for("secret.");
    terminal.key("C-z");
    terminal.wait_for("Stopped");
    terminal.run("stty echo");
    terminal.line("fg");
    terminal.line("more");
    terminal.wait_for("got more.");
    terminal.wait_for("ended with 7.");
    terminal.line("last");
    terminal.wait_for("launcher got last.");
}

#[test]
fn ctrl_c_reaches_the_worker_of_dev_once_and_its_launcher_too() {
    // The first shell exits at once, and leaves a worker that reports each signal.
    let (_directory, mut terminal) = develop(
        r#"read line; trap 'exit 3' INT
        env --default-signal=INT sh -c 'trap "echo second signal" TERM
            trap "stopping=1" INT; echo begun; until [ "$stopping" ]; do sleep 0.05; done
            millpond job-queue create last --data-dir data; sleep 0.5; echo drained' & wait"#,
    );
    terminal.line("go");
    terminal.wait_for("begun");
    terminal.key("C-c");
    let shown = terminal.wait_for("ended with 3.");
    assert!(shown.contains("drained") && shown.contains("launcher interrupted"), "{shown}");
    assert!(!shown.contains("second signal"), "{shown}");
}

#[test]
fn the_command_of_dev_is_not_stopped_for_ever_after_its_launcher_has_gone() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let script = "read line < gate; read line < /dev/tty || echo 'no terminal'";
    std::fs::write(directory.path().join("command.sh"), script).expect("it can be written");
    let mut terminal = Terminal::open(directory.path(), "");
    terminal.run("mkfifo gate; sh -c 'millpond dev --listen 127.0.0.1:0 -- sh command.sh &'");
    terminal.line("echo > gate");
    terminal.wait_for("no terminal");
}

#[test]
fn dev_leaves_the_terminal_to_a_sibling_and_suspends_its_command() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let launcher =
        "millpond dev --listen 127.0.0.1:0 -- sh -c 'echo $$ $PPID > ids; echo begun; exec sleep 600' < /dev/tty &
        while read line; do echo \"sibling got $line.\"; done; kill $!; wait; echo ended";
    std::fs::write(directory.path().join("launcher.sh"), launcher).expect("it can be written");
    let mut terminal = Terminal::open(directory.path(), "");
    terminal.line("sh launcher.sh");
    terminal.wait_for("begun");
    terminal.line("key");
    terminal.wait_for("sibling got key.");
    terminal.key("C-z");
    terminal.wait_for("Stopped");
    // The shell waits only for the launcher. The command and `millpond dev` stop after it.
    terminal
        .run("for id in $(cat ids); do until grep -q 'State:.T' /proc/$id/status; do sleep 0.05; done; done");
    terminal.line("fg");
    terminal.line("more");
    terminal.wait_for("sibling got more.");
    terminal.key("C-d");
    terminal.wait_for("ended");
}

#[test]
fn dev_lends_the_terminal_to_a_prompt_under_a_wrapper_that_is_not_stopped() {
    let (_directory, mut terminal) = develop("exec timeout 600 sh -c 'read line; echo \"got $line.\"'");
    terminal.line("answer");
    terminal.wait_for("got answer.");
}
