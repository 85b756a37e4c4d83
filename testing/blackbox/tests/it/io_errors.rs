//! Failed flushes of SQLite's files are reported. The store's own tests show, on a simulated disk, that they lose nothing.

use std::fs;
use std::path::Path;
use std::process::Command;

use millpond_blackbox::binary;
use millpond_blackbox::client::event;
use millpond_blackbox::server::{Launch, Server};
use millpond_test_wait::eventually;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::files::database_file;

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn create_data(data: &Path) {
    let server = Launch::on_files(data).start();
    server.client().create_queue("work", json!({})).unwrap();
    server.stop();
}

/// Ends the strace that the server was started with, and so its injected errors.
fn heal(server: &Server) {
    let status = fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
    let tracer = status.lines().find_map(|line| line.strip_prefix("TracerPid:")).unwrap();
    kill_process(Pid::from_raw(tracer.trim().parse().unwrap()).unwrap(), Signal::KILL).unwrap();
}

#[test]
fn lasting_checkpoint_errors_fail_sends_readiness_and_doctor_until_the_disk_recovers() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path();
    create_data(data);
    let database = database_file(data);
    let inject = "--inject=fdatasync:error=EIO";
    let strace = ["strace", "-Dfqq", "-o/dev/null", "--trace=fdatasync", inject, "-P", text(&database)];
    let server = Launch::on_files(data).run_by(&strace).start();
    let mut client = server.client();
    // Large, so that the WAL soon needs a checkpoint.
    let data = "x".repeat(100_000);
    let mut send = || client.send("work", &[event("1", &data)], None);
    let ready = || server.client().call("GET", "/readyz", &[], None);
    let url = format!("http://{}", server.address());
    let doctor = || Command::new(binary::millpond()).args(["doctor", "--server", &url]).output().unwrap();

    let (acknowledged, error) = (0..1_000).find_map(|count| Some((count, send().err()?))).unwrap();
    assert_eq!(error.code(), "storage_unavailable");
    assert_eq!(eventually("readiness fails", || ready().err()).code(), "storage_unavailable");
    server.client().call("GET", "/healthz", &[], None).unwrap();
    let report = doctor();
    assert_eq!(report.status.code(), Some(1));
    let found = String::from_utf8_lossy(&report.stdout);
    assert!(
        found.contains("cannot write") && found.contains("envs/default is stalled (unavailable)"),
        "{report:?}"
    );

    heal(&server);
    eventually("the server is ready", || ready().is_ok());
    send().unwrap();
    assert!(doctor().status.success());
    assert_eq!(server.client().counts("work").unwrap().ready, acknowledged + 1);
    let log = server.stop().log;
    assert!(log.contains("a checkpoint failed") && log.contains(text(&database)), "{log}");
}

#[test]
fn a_backup_or_restore_fails_if_any_flush_of_its_copy_does() {
    let directory = tempfile::tempdir().unwrap();
    let [data, backup, trace] = ["data", "backup", "trace"].map(|name| directory.path().join(name));
    create_data(&data);
    let commands = [
        (&["backup", "--to", text(&backup)][..], "/backup.part/"),
        (&["restore", "--yes", "--from", text(&backup)], "/environments/"),
    ];
    for (arguments, folder) in commands {
        let mut failed_copies = 0;
        for call in ["fsync", "fdatasync"] {
            for nth in 1.. {
                if arguments[0] == "backup" && backup.exists() {
                    fs::remove_dir_all(&backup).unwrap();
                }
                let output = Command::new("strace")
                    .args(["-fqqy", "-o", text(&trace), "--trace", call])
                    .arg(format!("--inject={call}:error=EIO:when={nth}"))
                    .arg(binary::millpond())
                    .args(arguments)
                    .args(["--data-dir", text(&data)])
                    .output()
                    .unwrap();
                let calls = fs::read_to_string(&trace).unwrap();
                let Some(failed) = calls.lines().find(|line| line.contains("INJECTED")) else {
                    assert!(output.status.success(), "{output:?}");
                    break;
                };
                if failed.contains(folder) {
                    assert!(!output.status.success(), "{arguments:?} ignored {failed}");
                    failed_copies += 1;
                }
            }
        }
        assert!(failed_copies > 1, "{arguments:?}");
    }
    assert!(Launch::on_files(&data).offline(&["check"]).status.success());
}
