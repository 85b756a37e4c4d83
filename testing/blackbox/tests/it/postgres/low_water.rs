//! An open transaction keeps deleted rows from being vacuumed. A server that starts meanwhile does not scan them.

use millpond_test_wait::eventually;
use serde_json::json;

use super::{QUEUE, World, event, number};

/// Messages that are sent and acked before the restart.
const PASSED: u64 = 6_000;
/// Messages that remain in the queue.
const LEFT: u64 = 10;
/// The maximum index entries that a starting server may read. Low-water marks advance in steps of 1,000 (a
/// tenth of a window of 10,000). This allows one step for each of two indexes, and as much again for
/// everything else.
const READ_MAX: i64 = 4_000;
/// Without low-water marks, each of the two index scans would read every deleted row.
const READ_WITHOUT: i64 = 2 * PASSED.cast_signed();

#[test]
fn startup_during_a_long_transaction_scans_few_deleted_deliveries() {
    const { assert!(READ_MAX < READ_WITHOUT / 2) };
    let world = World::new();
    let server = world.launch.start();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({})).expect("the queue is made");
    let mut old = world.session();
    old.batch_execute("begin isolation level repeatable read; select count(*) from millpond.delivery")
        .expect("it has a snapshot");
    for batch in 0..PASSED / 100 {
        let events: Vec<_> = (0..100).map(|n| event(&format!("{batch}-{n}"), "passes")).collect();
        client.send(QUEUE, &events, None).expect("they are sent");
        let leases: Vec<_> =
            client.lease(QUEUE, 100, 0).expect("they are there").into_iter().map(|held| held.lease).collect();
        assert_eq!(leases.len(), 100);
        assert!(client.ack(QUEUE, &leases).expect("an answer").is_empty());
    }
    let events: Vec<_> = (0..LEFT).map(|n| event(&format!("left-{n}"), "stays")).collect();
    client.send(QUEUE, &events, None).expect("they are sent");
    assert_eq!(client.lease(QUEUE, LEFT / 2, 0).expect("they are there").len() as u64, LEFT / 2);
    server.stop();

    let server = world.launch.start();
    let mut client = server.client();
    let found = client.lease(QUEUE, LEFT, 0).expect("they are there");
    assert_eq!(found.len() as u64, LEFT - LEFT / 2, "the others are held");
    server.stop();
    // A session's reads are counted when it ends. The first server had both indexes cached and read neither.
    let mut session = world.session();
    let orders = "from pg_stat_user_indexes where indexrelname in ('delivery_ready', 'delivery_due')";
    eventually("the scans are counted", || {
        number(&mut session, &format!("select count(*) {orders} and idx_scan > 0")) >= 2
    });
    let walked = number(&mut session, &format!("select sum(idx_tup_read)::bigint {orders}"));
    println!("{walked} index entries of {READ_WITHOUT} were read");
    assert!(walked < READ_MAX, "{walked} index entries were read");
    old.batch_execute("rollback").expect("it was open all the time");
}

/// Messages that are sent from SQL and consumed before the restart.
const SENT: i64 = 6_000;
/// The stored mark lags by fewer than 1,000 sends. The watcher and the first read each scan from it once.
const INTAKE_READ_MAX: i64 = 2_000;

#[test]
fn startup_during_a_long_transaction_scans_few_deleted_intake_rows() {
    const { assert!(INTAKE_READ_MAX < SENT / 2) };
    let (world, server) = World::with_queue();
    let mut old = world.session();
    old.batch_execute("begin isolation level repeatable read; select count(*) from millpond.intake")
        .expect("it has a snapshot");
    let mut session = world.session();
    let send = format!("select millpond.send('{QUEUE}', '1') from generate_series(1, 100)");
    let numbered = format!("select pg_current_xact_id()::text::bigint, count(id) from ({send}) sent(id)");
    let transactions: Vec<_> = (0..SENT / 100).map(|_| number(&mut session, &numbered)).collect();
    let taken = format!("select total_sent - 1 from millpond.stats where queue = '{QUEUE}'");
    eventually("all sends are ingested", || number(&mut session, &taken) >= SENT);
    server.stop();
    let mark = number(&mut session, "select max(since) from millpond.intake_reach");
    let lag = 100 * transactions.iter().filter(|transaction| **transaction >= mark).count();
    let order = "from pg_stat_user_indexes where indexrelname = 'intake_environment'";
    let read = format!("select sum(idx_tup_read)::bigint {order}");
    let scans = format!("select sum(idx_scan)::bigint {order}");
    let before = (settled(&mut session, &read), number(&mut session, &scans));

    let server = world.launch.start();
    let mut client = server.client();
    session.batch_execute(&send).expect("they are sent");
    eventually("all sends are ingested", || number(&mut session, &taken) >= SENT + 100);
    assert!(!client.lease(QUEUE, 1, 0).expect("they are there").is_empty());
    server.stop();
    eventually("the scans are counted", || number(&mut session, &scans) != before.1);
    let walked = settled(&mut session, &read) - before.0;
    println!("{walked} index entries of {SENT} were read; the stored mark was {lag} sends behind");
    assert!(walked < INTAKE_READ_MAX, "{walked} index entries were read");
    old.batch_execute("rollback").expect("it was open all the time");
}

/// Reads a database statistic once no server session remains that could add to it.
fn settled(session: &mut postgres::Client, count: &str) -> i64 {
    let others = "select count(*) from pg_stat_activity where application_name like 'millpond%'";
    eventually("the server has disconnected", || number(session, others) == 0);
    number(session, count)
}
