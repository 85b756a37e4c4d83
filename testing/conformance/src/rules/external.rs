//! Every committed external command is read once and in order, even when transactions overlap.

use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use millpond_rules::external::{ExternalCommand, ExternalId, ExternalSend};
use millpond_rules::id::{MessageId, Sequence};
use millpond_rules::queue::NewMessage;
use millpond_rules::time::Timestamp;
use millpond_store::{AppTransactionError, ExternalPage, StoreErrorKind, StoreFactory};

use crate::rows::{ENVIRONMENT, Owner, assert_fails, delivery, insert, message, queue};
use crate::{AppTransaction, Place};

/// The timeout for a wake-up, which only a hang reaches.
const WAKE_MAX: Duration = Duration::from_secs(120);

/// Opens an environment in which application transactions can send to queue 1 and settle its leases.
pub(super) fn owner(factory: &dyn StoreFactory) -> Owner {
    let mut owner = Owner::open(factory);
    owner.commit(|changes| {
        let mut row = queue(1);
        row.settled_by_sql = true;
        changes.queues_put.push(row);
    });
    owner
}

/// Begins an application transaction. The backend must support them.
pub(super) fn begin(place: &mut dyn Place) -> Box<dyn AppTransaction> {
    place.app_transaction(ENVIRONMENT).expect("a place that has them gives them")
}

fn sent(number: u64) -> ExternalSend {
    ExternalSend {
        queue: "queue-1".into(),
        partition: None,
        message: MessageId { sent_at: Timestamp::ZERO, sequence: Sequence(0), nonce: 0 },
        content: NewMessage {
            content: message(number).content,
            delay: (number == 2).then_some(Duration::from_millis(1_500)),
            priority: i32::try_from(number).unwrap_or(0),
            time_to_live: (number == 3).then_some(Duration::from_secs(90)),
        },
        visible_at: (number == 4).then_some(Timestamp::from_millis(4_000_000_000_123)),
        key: (number == 5).then(|| "a'\"key ü".into()),
    }
}

fn page(owner: &mut Owner, limit: usize) -> ExternalPage {
    owner.reader.external(limit).expect("the intake is read")
}

/// Returns the messages pending in the intake, in order.
fn waiting(owner: &mut Owner) -> Vec<MessageId> {
    let page = page(owner, 1_000);
    assert!(!page.more, "all of it fits");
    let id = |external: &millpond_rules::External| match &external.command {
        ExternalCommand::Send(send) => Some(send.message),
        _ => None,
    };
    page.commands.iter().filter_map(id).collect()
}

fn ids(page: &ExternalPage) -> Vec<ExternalId> {
    page.commands.iter().map(|external| external.id).collect()
}

fn take(owner: &mut Owner, ids: &[ExternalId]) {
    owner.commit(|changes| changes.external_taken = ids.to_vec());
}

pub(super) fn a_committed_send_is_read_unchanged(place: &mut dyn Place) {
    let factory = place.factory();
    let mut owner = owner(factory.as_ref());
    let empty = page(&mut owner, 9);
    assert!(empty.commands.is_empty() && !empty.more, "{empty:?}");
    let mut app = begin(place);
    let sends: Vec<ExternalSend> = (1..=5).map(sent).collect();
    let given: Vec<_> = sends.iter().map(|send| app.send(send.clone()).expect("it is sent")).collect();
    assert!(given.iter().all(|id| id.sequence.is_external()), "sequences are drawn above the owner's");
    assert_eq!(waiting(&mut owner), [], "nothing is seen before it is committed");
    app.commit().expect("it commits");
    let found = page(&mut owner, 100);
    assert_eq!(found.snapshot.0, owner.commit);
    let expected = sends.into_iter().zip(&given).map(|(send, id)| ExternalSend { message: *id, ..send });
    let expected: Vec<_> = expected.map(|send| ExternalCommand::Send(Box::new(send))).collect();
    let commands: Vec<_> = found.commands.into_iter().map(|external| external.command).collect();
    assert_eq!(commands, expected);
}

pub(super) fn a_large_message_is_read_unchanged(place: &mut dyn Place) {
    let factory = place.factory();
    let mut owner = owner(factory.as_ref());
    let mut send = sent(1);
    let mut content = (*send.content.content).clone();
    content.data = (0..256 * 1024).map(|at| u8::try_from(at % 251).unwrap_or(0)).collect::<Vec<u8>>().into();
    content.data_kind = millpond_rules::queue::DataKind::Binary;
    send.content.content = Arc::new(content);
    let mut app = begin(place);
    send.message = app.send(send.clone()).expect("it is sent");
    app.commit().expect("it commits");
    let found = page(&mut owner, 1).commands.pop().expect("one waits").command;
    assert_eq!(found, ExternalCommand::Send(Box::new(send)));
}

pub(super) fn rolled_back_commands_are_never_read(place: &mut dyn Place) {
    let factory = place.factory();
    let mut owner = owner(factory.as_ref());
    let mut undone = begin(place);
    undone.send(sent(1)).expect("it is sent");
    let mut dropped = begin(place);
    dropped.send(sent(2)).expect("it is sent");
    let mut kept = begin(place);
    let id = kept.send(sent(3)).expect("it is sent");
    undone.roll_back();
    kept.commit().expect("it commits");
    drop(dropped);
    assert_eq!(waiting(&mut owner), [id]);
}

pub(super) fn overlapping_transactions_are_all_seen(place: &mut dyn Place) {
    let factory = place.factory();
    let mut owner = owner(factory.as_ref());
    let (mut early, mut late) = (begin(place), begin(place));
    let first = early.send(sent(1)).expect("it is sent");
    let second = late.send(sent(2)).expect("it is sent");
    let third = early.send(sent(3)).expect("it is sent");
    late.commit().expect("it commits");
    let found = page(&mut owner, 9);
    assert_eq!(waiting(&mut owner), [second]);
    take(&mut owner, &ids(&found));
    assert_eq!(waiting(&mut owner), []);
    early.commit().expect("it commits");
    assert_eq!(waiting(&mut owner), [first, third], "it committed behind one with a higher number");
}

pub(super) fn transactions_are_read_in_order_and_contiguously(place: &mut dyn Place) {
    let factory = place.factory();
    let mut owner = owner(factory.as_ref());
    let mut expected = Vec::new();
    for number in 0..5 {
        let mut app = begin(place);
        for part in 1..=3 {
            expected.push(app.send(sent(number * 10 + part)).expect("it is sent"));
        }
        app.commit().expect("it commits");
    }
    assert_eq!(waiting(&mut owner), expected);
}

pub(super) fn a_page_is_a_prefix_of_the_intake(place: &mut dyn Place) {
    let factory = place.factory();
    let mut owner = owner(factory.as_ref());
    for number in 1..=7 {
        let mut app = begin(place);
        app.send(sent(number)).expect("it is sent");
        app.commit().expect("it commits");
    }
    let all = ids(&page(&mut owner, 100));
    let mut seen = Vec::new();
    for more in [true, true, false] {
        let found = page(&mut owner, 3);
        assert_eq!(found.more, more);
        seen.extend(ids(&found));
        take(&mut owner, &ids(&found));
    }
    assert_eq!(seen, all);
    assert_eq!(page(&mut owner, 3).commands, []);
    let mut app = begin(place);
    for number in 1..=3 {
        app.send(sent(number)).expect("it is sent");
    }
    app.commit().expect("it commits");
    assert!(!page(&mut owner, 3).more, "a page that holds all of it is the last");
}

pub(super) fn a_page_has_all_of_each_transaction(place: &mut dyn Place) {
    let factory = place.factory();
    let mut owner = owner(factory.as_ref());
    let (mut one, mut other) = (begin(place), begin(place));
    // The sends are interleaved, so a page of any length includes part of both transactions.
    for number in 1..=5 {
        one.send(sent(number)).expect("it is sent");
        other.send(sent(number)).expect("it is sent");
    }
    one.commit().expect("it commits");
    other.commit().expect("it commits");
    let mut after = begin(place);
    after.send(sent(6)).expect("it is sent");
    after.commit().expect("it commits");
    let all = ids(&page(&mut owner, 100));
    let mut seen = Vec::new();
    while seen.len() < all.len() {
        let found = page(&mut owner, 2);
        let parts = found.commands.iter().filter(|external| match &external.command {
            ExternalCommand::Send(send) => send.content.priority <= 5,
            _ => false,
        });
        assert!(parts.count().is_multiple_of(5), "{found:?}");
        seen.extend(ids(&found));
        take(&mut owner, &ids(&found));
    }
    assert_eq!(seen, all);
}

pub(super) fn consumed_commands_are_not_read_again(place: &mut dyn Place) {
    let factory = place.factory();
    let mut first = owner(factory.as_ref());
    let mut app = begin(place);
    let ids_sent: Vec<_> = (1..=3).map(|number| app.send(sent(number)).expect("it is sent")).collect();
    app.commit().expect("it commits");
    let found = ids(&page(&mut first, 9));
    take(&mut first, &[found[1]]);
    assert_eq!(waiting(&mut first), [ids_sent[0], ids_sent[2]]);
    first.close();
    drop(factory);
    let factory = place.factory();
    let mut second = Owner::open(factory.as_ref());
    assert_eq!(waiting(&mut second), [ids_sent[0], ids_sent[2]], "in a new process");
    take(&mut second, &[found[2], found[0]]);
    drop(second);
    assert_eq!(waiting(&mut Owner::open(factory.as_ref())), []);
}

pub(super) fn consuming_a_missing_command_is_corrupt(place: &mut dyn Place) {
    let factory = place.factory();
    let mut owner = owner(factory.as_ref());
    let mut app = begin(place);
    app.send(sent(1)).expect("it is sent");
    app.commit().expect("it commits");
    let one = ids(&page(&mut owner, 9))[0];
    let unknown = ExternalId(one.0 + 1_000);
    for taken in [vec![unknown], vec![one, unknown], vec![one, one]] {
        let result = owner.try_commit(|changes| {
            changes.external_taken = taken;
            insert(changes, delivery(7));
        });
        assert_fails(result, StoreErrorKind::Corrupt);
        assert_eq!(owner.delivery(7), None, "nothing of it is there");
    }
    assert_eq!(ids(&page(&mut owner, 9)), [one], "it was not taken");
    take(&mut owner, &[one]);
    assert_fails(owner.try_commit(|changes| changes.external_taken = vec![one]), StoreErrorKind::Corrupt);
}

pub(super) fn a_fenced_owner_cannot_consume_commands(place: &mut dyn Place) {
    let factory = place.factory();
    let mut first = owner(factory.as_ref());
    let mut app = begin(place);
    let id = app.send(sent(1)).expect("it is sent");
    app.commit().expect("it commits");
    let found = ids(&page(&mut first, 9));
    let mut second = Owner::open(factory.as_ref());
    let result = first.try_commit(|changes| changes.external_taken = found.clone());
    assert_fails(result, StoreErrorKind::Fenced);
    assert_eq!(waiting(&mut second), [id]);
    take(&mut second, &found);
    assert_eq!(waiting(&mut second), []);
}

pub(super) fn environments_have_intakes_of_their_own(place: &mut dyn Place) {
    let factory = place.factory();
    let mut own = owner(factory.as_ref());
    let mut other = Owner::open_named(factory.as_ref(), "orgs/o/projects/p/envs/other");
    let mut app = begin(place);
    let id = app.send(sent(1)).expect("it is sent");
    app.commit().expect("it commits");
    assert_eq!(waiting(&mut own), [id]);
    assert_eq!(waiting(&mut other), []);
}

pub(super) fn a_send_to_a_missing_queue_is_rejected(place: &mut dyn Place) {
    let factory = place.factory();
    let owner = owner(factory.as_ref());
    let mut app = begin(place);
    let missing = ExternalSend { queue: "missing".into(), ..sent(1) };
    assert_eq!(app.send(missing), Err(AppTransactionError::NoQueue));
    drop(owner);
}

pub(super) fn a_restored_copy_brings_its_intake_back(place: &mut dyn Place) {
    let factory = place.factory();
    let mut first = owner(factory.as_ref());
    let mut app = begin(place);
    let id = app.send(sent(1)).expect("it is sent");
    app.commit().expect("it commits");
    first.close();
    drop(factory);
    place.back_up();
    let factory = place.factory();
    first = Owner::open(factory.as_ref());
    let found = ids(&page(&mut first, 9));
    take(&mut first, &found);
    first.close();
    drop(factory);
    place.restore();
    let factory = place.factory();
    let mut second = Owner::open(factory.as_ref());
    assert_eq!(waiting(&mut second), [id]);
    let found = ids(&page(&mut second, 9));
    take(&mut second, &found);
}

pub(super) fn the_watcher_is_woken(place: &mut dyn Place) {
    let factory = place.factory();
    let mut first = owner(factory.as_ref());
    let mut app = begin(place);
    app.send(sent(1)).expect("it is sent");
    app.commit().expect("it commits");
    let (sender, woken) = mpsc::channel();
    factory.watch(Arc::new(move |environment: &str| drop(sender.send(environment.to_owned()))));
    assert_eq!(woken.recv_timeout(WAKE_MAX).as_deref(), Ok(ENVIRONMENT), "of what waits already");
    let found = ids(&page(&mut first, 9));
    take(&mut first, &found);
    for open in [true, false] {
        if !open {
            first.store.close().expect("it closes");
            first = Owner::open(factory.as_ref());
            let found = ids(&page(&mut first, 9));
            take(&mut first, &found);
        }
        while woken.try_recv().is_ok() {}
        let mut app = begin(place);
        let id = app.send(sent(2)).expect("it is sent");
        app.commit().expect("it commits");
        assert_eq!(woken.recv_timeout(WAKE_MAX).as_deref(), Ok(ENVIRONMENT));
        assert_eq!(waiting(&mut first).last(), Some(&id), "what woke can be read");
    }
}
