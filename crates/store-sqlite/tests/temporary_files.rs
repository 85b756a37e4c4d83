//! Tests where SQLite writes temporary data. That is a setting of the process, so this target has only one test.
#![cfg(target_os = "linux")]

use std::fs;
use std::path::Path;

use millpond_rules::queue::DeliveryRow;
use millpond_store_conformance::rows::{Owner, delivery};
use millpond_store_sqlite::{SqliteFactory, SqliteSettings, SqliteSnapshots};
use rusqlite::Connection;

/// Returns the names of the directories below `root` in which this process has a file without a name.
fn in_use(root: &Path) -> Vec<String> {
    let files = fs::read_dir("/proc/self/fd").unwrap().flat_map(|entry| entry.unwrap().path().read_link());
    let unnamed = files.filter(|file| file.starts_with(root) && !file.exists());
    unnamed.map(|file| file.parent().unwrap().strip_prefix(root).unwrap().display().to_string()).collect()
}

/// Overflows the cache of a temporary database, as the copy of an older layout does. Returns where its file is.
fn spill(root: &Path) -> Vec<String> {
    let connection = Connection::open("").unwrap();
    connection
        .execute_batch("pragma cache_size = 10; create table copy as select zeroblob(1000000)")
        .unwrap();
    in_use(root)
}

#[test]
fn nothing_needs_the_temporary_directory_of_the_system() {
    let directory = tempfile::tempdir().unwrap();
    let root = &directory.path().canonicalize().unwrap();
    let [system, served, read] = ["system", "served", "read"].map(|name| root.join(name));
    fs::create_dir(&system).unwrap();
    // Safety: no other thread of this process reads the environment yet.
    #[allow(unsafe_code)]
    unsafe {
        std::env::set_var("SQLITE_TMPDIR", &system);
    }
    let settings = SqliteSettings { reserve_bytes: 0, ..SqliteSettings::default() };
    drop(SqliteFactory::open(&read, settings.clone()).unwrap());

    let mut owner = Owner::open(&SqliteFactory::open(&served, settings).unwrap());
    assert_eq!(spill(root), ["served"]);
    // Their index entries are on many pages.
    let scattered =
        |number| DeliveryRow { order_at: delivery(number * 7_919 % 10_007).order_at, ..delivery(number) };
    owner.send((1..=10_000).map(scattered));
    owner.store.stats().unwrap();
    // The commit is small, so its transaction stays open, with any journal.
    owner.remove(1..=250);
    assert_eq!(in_use(root), [""; 0], "a deletion needs no file");
    owner.close();
    fs::remove_dir_all(&served).unwrap();

    // A reader prefers the system's directory.
    drop(SqliteSnapshots::open(&read).unwrap());
    assert_eq!(spill(root), ["system"]);
    fs::remove_dir(&system).unwrap();
    drop(SqliteSnapshots::open(&read).unwrap());
    assert_eq!(spill(root), ["read"]);
}
