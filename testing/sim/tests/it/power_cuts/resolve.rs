//! A failed flush while SQLite resolves a commit that it never wrote.

use millpond_rules::ChangeSet;
use millpond_store::{StoreErrorKind, StoreFactory};
use millpond_store_sqlite::SqliteSettings;
use millpond_store_sqlite::power_cut::Disk;

const ENVIRONMENT: &str = "resolve";

/// Opens the environment and writes `count` empty commits. Returns the store and its last change set.
fn write(factory: &dyn StoreFactory, count: u64) -> (Box<dyn millpond_store::Store>, ChangeSet) {
    let (mut store, opened) = factory.open(ENVIRONMENT).expect("open");
    let mut changes =
        ChangeSet { commit: opened.commit, environment: opened.environment, ..ChangeSet::default() };
    for _ in 0..count {
        changes.commit = changes.commit.next();
        store.commit(&changes).expect("commit");
    }
    (store, changes)
}

#[test]
fn commits_after_a_failed_flush_of_a_resolution_survive_a_power_cut() {
    // The number of earlier writes determines which sectors the failed flush loses.
    for earlier in 1..=16 {
        let disk = Disk::new().expect("disk");
        let factory = disk.factory(SqliteSettings::default()).expect("factory");
        let (mut store, last) = write(&factory, earlier);
        disk.fail_flushes(1);
        let error = store.resolve(last.commit.next()).expect_err("the flush fails");
        assert_eq!(error.kind, StoreErrorKind::Unknown);
        drop(store);

        let (_, acknowledged) = write(&factory, 1);
        disk.power_cut(&mut || 0);
        drop(factory);
        let factory = disk.factory(SqliteSettings::default()).expect("factory");
        let (_, recovered) = write(&factory, 0);
        assert_eq!(recovered.commit, acknowledged.commit, "after {earlier} earlier commits");
    }
}
