//! The redo log in a real directory: what other programs, exports and backups see of its commits.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millpond_rules::id::Sequence;
use millpond_rules::{DeliveryChange, Scan};
use millpond_store::checksum::is_damaged;
use millpond_store::{RowKind, Snapshots as _, StoreFactory as _};
use millpond_store_conformance::rows::{ENVIRONMENT, Owner, delivery, insert, message};
use millpond_store_sqlite::{SqliteFactory, SqliteSettings, SqliteSnapshots};
use rusqlite::Connection;

use crate::{files, log_bytes, new_directory, open, settings};

fn database(data: &Path) -> PathBuf {
    let environments = data.join("environments");
    environments.join(files(&environments).into_iter().find(|(name, _)| name.ends_with(".sqlite")).unwrap().0)
}

fn rows_in_sqlite(data: &Path) -> u64 {
    let connection = Connection::open(database(data)).unwrap();
    connection.query_row("select count(*) from delivery", [], |row| row.get(0)).unwrap()
}

fn rows_in_snapshot(path: &Path) -> u64 {
    let mut snapshot = SqliteSnapshots::open(path).unwrap().snapshot(ENVIRONMENT).unwrap();
    assert_eq!(snapshot.storage_faults().unwrap(), [""; 0]);
    assert_eq!(snapshot.loss(), None);
    snapshot.head().counts.iter().find(|(kind, _)| *kind == RowKind::Delivery).unwrap().1
}

#[test]
fn small_commits_write_only_the_log_until_the_next_maintenance() {
    let directory = new_directory();
    let mut owner = Owner::open(&open(directory.path()));
    let wal_bytes = log_bytes(directory.path());
    (1..=200).for_each(|number| owner.send([delivery(number)]));
    assert_eq!((log_bytes(directory.path()), rows_in_sqlite(directory.path())), (wal_bytes, 0));
    owner.store.stats().unwrap();
    assert_eq!(rows_in_sqlite(directory.path()), 200);
}

#[test]
fn the_log_stays_at_its_capacity() {
    let directory = new_directory();
    let factory =
        SqliteFactory::open(directory.path(), SqliteSettings { cache_first_kib: 64, ..settings() }).unwrap();
    let mut owner = Owner::open(&factory);
    (1..=500).for_each(|number| owner.send([delivery(number)]));
    let bytes = fs::metadata(database(directory.path()).with_extension("sqlite-redo")).unwrap().len();
    assert_eq!(bytes >> 10, 16);
}

#[test]
fn snapshots_and_backups_after_a_crash_include_the_log() {
    let (directory, backups) = (new_directory(), new_directory());
    Owner::open(&open(directory.path())).send((1..=3).map(delivery));
    assert_eq!(rows_in_snapshot(directory.path()), 3);

    let to = backups.path().join("backup");
    let mut backup = open(directory.path()).begin_backup(&to).unwrap();
    backup.copy_closed(ENVIRONMENT, &mut |_| ()).unwrap();
    backup.add(ENVIRONMENT).unwrap();
    backup.finish().unwrap();
    assert_eq!(rows_in_snapshot(&to), 3);
    assert_eq!(rows_in_sqlite(directory.path()), 0, "neither has changed the database");
}

#[test]
fn the_log_of_an_older_layout_is_replayed() {
    let directory = new_directory();
    Owner::open(&open(directory.path())).send([delivery(1)]);
    Connection::open(database(directory.path())).unwrap().execute_batch("pragma user_version = 10").unwrap();
    assert_eq!(rows_in_snapshot(directory.path()), 1);
    assert_eq!(Owner::open(&open(directory.path())).delivery(1), Some(delivery(1)));
}

#[test]
fn litestream_sees_every_commit_and_gets_the_write_lock_between_them() {
    let directory = new_directory();
    let mut owner = Owner::open(&open(directory.path()));
    let litestream = Connection::open(database(directory.path())).unwrap();
    litestream.busy_timeout(Duration::ZERO).unwrap();
    let attaches_under_load = |number: &u64| {
        owner.store.stats().unwrap();
        owner.send([delivery(*number)]);
        litestream.execute_batch("create table _litestream_seq (id integer primary key, seq integer)").is_ok()
    };
    let sent = (1..=30).find(attaches_under_load).unwrap();
    owner.store.stats().unwrap();
    for number in sent + 1..=sent + 3 {
        owner.send([delivery(number)]);
        litestream.execute_batch("insert into _litestream_seq (seq) values (1)").unwrap();
        assert_eq!(rows_in_sqlite(directory.path()), number);
    }
}

#[test]
fn commits_bypass_the_log_while_space_is_low_or_its_file_cannot_be_created() {
    for is_low in [true, false] {
        let directory = new_directory();
        let settings = SqliteSettings { space_low_permille: if is_low { 2_000 } else { 0 }, ..settings() };
        let mut owner = Owner::open(&SqliteFactory::open(directory.path(), settings).unwrap());
        if !is_low {
            fs::create_dir(database(directory.path()).with_extension("sqlite-redo")).unwrap();
        }
        owner.send([delivery(1)]);
        assert_eq!(rows_in_sqlite(directory.path()), 1);
    }
}

#[test]
fn a_read_of_a_malformed_page_fails_no_commit() {
    let directory = new_directory();
    let mut owner = Owner::open(&open(directory.path()));
    let mut content = (*message(1).content).clone();
    content.data = vec![0xab; 20_000].into();
    owner.commit(|changes| {
        insert(changes, delivery(1));
        changes.messages[0].content = content.into();
    });
    owner.close();
    let mut bytes = fs::read(database(directory.path())).unwrap();
    // An overflow page starts with the number of the next.
    bytes.chunks_mut(4_096).find(|page| page[4..].iter().all(|byte| *byte == 0xab)).unwrap()[..4].fill(0x7f);
    fs::write(database(directory.path()), bytes).unwrap();

    let mut owner = Owner::open(&open(directory.path()));
    owner.send([delivery(2)]);
    assert!(owner.reader.contents(&[Sequence(1)]).unwrap()[0].as_ref().is_some_and(is_damaged));
    owner.send([delivery(3)]);
    owner.close();
    assert_eq!(rows_in_sqlite(directory.path()), 3);
}

#[test]
fn reads_beside_commits_see_whole_commits_and_every_acknowledged_one() {
    let directory = new_directory();
    let factory =
        SqliteFactory::open(directory.path(), SqliteSettings { cache_first_kib: 64, ..settings() }).unwrap();
    let mut owner = Owner::open(&factory);
    let mut reader = owner.store.reader().unwrap();
    owner.send([delivery(1)]);
    let acknowledged = AtomicU64::new(1);
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            for number in 2..=1_000 {
                owner.commit(|changes| {
                    changes.deliveries.push(DeliveryChange::Remove(Sequence(number - 1)));
                    insert(changes, delivery(number));
                });
                acknowledged.store(number, Ordering::SeqCst);
            }
        });
        while !writing.is_finished() {
            let before = acknowledged.load(Ordering::SeqCst);
            let page = reader.scan(&Scan::Expiry { after: None, limit: 9 }).unwrap();
            assert!(page.snapshot.0 >= before);
            assert_eq!(page.deliveries, [delivery(page.snapshot.0)]);
            assert_eq!(reader.contents(&[Sequence(page.snapshot.0 - 1)]).unwrap(), [None]);
        }
    });
}

#[test]
fn applied_records_are_not_replayed_on_an_older_copy_of_the_database() {
    [false, true].into_iter().for_each(undo_a_removal);
}

fn undo_a_removal(is_recovered: bool) {
    let directory = new_directory();
    let mut owner = Owner::open(&open(directory.path()));
    let (path, copy) = (database(directory.path()), directory.path().join("copy"));
    owner.send([delivery(1)]);
    owner.store.stats().unwrap();
    Connection::open(&path).unwrap().execute("vacuum into ?1", [copy.to_str()]).unwrap();
    owner.remove([1]);
    if is_recovered {
        drop(owner);
        owner = Owner::open(&open(directory.path()));
    }
    owner.store.stats().unwrap();
    drop(owner);
    for extension in ["sqlite-shm", "sqlite-wal"] {
        fs::remove_file(path.with_extension(extension)).unwrap();
    }
    fs::rename(copy, path).unwrap();
    assert_eq!(Owner::open(&open(directory.path())).delivery(1), Some(delivery(1)));
}
