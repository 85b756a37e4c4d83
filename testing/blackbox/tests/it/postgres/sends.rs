//! An SQL send is delivered if and only if it commits. One that cannot be applied can be looked up, with the
//! reason.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use millpond_blackbox::client::{Client, Counts, Lease};
use millpond_blackbox::http::{Connection, Request};
use millpond_blackbox::server::Server;
use serde_json::json;

use super::{QUEUE, WAIT_SECONDS, World, look_up, number, take};

const CONNECTIONS: u64 = 8;
const TRANSACTIONS: u64 = 10_000;

/// Every second transaction rolls back. One in three of the others rolls back to a savepoint.
#[test]
fn only_committed_messages_are_delivered_and_each_once() {
    let world = World::new();
    let server = world.launch.start();
    server.client().create_queue(QUEUE, json!({})).expect("the queue is made");
    let are_sent = AtomicBool::new(false);
    let (committed, came) = std::thread::scope(|scope| {
        let senders: Vec<_> = (0..CONNECTIONS)
            .map(|number| {
                scope.spawn({
                    let world = &world;
                    move || send_all(world, number)
                })
            })
            .collect();
        let (mut client, are_sent) = (server.client(), &are_sent);
        let worker = scope.spawn(move || work(&mut client, are_sent));
        let committed: Vec<_> =
            senders.into_iter().flat_map(|sender| sender.join().expect("it sends")).collect();
        are_sent.store(true, Ordering::SeqCst);
        (committed, worker.join().expect("it works"))
    });
    let mut session = world.session();
    let left = number(&mut session, "select count(*) from millpond.intake");
    let (wanted, found): (BTreeSet<_>, BTreeSet<_>) = (committed.iter().collect(), came.iter().collect());
    let missing: Vec<_> = wanted.difference(&found).collect();
    let undone: Vec<_> = found.difference(&wanted).collect();
    assert!(
        missing.is_empty() && undone.is_empty() && left == 0,
        "{left} are left in the intake; missing {missing:?}; rolled back and there: {undone:?}"
    );
    assert_eq!(wanted.len() as u64, TRANSACTIONS, "two of every second");
    assert_eq!(came.len(), found.len(), "none came twice");
    assert_eq!(server.client().counts(QUEUE).expect("counts"), Counts::default());
}

/// Returns the tags of the committed sends.
fn send_all(world: &World, connection: u64) -> Vec<String> {
    let mut session = world.session();
    let mut committed = Vec::new();
    for transaction in 0..TRANSACTIONS / CONNECTIONS {
        let tags = ["a", "b"].map(|which| format!("{connection}-{transaction}-{which}"));
        let [one, other] = tags.clone().map(|tag| format!("select millpond.send('{QUEUE}', '\"{tag}\"');"));
        let undone = format!("select millpond.send('{QUEUE}', '\"{connection}-{transaction}-undone\"');");
        let middle = match transaction % 3 {
            0 => format!("savepoint part; {undone} rollback to part;"),
            _ => String::new(),
        };
        let is_committed = (connection + transaction).is_multiple_of(2);
        let end = if is_committed { "commit" } else { "rollback" };
        session.batch_execute(&format!("begin; {one} {middle} {other} {end}")).expect("it is sent");
        if is_committed {
            committed.extend(tags);
        }
    }
    committed
}

/// Leases and acks until no more messages arrive, and returns their tags in order.
fn work(client: &mut Client, are_sent: &AtomicBool) -> Vec<String> {
    let mut came = Vec::new();
    loop {
        let was_over = are_sent.load(Ordering::SeqCst);
        let deliveries = client.lease(QUEUE, 100, 2).expect("a lease call is answered");
        if deliveries.is_empty() && was_over {
            return came;
        }
        let tag = |event: &serde_json::Value| event["data"].as_str().expect("the tag").to_owned();
        came.extend(deliveries.iter().map(|delivery| tag(&delivery.event)));
        let leases: Vec<Lease> = deliveries.into_iter().map(|delivery| delivery.lease).collect();
        if !leases.is_empty() {
            assert!(client.ack(QUEUE, &leases).expect("an answer").is_empty());
        }
    }
}

/// A transaction size that spans many intake pages but is still applied atomically.
const TOGETHER: i64 = 4_000;
const ROUNDS: i64 = 5;

#[test]
fn the_sends_of_one_transaction_become_visible_atomically() {
    let (world, server) = World::with_queue();
    server.client().create_queue("together", json!({})).expect("the queue is made");
    let all = "select total_sent from millpond.stats where queue = 'together'";
    let half = format!("select millpond.send('together', '1') from generate_series(1, {})", TOGETHER / 2);
    let concurrent = format!("select millpond.send('{QUEUE}', '1') from generate_series(1, 10)");
    std::thread::scope(|scope| {
        let looks = scope.spawn(|| {
            let mut session = world.session();
            let mut seen = BTreeSet::new();
            while seen.last() != Some(&(ROUNDS * TOGETHER)) {
                seen.insert(number(&mut session, all));
            }
            seen
        });
        let (mut session, mut other) = (world.session(), world.session());
        for _ in 0..ROUNDS {
            // Interleaves the command numbers of two transactions.
            let mut large = session.transaction().expect("it begins");
            large.batch_execute(&half).expect("they are sent");
            other.batch_execute(&concurrent).expect("they are sent");
            large.batch_execute(&half).expect("they are sent");
            large.commit().expect("it commits");
        }
        let seen = looks.join().expect("it looks");
        assert!(seen.iter().all(|count| count % TOGETHER == 0), "a part was seen: {seen:?}");
    });
}

#[test]
fn a_send_that_cannot_be_applied_is_shown_as_cancelled_with_the_reason() {
    let (world, server) = World::with_queue();
    let mut client = server.client();
    client.create_queue("gone", json!({})).expect("the queue is made");
    let mut session = world.session();
    let sent = |session: &mut postgres::Transaction<'_>, queue: &str, options: &str| -> String {
        let sql = format!("select millpond.send('{queue}', '1', '{options}')");
        session.query_one(&sql, &[]).expect("it is sent").get(0)
    };
    let mut late = session.transaction().expect("it begins");
    let to_nowhere = sent(&mut late, "gone", "{}");
    let first = sent(&mut late, QUEUE, r#"{"idempotency_key": "k"}"#);
    let again = sent(&mut late, QUEUE, r#"{"idempotency_key": "k"}"#);
    client.call("DELETE", "/v1/queues/gone", &[], None).expect("it is deleted");
    late.commit().expect("it commits");
    // The whole transaction is applied atomically.
    let came = take(&mut client, WAIT_SECONDS);
    assert_eq!(came.lease.message_id, first);
    for (queue, message, reason) in [("gone", &to_nowhere, "queue_deleted"), (QUEUE, &again, "deduplicated")]
    {
        let shown = look_up(&mut client, queue, message);
        assert_eq!(
            (shown["state"].as_str(), shown["dead_letter_reason"].as_str()),
            (Some("cancelled"), Some(reason))
        );
    }
    let list = "select message_id, queue, reason, source from millpond.refused order by queue";
    let list: Vec<_> = session.query(list, &[]).expect("it can be asked").iter().map(listed).collect();
    let expected = [(&to_nowhere, "gone", "queue_deleted"), (&again, QUEUE, "deduplicated")];
    assert_eq!(list, expected.map(|(id, queue, reason)| [id, queue, reason, "sql"].map(str::to_owned)));
    for (reason, count) in [("deduplicated", 1), ("queue_deleted", 1), ("refused", 0)] {
        let line = format!("millpond_external_refused_total{{reason=\"{reason}\"}} {count}");
        assert!(metrics(&server).lines().any(|shown| shown == line), "{line}");
    }
    // A restart does not turn it into a message either.
    drop(server);
    let server = world.launch.start();
    let mut client = server.client();
    let shown = look_up(&mut client, "gone", &to_nowhere);
    assert_eq!(shown["dead_letter_reason"], "queue_deleted");
}

fn listed(row: &postgres::Row) -> [String; 4] {
    std::array::from_fn(|column| row.get(column))
}

fn metrics(server: &Server) -> String {
    let mut connection = Connection::open(server.address()).expect("it is connected");
    let request = Request { method: "GET", target: "/metrics", headers: &[], body: &[] };
    let page = connection.exchange(&request).expect("it responds");
    String::from_utf8(page.body).expect("it is text")
}

#[test]
fn a_transaction_cancels_a_later_ones_send_across_any_intake_backlog() {
    let (world, server) = World::with_queue();
    server.stop();
    let (mut older, mut later) = (world.session(), world.session());
    older.batch_execute("begin; select pg_current_xact_id()").expect("it begins");
    let send = format!("select millpond.send('{QUEUE}', '1') from generate_series(1, 300)");
    later.batch_execute(&send).expect("more than a page is sent");
    let sent: Vec<String> =
        later.query(&send, &[]).expect("it is sent").iter().map(|row| row.get(0)).collect();
    older
        .execute("select millpond.cancel($1, id) from unnest($2::text[]) id", &[&QUEUE, &sent])
        .expect("it may");
    older.batch_execute("commit").expect("it commits");
    let server = world.launch.start();
    assert_eq!(server.client().counts(QUEUE).expect("counts").ready, 300);
    assert_eq!(number(&mut later, "select count(*) from millpond.intake"), 0);
}
