//! The files of a SQLite server: they shrink after a purge, and need no `fallocate`.

use std::path::{Path, PathBuf};

use millpond_blackbox::client::event;
use millpond_blackbox::http::Request;
use millpond_blackbox::server::Launch;
use millpond_test_wait::eventually;
use serde_json::json;

/// Returns the database of a data directory's only environment.
pub(crate) fn database_file(directory: &Path) -> PathBuf {
    environment_files(directory).find(|path| path.extension().unwrap() == "sqlite").expect("a database")
}

pub(crate) fn open_database(directory: &Path) -> rusqlite::Connection {
    rusqlite::Connection::open(database_file(directory)).unwrap()
}

fn environment_files(directory: &Path) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(directory.join("environments")).unwrap().map(|entry| entry.unwrap().path())
}

#[test]
fn a_purge_returns_disk_space_also_in_a_database_without_incremental_vacuum() {
    for is_older in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let mebibytes = || {
            environment_files(directory.path()).map(|path| path.metadata().unwrap().len()).sum::<u64>() >> 20
        };
        let launch = Launch::on_files(directory.path());
        let server = launch.start();
        let mut client = server.client();
        for queue in ["large", "kept"] {
            client.create_queue(queue, json!({})).unwrap();
        }
        let headers = [("ce-specversion", "1.0"), ("ce-id", "1"), ("ce-source", "/"), ("ce-type", "t")];
        let request = Request {
            method: "POST",
            target: "/v1/queues/large:send",
            headers: &headers,
            body: &vec![7; 40 << 20],
        };
        assert_eq!(client.exchange(&request).unwrap().status, 200);
        // Its pages are at the end of the file, so they have to move.
        client.send("kept", &[event("1", &"k".repeat(20_000))], None).unwrap();
        server.stop();
        if is_older {
            open_database(directory.path()).execute_batch("pragma auto_vacuum = none; vacuum").unwrap();
        }
        assert!(mebibytes() >= 40);

        let server = launch.start();
        let mut client = server.client();
        client.call("POST", "/v1/queues/large:purge", &[], Some(&json!({}))).unwrap();
        eventually("the files have shrunk", || mebibytes() < 10);
        assert_eq!(client.lease_one("kept", 30, 20).unwrap().event["data"], "k".repeat(20_000));
        server.stop();
        assert!(launch.offline(&["check"]).status.success());
    }
}

#[test]
fn sends_work_on_a_file_system_without_fallocate() {
    let directory = tempfile::tempdir().unwrap();
    let (data, trace) = (directory.path().join("data"), directory.path().join("trace"));
    let refuse = "inject=fallocate:error=EOPNOTSUPP";
    let strace =
        ["strace", "-D", "-f", "-qq", "-e", "trace=fallocate", "-e", refuse, "-o", trace.to_str().unwrap()];
    let server = Launch::on_files(&data).run_by(&strace).start();
    server.client().create_queue("work", json!({})).unwrap();
    server.client().send("work", &[event("1", "one")], None).unwrap();
    server.stop();
    assert!(std::fs::read_to_string(trace).unwrap().contains("INJECTED"));
    assert_eq!(data.join("reserve").metadata().unwrap().len(), 32 << 20);
}
