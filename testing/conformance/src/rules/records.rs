//! Rules for records, retry keys, access keys and the deletion of environments.

use std::sync::Arc;

use millpond_rules::id::{QueueNumber, Sequence, Uid};
use millpond_rules::record::{FanOutRow, Record, SubscriptionRow};
use millpond_rules::topic::event::SubscriptionSpec;
use millpond_store::AccessKey;

use crate::Place;
use crate::rows::{ENVIRONMENT, Owner, at, counters, dedup, delivery, insert_copy, queue};

fn subscription(id: &str, paused: bool) -> Record {
    let mut spec = SubscriptionSpec::new("orders", "mail");
    (spec.types, spec.sources, spec.paused) =
        (vec!["a.*".into(), "\"é\0'".into()], vec!["/s".into()], paused);
    Record::Subscription(Arc::new(SubscriptionRow::new(id.into(), Uid(u128::MAX), at(7), spec)))
}

pub(super) fn records(owner: &mut Owner) -> Vec<Record> {
    let mut records = owner.store.records().expect("records are read").expect("records are supported");
    records.sort_by_key(Record::key);
    records
}

pub(super) fn records_are_put_replaced_and_removed(place: &mut dyn Place) {
    let fan_out = Record::FanOut(FanOutRow {
        entered: Sequence(2),
        message: Sequence(1),
        chunks: 3,
        size_bytes: 4,
        visible_at: at(5),
        nonce_seed: u64::MAX,
        queues: vec![QueueNumber(9), QueueNumber(9), QueueNumber(1)],
        task: Some("mail".into()),
    });
    let mut owner = Owner::open(&*place.factory());
    owner.commit(|changes| {
        changes.records_put = vec![fan_out.clone(), subscription("a", false), subscription("b", false)]
    });
    owner.commit(|changes| {
        changes.records_put = vec![subscription("a", true)];
        changes.records_removed = vec![subscription("b", false).key()];
    });
    owner.close();
    assert_eq!(records(&mut Owner::open(&*place.factory())), [fan_out, subscription("a", true)]);
}

pub(super) fn the_last_retry_key_is_the_greatest_of_all_queues(place: &mut dyn Place) {
    let mut owner = Owner::open(&*place.factory());
    assert_eq!(owner.store.last_retry_key().expect("keys are read").as_deref(), Some(""));
    let keys = [(1, "-Z"), (1, ".z"), (2, "-B"), (2, "-a"), (3, "-0"), (4, "")];
    owner.commit(|changes| {
        changes.queues_put = (1..=4).map(queue).collect();
        changes.counters = (1..=4).map(|number| counters(number, 0)).collect();
        changes.dedup_put = keys.map(|(queue, end)| dedup(queue, &format!("millpond-retry{end}"), 1)).into();
    });
    owner.close();
    let last = Owner::open(&*place.factory()).store.last_retry_key().expect("keys are read");
    assert_eq!(last.as_deref(), Some("millpond-retry-a"));
}

pub(super) fn a_message_is_copied_many_times_in_the_commit_that_removes_it(place: &mut dyn Place) {
    let mut owner = Owner::open(&*place.factory());
    owner.send([delivery(1)]);
    let content = owner.content(1);
    owner.commit(|changes| {
        (2..5).for_each(|sequence| insert_copy(changes, 1, delivery(sequence)));
        changes.deliveries.insert(0, millpond_rules::DeliveryChange::Remove(Sequence(1)));
    });
    assert_eq!(
        [2, 3, 4, 1].map(|sequence| owner.content(sequence)),
        [content.clone(), content.clone(), content, None]
    );
}

pub(super) fn access_keys_survive_a_restart(place: &mut dyn Place) {
    let mut key = AccessKey::default();
    (key.id, key.sha256, key.display_name) = ("key_1".to_owned(), "ab".repeat(32), "é'\"\0".to_owned());
    (key.parent, key.scopes, key.rate_limit) = ("*".to_owned(), vec!["admin".to_owned()], Some(7));
    (key.created_at_ms, key.expires_at_ms) = (1, Some(2));
    let mut revoked = key.clone();
    revoked.revoked_at_ms = Some(3);
    let factory = place.factory();
    assert_eq!(factory.access_keys().expect("keys are read"), []);
    factory.put_access_key(&key).expect("the key is stored");
    factory.put_access_key(&revoked).expect("the key is replaced");
    drop(factory);
    assert_eq!(place.factory().access_keys().expect("keys are read"), [revoked]);
}

pub(super) fn a_deleted_environment_is_empty_when_it_is_created_again(place: &mut dyn Place) {
    const OTHER: &str = "orgs/o/projects/p/envs/kept";
    let factory = place.factory();
    for name in [ENVIRONMENT, OTHER] {
        let mut owner = Owner::open_named(&*factory, name);
        owner.send([delivery(1)]);
        owner.commit(|changes| changes.records_put = vec![subscription("a", false)]);
        owner.close();
    }
    let delete = || factory.delete_environment(ENVIRONMENT).expect("it is deleted");
    assert_eq!((delete(), delete()), (true, false));
    assert_eq!(factory.environment_names().expect("names are read"), [OTHER]);
    drop(factory);
    let factory = place.factory();
    for (name, is_kept) in [(ENVIRONMENT, false), (OTHER, true)] {
        let mut owner = Owner::open_named(&*factory, name);
        assert_eq!(
            (owner.delivery(1).is_some(), records(&mut owner).len()),
            (is_kept, usize::from(is_kept)),
            "{name}"
        );
    }
}
