//! Other database clients use up all connections, or lock the server's tables in the opposite order. Requests
//! fail with retryable errors, and the server recovers once those clients are gone.

use std::time::Instant;

use millpond_blackbox::client::{Counts, event};
use millpond_test_postgres::Cluster;
use millpond_test_wait::eventually;
use postgres::NoTls;

use super::ledger::assert_retryable;
use super::outages::{drain, retry_until_response};
use super::{LATEST, QUEUE, World, number, send, state};

/// The server's own connections.
const OWN: &str = "from pg_stat_activity where application_name = 'millpond'";

#[test]
fn a_server_recovers_from_connection_exhaustion() {
    let settings = [("max_connections", "40"), ("superuser_reserved_connections", "0")];
    let (world, server) =
        World::with_queue_on(Cluster::start_with(&settings).expect("PostgreSQL is installed"));
    let mut client = server.client();
    send(&mut client, "before");
    let mut own = world.session();
    let mut others = Vec::new();
    // Repeats until the other clients also hold the server's connection slots, since the server keeps reconnecting.
    let begun = Instant::now();
    loop {
        let refused = loop {
            match postgres::Client::connect(&world.cluster.url("postgres"), NoTls) {
                Ok(other) => others.push(other),
                Err(error) => break error,
            }
        };
        assert_eq!(state(&refused), "53300", "{refused:?}");
        if number(&mut own, &format!("select count(*) {OWN}")) == 0 {
            break;
        }
        own.execute(&format!("select pg_terminate_backend(pid) {OWN}"), &[]).expect("they are ended");
        assert!(begun.elapsed() < LATEST);
    }
    let refused = client.send(QUEUE, &[event("x", "x")], None).expect_err("there is no connection");
    assert_retryable(&refused);
    assert!(!refused.code().is_empty(), "the server responds: {refused:?}");
    drop(others);
    retry_until_response(|| client.send(QUEUE, &[event("after", "after")], None));
    let came = drain(&mut client);
    assert!(came["before"] == 1 && came["after"] == 1, "{came:?}");
    assert_eq!(client.counts(QUEUE).expect("counts"), Counts::default());
}

#[test]
fn a_deadlocked_commit_is_retried_or_reported_as_failed() {
    // Gives the other session time to request the second table, so that the server's session detects the
    // deadlock and is aborted.
    let cluster = Cluster::start_with(&[("deadlock_timeout", "3s")]).expect("PostgreSQL is installed");
    let (world, server) = World::with_queue_on(cluster);
    let mut client = server.client();
    let deadlocks = "select deadlocks from pg_stat_database where datname = current_database()";
    let mut session = world.session();
    session.batch_execute("set deadlock_timeout = '1h'").expect("it is set");
    let mut open = session.transaction().expect("it begins");
    open.batch_execute("lock table millpond.delivery in share row exclusive mode").expect("it is locked");
    std::thread::scope(|scope| {
        let mut own = server.client();
        let sent = scope.spawn(move || own.send(QUEUE, &[event("in between", "in between")], None));
        let waits = format!("select count(*) {OWN} and wait_event_type = 'Lock' and query like '%delivery%'");
        let mut other = world.session();
        eventually("the server waits for the lock", || number(&mut other, &waits) != 0);
        open.batch_execute("lock table millpond.head in share row exclusive mode")
            .expect("the server gives way");
        eventually("the deadlock is counted", || number(&mut other, deadlocks) != 0);
        open.commit().expect("it commits");
        if let Err(error) = sent.join().expect("it sends") {
            assert_retryable(&error);
        }
    });
    retry_until_response(|| client.send(QUEUE, &[event("after", "after")], None));
    let came = drain(&mut client);
    assert!(came["after"] == 1 && came.values().all(|count| *count == 1), "{came:?}");
    assert_eq!(client.counts(QUEUE).expect("counts"), Counts::default());
}
