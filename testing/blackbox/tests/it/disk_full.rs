//! On a full disk, sends fail with `storage_full` while reads, acks and deletions still work. Sends resume
//! once space has been freed.
//!
//! The server gets a small file system of its own: a tmpfs in a private mount namespace that ends with the test. Its
//! files are reached through `/proc/PID/root`.

use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use millpond_blackbox::client::{CallError, Client, Counts, Lease, event};
use millpond_blackbox::server::{Launch, Server};
use millpond_test_wait::eventually;
use serde_json::{Value, json};

const QUEUE: &str = "work";
/// The server's minimum free space (64 MiB), its reserve (32 MiB), and 64 MiB for messages and the WAL.
const FILE_SYSTEM_MIB: usize = 160;
const EVENT_BYTES: usize = 100_000;
const EVENTS_PER_CALL: usize = 10;
/// Free space is measured each second.
const TIMEOUT_SECONDS: u64 = 10;

#[test]
fn sends_are_rejected_while_the_disk_is_full_and_acks_free_space() {
    let volume = Volume::mount();
    let server = volume.serve();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({"visibility_timeout": "3600s"})).expect("the queue is made");
    let sent = fill(&mut client);
    assert!(sent > 20, "only {sent} calls were taken");

    // Another file takes every remaining byte.
    let junk = volume.path("junk");
    fill_up(&junk);
    refused(&mut client);
    let held = take(&mut client, 30);
    ack(&mut client, &held[..15]);
    let nacked = client.nack(QUEUE, &held[15..]).expect("a nack is taken");
    assert_eq!(nacked, []);
    refused(&mut client);

    // Draining on a full disk needs WAL space, which the reserve provides.
    let left = drain(&mut client);
    assert_eq!(left + 15, sent * EVENTS_PER_CALL, "nothing is lost");
    std::fs::remove_file(junk).expect("it is removed");
    for second in 0.. {
        match send(&mut client) {
            Ok(_) => break,
            Err(error) => assert_eq!(error.code(), "storage_full", "{error:?}"),
        }
        assert!(second < TIMEOUT_SECONDS, "an empty queue takes no sends");
        // The queue is empty, so this waits for a second.
        client.lease(QUEUE, 1, 1).expect("an answer");
    }
    assert_eq!(drain(&mut client), EVENTS_PER_CALL);
    assert_eq!(client.counts(QUEUE).expect("counts"), Counts::default());
    server.stop();
}

#[test]
fn space_freed_by_acks_is_reused_automatically() {
    let volume = Volume::mount();
    let server = volume.serve();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({"visibility_timeout": "3600s"})).expect("the queue is made");
    let first = fill(&mut client);
    assert_eq!(drain(&mut client), first * EVENTS_PER_CALL);
    for second in 0.. {
        if send(&mut client).is_ok() {
            break;
        }
        assert!(second < TIMEOUT_SECONDS, "an empty queue takes no sends");
        client.lease(QUEUE, 1, 1).expect("an answer");
    }
    let again = fill(&mut client);
    assert!(again * 2 > first, "{first} calls were taken at first, {again} after that");
}

#[test]
fn completions_leave_space_for_purges_even_after_a_restart() {
    let volume = Volume::mount();
    let server = volume.serve();
    let mut client = server.client();
    for (queue, spec) in [("done", json!({})), ("jobs", json!({ "on_complete": "done" }))] {
        client
            .call("POST", &format!("/v1/jobQueues?queue_id={queue}"), &[], Some(&spec))
            .expect("a job queue");
    }
    let text = "x".repeat(EVENT_BYTES);
    let batch = json!({ "jobs": vec![json!({ "data": text }); EVENTS_PER_CALL] });
    assert_full(&until_refused(|| job_call(&mut client, "jobs:send", &batch)));
    let error = until_refused(|| {
        let fetched = job_call(&mut client, "jobs:fetch", &json!({ "max_jobs": 5 }))?;
        let jobs = fetched["jobs"].as_array().expect("jobs").iter();
        let jobs: Vec<_> = jobs.map(|job| json!({ "id": job["id"], "output": text })).collect();
        job_call(&mut client, "jobs:complete", &json!({ "jobs": jobs }))
    });
    assert_full(&error);
    assert!(format!("{error:?}").contains("until they are purged"), "{error:?}");

    // Another process takes every byte that becomes free.
    let mut server = server;
    for (round, stop) in [Server::stop, Server::kill].into_iter().enumerate() {
        stop(server);
        fill_up(&volume.path(&format!("junk-{round}")));
        server = volume.serve();
        let found = job_call(&mut server.client(), "done:find", &json!({ "page_size": 1 })).expect("a read");
        fill_up(&volume.path(&format!("more-{round}")));
        let job = json!({ "jobs": [{ "id": found["jobs"][0]["id"] }] });
        job_call(&mut server.client(), "done:delete", &job).expect("a deletion");
    }
    let mut client = server.client();
    job_call(&mut client, "jobs:purge", &json!({ "states": ["created", "completed"] })).expect("a purge");
    client.call("DELETE", "/v1/jobQueues/done?force=true", &[], None).expect("a deletion");
    for name in ["junk-0", "junk-1", "more-0", "more-1"] {
        std::fs::remove_file(volume.path(name)).expect("it is removed");
    }
    eventually("sends resume", || job_call(&mut client, "jobs:send", &batch).is_ok());
}

fn job_call(client: &mut Client, call: &str, body: &Value) -> Result<Value, CallError> {
    client.call("POST", &format!("/v1/jobQueues/{call}"), &[], Some(body))
}

fn until_refused<T>(mut call: impl FnMut() -> Result<T, CallError>) -> CallError {
    (0..FILE_SYSTEM_MIB).find_map(|_| call().err()).expect("more was stored than there is room for")
}

/// A small file system, kept by a process that waits for its input to close.
struct Volume {
    keeper: Child,
    directory: tempfile::TempDir,
    is_root: bool,
}

impl Volume {
    fn mount() -> Self {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let is_root = Command::new("id").arg("-u").output().expect("id can be run").stdout == b"0\n";
        let script = format!("mount -t tmpfs -o size={FILE_SYSTEM_MIB}m none \"$0\" && echo && exec cat");
        let mut command = Command::new("unshare");
        command.arg("--mount").args(if is_root { &[][..] } else { &["--user", "--map-root-user"] });
        command
            .args(["sh", "-c", &script])
            .arg(directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut keeper = command.spawn().expect("unshare can be run");
        keeper.stdout.take().expect("a pipe").read_exact(&mut [0]).expect("it is mounted");
        Self { keeper, directory, is_root }
    }

    fn serve(&self) -> Server {
        let keeper = self.keeper.id().to_string();
        let mut words = vec!["nsenter", "--target", &keeper, "--mount"];
        words.extend(if self.is_root { &[][..] } else { &["--user", "--preserve-credentials"] });
        Launch::on_files(&self.directory.path().join("data")).run_by(&words).start()
    }

    /// Returns the path through which the test can reach a file on the volume.
    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{}/{name}", self.keeper.id(), self.directory.path().display()))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.keeper.wait();
    }
}

fn fill_up(path: &Path) {
    let mut file = File::create(path).expect("it can be made");
    for size in [1 << 20, 1 << 12] {
        let chunk = vec![0_u8; size];
        let error = loop {
            if let Err(error) = file.write_all(&chunk) {
                break error;
            }
        };
        assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    }
}

fn send(client: &mut Client) -> Result<Vec<String>, CallError> {
    let data = "x".repeat(EVENT_BYTES);
    let events: Vec<Value> = (0..EVENTS_PER_CALL).map(|number| event(&number.to_string(), &data)).collect();
    client.send(QUEUE, &events, None)
}

/// Sends until a request is rejected, and returns the number accepted.
fn fill(client: &mut Client) -> usize {
    for calls in 0..FILE_SYSTEM_MIB {
        if let Err(error) = send(client) {
            assert_full(&error);
            return calls;
        }
    }
    panic!("more was taken than there is room for");
}

fn refused(client: &mut Client) {
    assert_full(&send(client).expect_err("there is no room"));
}

fn assert_full(error: &CallError) {
    let CallError::Refused { status: 507, code, text } = error else { panic!("{error:?}") };
    assert_eq!(code, "storage_full", "{text}");
    let problem: Value = serde_json::from_str(text).expect("JSON");
    assert_eq!((&problem["effect"], &problem["retryable"]), (&json!("none"), &json!(true)), "{text}");
}

fn take(client: &mut Client, count: usize) -> Vec<Lease> {
    let mut leases = Vec::new();
    while leases.len() < count {
        let max = (count - leases.len()).min(EVENTS_PER_CALL);
        let taken = client.lease(QUEUE, max as u64, 0).expect("a lease is granted");
        assert!(!taken.is_empty(), "there are messages");
        leases.extend(taken.into_iter().map(|delivery| delivery.lease));
    }
    leases
}

fn ack(client: &mut Client, leases: &[Lease]) {
    assert_eq!(client.ack(QUEUE, leases).expect("an ack is taken"), []);
}

/// Leases and acks every message, and returns their number.
fn drain(client: &mut Client) -> usize {
    let mut count = 0;
    loop {
        let taken = client.lease(QUEUE, EVENTS_PER_CALL as u64, 0).expect("a lease is granted");
        if taken.is_empty() {
            return count;
        }
        count += taken.len();
        let leases: Vec<Lease> = taken.into_iter().map(|delivery| delivery.lease).collect();
        ack(client, &leases);
    }
}
