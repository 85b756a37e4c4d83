//! The database's disk is full. Writes that need space fail, no acknowledged write is lost, and the server
//! recovers automatically once space is freed.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::path::Path;

use millpond_blackbox::client::{CallError, Called, Client, Counts, event};
use millpond_test_postgres::{Cluster, Part};
use serde_json::{Value, json};

use super::ledger::assert_retryable;
use super::outages::drain;
use super::{LONG, QUEUE, World, take, until};

const DISK_MIB: u32 = 120;
/// The size of the filler file that is deleted to free space.
const JUNK_BYTES: usize = 32 << 20;
const EVENT_BYTES: usize = 50_000;
const EVENTS_PER_CALL: usize = 10;
/// More than enough requests to fill the disk.
const CALLS_MAX: usize = 2 * (DISK_MIB as usize) * 1_000_000 / EVENT_BYTES / EVENTS_PER_CALL;

#[test]
fn sends_are_rejected_while_the_data_disk_is_full_and_resume_afterwards() {
    let cluster = Cluster::start_on_small_disk(Part::Data, DISK_MIB, &[]).expect("PostgreSQL is installed");
    let world = World::on(cluster);
    let server = world.launch.start();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({})).expect("the queue is made");
    super::send(&mut client, "held");
    let held = take(&mut client, LONG).lease;
    let junk = world.cluster.on_small_disk("junk").expect("it has room");
    std::fs::write(&junk, vec![0; JUNK_BYTES]).expect("there is room");
    let mut sent = Vec::new();
    let refused = (0..CALLS_MAX).find_map(|call| send(&mut client, call, &mut sent).err());
    assert_full(&refused.expect("more was taken than there is room for"));
    assert!(sent.len() > 20, "only {} were taken", sent.len());
    fill_up(&world.cluster.on_small_disk("rest").expect("it has room"));
    assert_full(&send(&mut client, CALLS_MAX, &mut Vec::new()).expect_err("there is no room"));
    // There is no reserve, so a request may fail, but its response must be accurate.
    let leases = std::slice::from_ref(&held);
    let acked = with_room(client.ack(QUEUE, leases));
    println!("an ack with no room at all: {acked:?}");
    match &acked {
        Ok(stale) => assert!(stale.as_ref().is_none_or(Vec::is_empty), "{stale:?}"),
        Err(error) => assert_retryable(error),
    }
    std::fs::remove_file(&junk).expect("it is removed");
    // The server recovers automatically, with exactly the acknowledged messages.
    until(&Some(sent.len() as u64), || with_room(client.counts(QUEUE).map(|counts| counts.ready)));
    if !matches!(acked, Ok(Some(_))) {
        until(&Some(Vec::new()), || with_room(client.ack(QUEUE, leases)));
    }
    until(&true, || with_room(send(&mut client, CALLS_MAX, &mut sent)).map(|sent| sent.is_some()));
    assert_all_come(&mut client, &sent);
    server.stop();
}

#[test]
fn a_database_crash_on_a_full_wal_disk_loses_no_acknowledged_write() {
    let settings = [("max_wal_size", "32MB"), ("min_wal_size", "32MB")];
    let cluster =
        Cluster::start_on_small_disk(Part::Log, DISK_MIB, &settings).expect("PostgreSQL is installed");
    let mut world = World::on(cluster);
    let server = world.launch.start();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({"visibility_timeout": "3600s"})).expect("the queue is made");
    let mut sent = Vec::new();
    send(&mut client, 0, &mut sent).expect("there is room");
    let junk = world.cluster.on_small_disk("junk").expect("it has room");
    fill_up(&junk);
    let failed = (1..CALLS_MAX).find_map(|call| send(&mut client, call, &mut sent).err());
    let failed = failed.expect("more was taken than there is room for");
    assert!(world.cluster.log().contains("PANIC"), "{failed:?}: {}", world.cluster.log());
    std::fs::remove_file(&junk).expect("it is removed");
    // PostgreSQL may have shut down by now. Restart it as a supervisor would.
    world.cluster.kill().expect("it was started");
    world.cluster.run().expect("there is room");
    until(&true, || client.counts(QUEUE).map(|counts| counts.ready >= sent.len() as u64));
    until(&true, || with_room(send(&mut client, CALLS_MAX, &mut sent)).map(|sent| sent.is_some()));
    assert_all_come(&mut client, &sent);
    server.stop();
}

/// Maps an error to `None` while space is still unavailable.
fn with_room<T>(answer: Called<T>) -> Called<Option<T>> {
    match answer {
        Err(error) if error.code() == "storage_full" => Ok(None),
        answer => answer.map(Some),
    }
}

/// Sends a few messages, and records their tags if the send is acknowledged.
fn send(client: &mut Client, call: usize, sent: &mut Vec<String>) -> Result<(), CallError> {
    let tags: Vec<String> = (0..EVENTS_PER_CALL).map(|number| format!("{call}-{number}-")).collect();
    let padding = noise(EVENT_BYTES);
    let events: Vec<Value> = tags.iter().map(|tag| event(tag, &format!("{tag}{padding}"))).collect();
    client.send(QUEUE, &events, None)?;
    sent.extend(tags);
    Ok(())
}

/// Returns incompressible text.
fn noise(length: usize) -> String {
    let mut random = millpond_blackbox::random::Random::new(7);
    (0..length).map(|_| char::from(b'a' + u8::try_from(random.below(26)).expect("a letter"))).collect()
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

fn assert_full(error: &CallError) {
    let CallError::Refused { status: 507, code, text } = error else { panic!("{error:?}") };
    assert_eq!(code, "storage_full", "{text}");
    let problem: Value = serde_json::from_str(text).expect("JSON");
    assert_eq!((&problem["effect"], &problem["retryable"]), (&json!("none"), &json!(true)), "{text}");
}

/// Asserts that every acknowledged message is delivered once. Unacknowledged ones may also be delivered.
fn assert_all_come(client: &mut Client, sent: &[String]) {
    let came = drain(client);
    for tag in sent {
        let count: u64 = came.iter().filter(|(data, _)| data.starts_with(tag)).map(|(_, count)| count).sum();
        assert_eq!(count, 1, "{tag}");
    }
    assert_eq!(client.counts(QUEUE).expect("counts"), Counts::default());
}
