//! During a database outage, requests fail with retryable errors. Afterwards every acknowledged write is
//! present, without a server restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use millpond_blackbox::client::{CallError, Client, Counts, Lease, event};
use millpond_blackbox::journal::Pulse;
use millpond_blackbox::server::Launch;
use millpond_test_postgres::Cluster;
use millpond_test_wait::eventually;
use serde_json::json;

use super::ledger::assert_retryable;
use super::notifications::until_asleep;
use super::{LONG, QUEUE, SCHEMA, WAIT_SECONDS, World, number, send, take};

const SENDERS: u64 = 3;
/// Successful requests between two outages.
const BETWEEN: u64 = 60;
/// The maximum number of databases to try, each with `CRASHES` crashes, until a sequence goes backwards. That
/// is nondeterministic, and most likely at the first crash.
const DATABASES_MOST: u64 = 20;
const CRASHES: u64 = 3;
/// Sequence numbers allocated by a transaction that rolls back. `MORE` are allocated after the crash.
const UNDONE: usize = 100;
const MORE: usize = UNDONE + 20;
/// An outage that outlasts the database's shutdown. Each server component retries several times per second.
const AWAY: Duration = Duration::from_secs(3);
const OUTAGES: [fn(&mut Cluster) -> anyhow::Result<()>; 4] =
    [Cluster::stop, Cluster::kill, Cluster::kill, Cluster::stop];

#[test]
fn acknowledged_writes_survive_database_restarts_and_crashes() {
    let (mut world, server) = World::with_queue();
    let mut client = server.client();
    send(&mut client, "held");
    let held = take(&mut client, LONG);
    let (pulse, are_over) = (Pulse::default(), AtomicBool::new(false));
    let sent = std::thread::scope(|scope| {
        let senders: Vec<_> = (0..SENDERS)
            .map(|number| {
                let (mut own, pulse, are_over) = (server.client(), &pulse, &are_over);
                scope.spawn(move || send_until(&mut own, number, pulse, are_over))
            })
            .collect();
        for end in OUTAGES {
            pulse.wait_for(BETWEEN);
            end(&mut world.cluster).expect("it runs");
            // The database is down.
            let refused = client.send(QUEUE, &[event("x", "gone")], None).expect_err("the database is gone");
            assert_retryable(&refused);
            assert!(!refused.code().is_empty(), "the server responds: {refused:?}");
            world.cluster.run().expect("it can be started again");
            let counted = retry_until_response(|| client.counts(QUEUE));
            assert_eq!(counted.leased, 1, "the lease is still held");
        }
        pulse.wait_for(BETWEEN);
        are_over.store(true, Ordering::SeqCst);
        senders.into_iter().flat_map(|sender| sender.join().expect("it sends")).collect::<BTreeSet<_>>()
    });
    assert!(sent.len() as u64 > BETWEEN * OUTAGES.len() as u64);
    assert!(client.ack(QUEUE, &[held.lease]).expect("an answer").is_empty(), "the lease outlived it all");
    let came = drain(&mut client);
    let lost: Vec<_> = sent.iter().filter(|tag| !came.contains_key(*tag)).collect();
    assert!(lost.is_empty(), "{lost:?}");
    let twice: Vec<_> = came.iter().filter(|(_, count)| **count > 1).collect();
    assert!(twice.is_empty(), "{twice:?}");
    assert_eq!(client.counts(QUEUE).expect("counts"), Counts::default());
}

/// After a crash, PostgreSQL may reuse sequence numbers that only rolled-back transactions allocated. The
/// server must not skip the new commands because it has seen their numbers before.
#[test]
fn sql_sends_are_delivered_after_a_crash_rewinds_the_sequence() {
    let went_back = (0..DATABASES_MOST).any(went_back_and_all_came);
    assert!(went_back, "no number went back");
}

/// Asserts that every committed send is delivered, and returns whether any crash moved the sequence
/// backwards. Always returns true on PostgreSQL 14, where that never happened in 120 crashes.
fn went_back_and_all_came(database: u64) -> bool {
    // Keeps uncommitted WAL in memory, where a crash loses it.
    let mut world =
        World::on(Cluster::start_with(&[("wal_writer_delay", "10s")]).expect("PostgreSQL is installed"));
    let server = world.launch.start();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({})).expect("the queue is made");
    let drawn = "select last_value from millpond.external_sequence";
    let version = "select current_setting('server_version_num')::bigint";
    let mut went_back = number(&mut world.session(), version) < 150_000;
    for round in 0..CRASHES {
        let mut session = world.session();
        let send = format!("select millpond.send('{QUEUE}', '{round}')");
        session.batch_execute(&send).expect("it is sent");
        receive(&mut client, round, 1);
        // A crash loses only the last WAL page, and a sequence is logged once in 33 values. With a fixed count, the
        // size of the schema would decide whether that record is ever on that page.
        let count = UNDONE - ((database * CRASHES + round) * 7 % 33) as usize;
        // The server checks each of these numbers, and has finished with them once it is idle.
        let undone = format!("begin; {} rollback", format!("{send};").repeat(count));
        session.batch_execute(&undone).expect("it is undone");
        let before = number(&mut session, drawn);
        until_asleep(&mut session);
        world.cluster.kill().expect("it runs");
        world.cluster.run().expect("it can be started again");
        let mut session = world.session();
        went_back |= number(&mut session, drawn) < before;
        // Reuses all of those numbers, and more, before the server polls. The first commits long after the others.
        let mut late = world.session();
        let mut late = late.transaction().expect("it begins");
        late.batch_execute(&send).expect("it is sent");
        session.batch_execute(&format!("{send};").repeat(MORE)).expect("they are sent");
        receive(&mut client, round, MORE);
        late.commit().expect("it commits");
        receive(&mut client, round, 1);
    }
    went_back
}

/// Leases and acks `count` messages with this payload.
fn receive(client: &mut Client, data: u64, count: usize) {
    let mut left = count;
    while left > 0 {
        let came = retry_until_response(|| client.lease(QUEUE, 100, WAIT_SECONDS));
        assert!(!came.is_empty(), "{left} of {count} do not come");
        assert!(came.iter().all(|delivery| delivery.event["data"] == data), "{came:?}");
        left = left.checked_sub(came.len()).expect("no more than were sent");
        let leases: Vec<Lease> = came.into_iter().map(|delivery| delivery.lease).collect();
        assert!(retry_until_response(|| client.ack(QUEUE, &leases)).is_empty());
    }
}

/// Returns the tags of acknowledged sends. A failed send is not retried, and may have been stored.
pub(super) fn send_until(
    client: &mut Client,
    sender: u64,
    pulse: &Pulse,
    are_over: &AtomicBool,
) -> Vec<String> {
    let mut sent = Vec::new();
    for number in 0_u64.. {
        if are_over.load(Ordering::SeqCst) {
            break;
        }
        let tag = format!("{sender}-{number}");
        match client.send(QUEUE, &[event(&tag, &tag)], None) {
            Ok(_) => {
                sent.push(tag);
                pulse.beat();
            }
            Err(error) => assert_retryable(&error),
        }
    }
    sent
}

/// Retries a request while it fails with a transient error.
pub(super) fn retry_until_response<T>(mut call: impl FnMut() -> Result<T, CallError>) -> T {
    loop {
        match call() {
            Ok(answer) => return answer,
            Err(error) => assert_retryable(&error),
        }
    }
}

/// Leases and acks every message, and returns how often each was delivered.
pub(super) fn drain(client: &mut Client) -> BTreeMap<String, u64> {
    let mut came = BTreeMap::new();
    loop {
        let deliveries = client.lease(QUEUE, 100, 0).expect("a lease call is answered");
        if deliveries.is_empty() {
            return came;
        }
        for delivery in &deliveries {
            *came.entry(delivery.event["data"].as_str().expect("the tag").to_owned()).or_default() += 1;
        }
        let leases: Vec<Lease> = deliveries.into_iter().map(|delivery| delivery.lease).collect();
        assert!(client.ack(QUEUE, &leases).expect("an answer").is_empty());
    }
}

#[test]
fn an_outage_is_logged_at_its_start_and_end_and_not_on_each_retry() {
    let mut world = World::new();
    let launch = world.launch.clone().argument("--log").argument("info");
    let server = launch.start();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({})).expect("the queue is made");
    world.cluster.kill().expect("it runs");
    // Requests also trigger reconnection attempts.
    let begun = Instant::now();
    while begun.elapsed() < AWAY {
        client.send(QUEUE, &[event("x", "gone")], None).expect_err("the database is gone");
    }
    world.cluster.run().expect("it can be started again");
    retry_until_response(|| client.counts(QUEUE));
    world.session().batch_execute(&format!("select millpond.send('{QUEUE}', '1')")).expect("it is sent");
    receive(&mut client, 1, 1);
    let log = server.stop().log;
    let told = |what: &str| log.lines().filter(|line| line.contains(what)).count();
    for (begins, ends) in [
        ("cannot poll the SQL intake", "SQL intake polling recovered"),
        ("store failed; reopening the environment", ": environment reopened"),
    ] {
        assert_eq!((told(begins), told(ends)), (1, 1), "{begins}: {log}");
    }
    for attempt in ["cannot open the store", "cannot list due environments", "cannot check free space"] {
        assert!(told(attempt) <= 1, "{attempt}: {log}");
    }
    assert_eq!((told("requests are failing"), told("request failed")), (1, 0), "{log}");
}

#[test]
fn a_refused_login_is_logged_with_its_host_its_cause_and_its_end() {
    let world = World::new();
    let sql = |text: &str| world.cluster.sql("postgres", text).expect(text);
    sql("create role app login; grant create on database postgres to app");
    let url = world.cluster.url("postgres").replace("postgres@", "app@");
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let redirect = ["sh", "-c", r#"exec "$@" 2> "$0""#, file.path().to_str().expect("it is UTF-8")];
    let _server = Launch::on_database(&url, SCHEMA).run_by(&redirect).start();
    let log = || std::fs::read_to_string(&file).expect("the log can be read");
    sql("alter role app nologin");
    let host = format!("127.0.0.1:{}", world.cluster.port());
    let has_line = |text: &str| log().lines().any(|line| line.contains(text) && line.contains(&host));
    eventually("the cause is logged", || {
        sql("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'");
        has_line("is not permitted to log in") && has_line("ownership lease not held")
    });
    sql("alter role app login");
    eventually("the recovery is logged", || has_line("ownership lease reacquired"));
}
