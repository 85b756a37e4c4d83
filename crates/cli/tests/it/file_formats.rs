//! Files as editors, Windows tools and spreadsheets save them.

use std::fs::{self, File};
use std::path::Path;

use serde_json::{Value, json};

use crate::jobs::{self, QUEUE};
use crate::process::{Ran, Server};

/// Runs a command with these bytes both on stdin and in the file that `FILE` stands for.
fn with_input(server: &Server, directory: &Path, arguments: &[&str], bytes: &[u8]) -> Ran {
    let path = directory.join("FILE");
    fs::write(&path, bytes).unwrap();
    let mut command = server.command(arguments);
    Ran::of(command.current_dir(directory).stdin(File::open(path).unwrap()).output().unwrap())
}

fn payloads(server: &Server) -> Value {
    server
        .json("lease", &["q", "--max", "100"])
        .iter()
        .map(|leased| leased["event"]["data"].clone())
        .collect()
}

/// Encodes text as `>` does in Windows PowerShell.
fn powershell(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn every_command_reads_what_windows_tools_save() {
    let (directory, server) = jobs::server(&[]);
    let run =
        |arguments: &[&str], bytes: &[u8]| with_input(&server, directory.path(), arguments, bytes).done();
    server.run(&["queue", "create", "q"]).done();
    let text = "{\n  \"name\": \"Zoë 🐎\"\n}\n";
    let expected = json!({ "name": "Zoë 🐎" });
    for bytes in [text.into(), format!("\u{feff}{text}").into_bytes(), powershell(text)] {
        run(&["send", "q", "--file", "FILE"], &bytes);
        run(&["send", "q", "-"], &bytes);
        assert_eq!(payloads(&server), json!([expected, expected]));
        let id = run(&["job", "send", QUEUE, "--file", "FILE"], &bytes);
        assert_eq!(jobs::show(&server, id.trim())["data"], expected);
        let id = run(&["publish", "--type", "t", "-"], &bytes);
        assert_eq!(server.json_one("event-show", &[id.trim()])["event"]["data"], expected);
    }
    server.run(&["send", "q", "1"]).done();
    let lease = server.run(&["lease", "q", "--json"]).done();
    assert_eq!(run(&["ack", "q", "-"], &powershell(&lease)), "acked 1 message\n");
    let flow = json!([{ "ref": "a", "queue": QUEUE }, { "ref": "b", "queue": QUEUE, "depends_on": ["a"] }]);
    assert_eq!(run(&["job", "flow", "FILE"], &powershell(&format!("{flow:#}"))).matches(QUEUE).count(), 2);
}

#[test]
fn an_array_is_one_message_unless_it_is_split() {
    let (directory, server) = jobs::server(&[]);
    let run = |arguments: &[&str]| with_input(&server, directory.path(), arguments, b"[\n  1,\n  [2]\n]\n");
    server.run(&["queue", "create", "q"]).done();
    for command in [&["send", "q", "--file", "FILE"][..], &["job", "send", QUEUE, "--file", "FILE"]] {
        let ran = run(command);
        assert!(ran.code == Some(0) && ran.stderr.contains("use --split"), "{ran:?}");
    }
    assert_eq!(payloads(&server), json!([[1, [2]]]));
    assert_eq!(run(&["job", "send", QUEUE, "--file", "FILE", "--split"]).done().lines().count(), 2);
    for _ in 0..2 {
        run(&["send", "q", "--file", "FILE", "--split", "--idempotency-key", "k"]).done();
    }
    run(&["send", "q", "[3, 4]", "--split"]).done();
    assert_eq!(payloads(&server), json!([1, [2], 3, 4]));

    let many = json!((0..250).collect::<Vec<_>>()).to_string();
    server.run(&["send", "q", &many, "--split", "--idempotency-key", "many"]).done();
    assert_eq!(server.json_one("queue-show", &["q"])["status"]["ready_count"], "250");
}

#[test]
fn an_empty_file_gets_a_warning() {
    let (directory, server) = jobs::server(&[]);
    server.run(&["queue", "create", "q"]).done();
    let batch = server.run(&["job", "batch", "create", QUEUE]).done();
    for (command, code, stdout) in [
        (&["job", "batch", "add", batch.trim(), QUEUE, "--split", "--file"][..], 0, "added 0 jobs\n"),
        (&["job", "send", QUEUE, "--split", "--file"], 0, ""),
        (&["send", "q", "--split", "--file"], 0, "sent 0 messages to q\n"),
        (&["job", "flow"], 1, ""),
    ] {
        for bytes in [Vec::new(), powershell("\n"), b"[]".to_vec()] {
            let ran = with_input(&server, directory.path(), &[command, &["FILE"]].concat(), &bytes);
            assert_eq!((ran.code, ran.stdout.as_str()), (Some(code), stdout));
            assert_eq!(ran.stderr.matches("warning: FILE is empty").count(), 1, "{ran:?}");
        }
    }
}

#[test]
fn csv_is_refused_by_name() {
    let (directory, server) = jobs::server(&[]);
    for command in [&["send", "q", "--file", "FILE"][..], &["job", "send", QUEUE, "--file", "FILE"]] {
        let stderr = with_input(&server, directory.path(), command, b"name,total\nAda,3\n").failed(2);
        assert!(stderr.contains("line 1 of FILE: it looks like CSV, not JSON; convert it"), "{stderr}");
    }
}

#[test]
fn an_export_that_powershell_saved_can_be_imported() {
    let (directory, server) = jobs::server(&[]);
    server.signal(libc::SIGTERM);
    assert!(server.ended().0.success());
    let run = |line: &str| {
        let mut command = crate::process::millpond();
        Ran::of(crate::process::run(command.args(line.split(' ')).current_dir(directory.path())))
    };
    let export = run("export --data-dir data --to -").stdout;
    fs::write(directory.path().join("export"), powershell(&export)).unwrap();
    run("import --data-dir copy --from export").done();
}
