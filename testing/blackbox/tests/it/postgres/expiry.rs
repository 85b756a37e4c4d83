//! Lease expiry races with the commit of a completing transaction. In either order, exactly one takes effect.

use millpond_blackbox::client::{Client, Counts};
use millpond_blackbox::server::Server;
use postgres::IsolationLevel;

use super::{LONG, QUEUE, World, complete, number, send, shorten, state, take};

/// Counts the application rows that a handler writes along with its completion.
const EFFECTS: &str = "select count(*) from effect";
/// A lease duration, in seconds, that leaves time to begin a transaction.
const SHORT: u64 = 3;

fn with_effects() -> (World, Server, postgres::Client) {
    let (world, server) = World::with_queue();
    let mut session = world.session();
    session.batch_execute("create table effect (message text)").expect("it is made");
    (world, server, session)
}

fn write(transaction: &mut postgres::Transaction<'_>, message: &str) {
    transaction.execute("insert into effect values ($1)", &[&message]).expect("it is written");
}

/// Waits until the server has applied every committed command.
fn wait_until_applied(session: &mut postgres::Client, client: &mut Client) {
    session.execute(&format!("select millpond.send('{QUEUE}', '1')"), &[]).expect("it is sent");
    let mark = take(client, LONG);
    assert_eq!(mark.event["data"], 1, "nothing else is there");
    assert!(client.ack(QUEUE, &[mark.lease]).expect("an answer").is_empty());
    assert_eq!(client.counts(QUEUE).expect("counts"), Counts::default());
}

#[test]
fn an_expired_lease_cannot_be_completed_whether_or_not_it_was_redelivered() {
    for taken in [false, true] {
        let (world, server, mut session) = with_effects();
        let mut client = server.client();
        send(&mut client, "one");
        let first = take(&mut client, 1);
        let mut open = session.transaction().expect("it begins");
        write(&mut open, &first.lease.message_id);
        let second = match taken {
            true => Some(take(&mut client, LONG)),
            false => {
                client.pass(2);
                None
            }
        };
        let refused = complete(&mut open, &first).expect_err("it is over");
        assert_eq!(state(&refused), "MP010", "{refused:?}");
        assert!(open.commit().is_ok(), "a commit of what failed rolls it back");
        assert_eq!(number(&mut session, EFFECTS), 0, "the writes are undone");

        let second = second.unwrap_or_else(|| take(&mut client, LONG));
        assert_eq!(second.lease.message_id, first.lease.message_id);
        let mut other = world.session();
        let mut open = other.transaction().expect("it begins");
        write(&mut open, &second.lease.message_id);
        complete(&mut open, &second).expect("it is held");
        open.commit().expect("it commits");
        assert_eq!(number(&mut session, EFFECTS), 1);
        wait_until_applied(&mut session, &mut client);
    }
}

#[test]
fn a_completion_before_the_deadline_counts_if_it_commits_after_it() {
    let (_world, server, mut session) = with_effects();
    let mut client = server.client();
    send(&mut client, "one");
    let held = take(&mut client, LONG);
    let mut open = session.transaction().expect("it begins");
    write(&mut open, &held.lease.message_id);
    complete(&mut open, &held).expect("it is held");
    shorten(&mut client, QUEUE, &held);
    client.pass(2);
    assert!(client.lease_one(QUEUE, LONG, 0).is_none(), "nobody else gets it");
    open.commit().expect("it commits");
    wait_until_applied(&mut session, &mut client);
    assert_eq!(number(&mut session, EFFECTS), 1);
}

#[test]
fn a_lease_is_completed_by_one_transaction_only() {
    let (world, server, mut session) = with_effects();
    let mut client = server.client();
    send(&mut client, "one");
    let held = take(&mut client, LONG);
    let mut open = session.transaction().expect("it begins");
    write(&mut open, &held.lease.message_id);
    complete(&mut open, &held).expect("it is held");
    let mut other = world.session();
    let mut second = other.transaction().expect("it begins");
    write(&mut second, &held.lease.message_id);
    second.batch_execute("set local lock_timeout = '50ms'").expect("it is set");
    let waited = complete(&mut second, &held).expect_err("the first has it");
    assert_eq!(state(&waited), "55P03", "{waited:?}");
    drop(second);
    open.commit().expect("it commits");
    let mut second = other.transaction().expect("it begins");
    write(&mut second, &held.lease.message_id);
    let refused = complete(&mut second, &held).expect_err("it is completed");
    assert_eq!(state(&refused), "MP010", "{refused:?}");
    drop(second);
    wait_until_applied(&mut session, &mut client);
    assert_eq!(number(&mut session, EFFECTS), 1);
}

#[test]
fn an_old_snapshot_can_complete_an_extended_lease_but_not_a_lost_one() {
    let (_world, server, mut session) = with_effects();
    let mut client = server.client();
    for level in [IsolationLevel::RepeatableRead, IsolationLevel::Serializable] {
        send(&mut client, "one");
        let lost = take(&mut client, SHORT);
        let mut open = session.build_transaction().isolation_level(level).start().expect("it begins");
        write(&mut open, &lost.lease.message_id);
        let kept = take(&mut client, SHORT);
        let refused = complete(&mut open, &lost).expect_err("another has it");
        assert_eq!(state(&refused), "40001", "{refused:?}");
        drop(open);

        let mut open = session.build_transaction().isolation_level(level).start().expect("it begins");
        write(&mut open, &kept.lease.message_id);
        assert!(client.extend(QUEUE, std::slice::from_ref(&kept.lease), LONG).expect("an answer").is_empty());
        client.pass(SHORT + 1);
        complete(&mut open, &kept).expect("it is held beyond the end that the snapshot shows");
        open.commit().expect("it commits");
        wait_until_applied(&mut session, &mut client);
    }
    assert_eq!(number(&mut session, EFFECTS), 2);
}
