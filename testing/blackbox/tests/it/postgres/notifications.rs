//! A lost notification only delays an SQL send until the next poll, and does not affect read-your-writes
//! consistency.

use millpond_test_postgres::{Cluster, Loss, Relay};
use serde_json::json;

use super::{LONG, QUEUE, World, look_up, number, take, until};

const ROUNDS: u64 = 20;

/// Starts a database behind a relay that drops all notifications.
fn without_notifications() -> (Relay, World) {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let relay = Relay::to(cluster.port()).expect("a port is free");
    relay.lose(Loss::Notifications);
    let world = World::through(cluster, &relay);
    (relay, world)
}

/// Waits until the server is idle. While it is active it polls continuously, and senders do not notify it.
pub(super) fn until_asleep(session: &mut postgres::Client) {
    until(&1, || Ok(number(session, "select count(*) from millpond.wake_request where expires_at > now()")));
}

#[test]
fn sql_sends_are_found_by_polling_when_notifications_are_lost() {
    let (relay, world) = without_notifications();
    let server = world.launch.start();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({})).expect("the queue is made");
    let mut session = world.session();
    let lost = || {
        relay.lost_channels().iter().filter(|channel| !channel.starts_with("millpond_relay_")).count() as u64
    };
    // A send does not notify if the server has woken since it was seen asleep, so that round does not count.
    let mut round = 0;
    while lost() < ROUNDS {
        assert!(round < 2 * ROUNDS, "only {} of {round} sends notified", lost());
        until_asleep(&mut session);
        session.batch_execute(&format!("select millpond.send('{QUEUE}', '{round}')")).expect("it is sent");
        until(&0, || Ok(number(&mut session, "select count(*) from millpond.intake")));
        let came = take(&mut client, LONG);
        assert_eq!(came.event["data"], round);
        round += 1;
        assert!(lost() <= round, "{round} sends notified {} times", lost());
    }
}

#[test]
fn sql_sends_are_visible_after_commit_even_when_notifications_are_lost() {
    let (_relay, world) = without_notifications();
    let server = world.launch.start();
    let mut client = server.client();
    client.create_queue(QUEUE, json!({})).expect("the queue is made");
    let mut session = world.session();
    for round in 0..ROUNDS {
        until_asleep(&mut session);
        let sql = format!("select millpond.send('{QUEUE}', '{round}')");
        let message: String = session.query_one(&sql, &[]).expect("it is sent").get(0);
        if round % 2 == 0 {
            assert_eq!(look_up(&mut client, QUEUE, &message)["state"], "ready");
        }
        let came = client.lease(QUEUE, 1, 0).expect("it is asked for").pop().expect("it was committed");
        assert_eq!(came.event["data"], round);
        client.ack(QUEUE, &[came.lease]).expect("it is acked");
    }
}
