//! Attached servers of one data directory under several socket names, as the SDKs derive before and after the host name changes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::process::{Ran, Server, millpond, run};

/// An attached server, which stops when it is dropped.
struct Attached {
    child: Child,
    /// Its status, or the cause of its failure.
    status: String,
}

impl Attached {
    fn start(socket: &Path, data: &Path) -> Self {
        let mut serve = millpond();
        let mut child =
            serve.args(["serve", "--attached"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        writeln!(child.stdin.as_mut().unwrap(), "{}", json!({ "socket": socket, "data_dir": data })).unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let report: Value = serde_json::from_str(&line).unwrap();
        let status = report.get("cause").unwrap_or(&report["status"]).as_str().unwrap().to_owned();
        Self { child, status }
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        // Waiting closes stdin.
        let _ = self.child.wait();
    }
}

fn call(socket: &Path, arguments: &[&str]) -> String {
    Ran::of(run(millpond().args(arguments).arg("--url").arg(format!("unix:{}", socket.display())))).done()
}

#[test]
fn a_second_name_leads_to_the_running_server_and_either_can_take_over() {
    let root = tempfile::tempdir().unwrap();
    let [data, home, office] =
        ["data", "run/home.sock", "run/office.sock"].map(|name| root.path().join(name));
    let mut queues = Vec::new();
    for (first, second, queue) in [(&home, &office, "mail"), (&office, &home, "reports")] {
        let owner = Attached::start(first, &data);
        assert_eq!(owner.status, "listening");
        let inode = first.metadata().unwrap().ino();
        for _ in 0..2 {
            assert_eq!(Attached::start(second, &data).status, "served");
        }
        call(second, &["queue", "create", queue]);
        queues.push(queue);
        let listed = call(first, &["queue", "list"]);
        assert!(queues.iter().all(|queue| listed.contains(queue)), "{listed}");
        assert_eq!(first.metadata().unwrap().ino(), inode, "the first name's clients are undisturbed");
    }
}

#[test]
fn the_server_of_another_host_or_directory_is_not_joined() {
    let root = tempfile::tempdir().unwrap();
    let [data, copy, first, second] =
        ["data", "copy", "run/first.sock", "run/second.sock"].map(|name| root.path().join(name));
    let _owner = Attached::start(&first, &data);

    // A copy of a running server's directory names that server's socket.
    let separate = Server::start(&copy);
    std::fs::copy(data.join("attached-socket"), copy.join("attached-socket")).unwrap();
    assert_eq!(Attached::start(&second, &copy).status, "in_use");
    drop(separate);
    assert_eq!(Attached::start(&second, &copy).status, "listening");

    assert_eq!(Attached::start(&root.path().join("other/second.sock"), &data).status, "in_use");
    // To another host, a socket on a shared volume is a file that refuses connections.
    let remote = root.path().join("run/remote.sock");
    drop(std::os::unix::net::UnixListener::bind(&remote).unwrap());
    std::fs::write(data.join("attached-socket"), remote.to_str().unwrap()).unwrap();
    assert_eq!(Attached::start(&second, &data).status, "in_use");
}
