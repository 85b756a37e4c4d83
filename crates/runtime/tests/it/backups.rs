//! Online backups and restores on SQLite.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millpond_rules::ChangeSet;
use millpond_rules::id::{CommitSequence, Incarnation};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::row::EnvironmentRow;
use millpond_rules::time::Timestamp;
use millpond_runtime::EngineError;
use millpond_runtime::clock::Clock as _;
use millpond_store::{MemoryDisk, RowKind, Snapshots as _, StoreFactory as _, StoredRow};
use millpond_store_sqlite::{SqliteBackup, SqliteFactory, SqliteSettings, SqliteSnapshots};

use crate::support::{ENVIRONMENT, World, send};

fn sqlite(directory: &Path) -> Arc<SqliteFactory> {
    let settings = SqliteSettings {
        reserve_bytes: 0,
        space_low_bytes: 0,
        space_low_permille: 0,
        ..SqliteSettings::default()
    };
    Arc::new(SqliteFactory::open(directory, settings).expect("nobody has it"))
}

/// Returns the payloads of all messages in a backup.
fn texts(backup: &Path) -> Vec<String> {
    let snapshots = SqliteSnapshots::open(backup).expect("it is a backup");
    let mut snapshot = snapshots.snapshot(ENVIRONMENT).expect("it is in it");
    let mut texts = Vec::new();
    loop {
        let page = snapshot.next_page().expect("it is read");
        if page.is_empty() {
            return texts;
        }
        texts.extend(page.into_iter().filter_map(|row| match row {
            StoredRow::Delivery(_, Some(message)) => {
                Some(String::from_utf8(message.content.data.held().to_vec()).expect("text"))
            }
            _ => None,
        }));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_finishes_and_includes_all_earlier_acknowledged_sends() {
    let directory = tempfile::tempdir().expect("a directory");
    let world = Arc::new(World::over(sqlite(&directory.path().join("data"))).await);
    world.create("mail", QueueSpec::default()).await;
    let filler = "x".repeat(8_000);
    for number in 0..1_000 {
        world.send("mail", &format!("{number} {filler}")).await;
    }
    let over = Arc::new(AtomicBool::new(false));
    let (sent, acknowledged) = std::sync::mpsc::channel();
    let load = (0..8).map(|_| {
        let (world, over, sent) = (Arc::clone(&world), Arc::clone(&over), sent.clone());
        tokio::spawn(async move {
            while !over.load(Ordering::Acquire) {
                world.send("mail", "meanwhile").await;
                sent.send(()).expect("the test listens");
            }
        })
    });
    let load: Vec<_> = load.collect();
    let (to, mut told) = (directory.path().join("backup"), Vec::new());
    let acknowledged = std::sync::Mutex::new(acknowledged);
    let mut on_progress = |progress| {
        if told.is_empty() {
            // A quick backup could otherwise end before the senders have started.
            let acknowledged = acknowledged.lock().expect("it is not poisoned");
            acknowledged.recv_timeout(std::time::Duration::from_secs(120)).expect("a send meanwhile");
        }
        told.push(progress);
    };
    let made = world.engine.back_up(&to, &[], &mut on_progress).await.expect("it is made");
    over.store(true, Ordering::Release);
    for task in load {
        task.await.expect("it ends");
    }
    assert!(told.len() > 5, "{} steps", told.len());
    assert_eq!(told.last().map(|last| (last.done, last.total, last.copy.pages_left)), Some((0, 1, 0)));
    let texts = texts(&to);
    assert_eq!(made[0].counts.of(RowKind::Delivery), texts.len() as u64);
    for number in 0..1_000 {
        assert!(texts.iter().any(|text| text.starts_with(&format!("{number} "))), "{number}");
    }
    assert!(!to.with_extension("part").exists());
    world.send("mail", "afterwards").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_reports_an_unsupported_store_or_a_missing_environment() {
    let directory = tempfile::tempdir().expect("a directory");
    let to = directory.path().join("backup");
    let world = World::over(Arc::new(MemoryDisk::new())).await;
    let refused = world.engine.back_up(&to, &[], &mut |_| {}).await.expect_err("it cannot");
    assert!(
        matches!(&refused, EngineError::Unavailable(why) if why.contains("does not support backups")),
        "{refused}"
    );

    let world = World::over(sqlite(&directory.path().join("data"))).await;
    let none = "orgs/o/projects/p/envs/none".to_owned();
    let refused = world
        .engine
        .back_up(&to, std::slice::from_ref(&none), &mut |_| {})
        .await
        .expect_err("it is not there");
    assert_eq!(refused, EngineError::EnvironmentNotFound(none));
    assert_eq!(std::fs::read_dir(directory.path()).expect("it is read").count(), 1, "nothing is left");
    world.engine.back_up(&to, &[], &mut |_| {}).await.expect("it is made");
    let refused = world.engine.back_up(&to, &[], &mut |_| {}).await.expect_err("it is there");
    assert!(matches!(&refused, EngineError::Unavailable(why) if why.contains("already exists")), "{refused}");
}

/// Takes a backup, grants a lease, then restores the backup with the clock behind that lease.
async fn restored_after(after: Option<Timestamp>) -> (bool, bool) {
    let directory = tempfile::tempdir().expect("a directory");
    let (data, to) = (directory.path().join("data"), directory.path().join("backup"));
    let factory = sqlite(&data);
    let world = World::over(factory.clone()).await;
    world.create("mail", QueueSpec::default()).await;
    world.send("mail", "one").await;
    world.engine.back_up(&to, &[], &mut |_| {}).await.expect("it is made");
    world.engine.shut_down().await;

    // The history that the restore loses: a server whose clock is ahead grants a lease.
    world.pass(Duration::from_secs(3_600));
    let world = World::on(Arc::clone(&world.clock), factory.clone()).await;
    let lost = world.lease("mail", 0).await[0].0.lease();
    world.engine.shut_down().await;

    let backup = SqliteBackup::open(&to).expect("it is a backup");
    let after = after.map(Incarnation::by_clock).unwrap_or_default();
    factory.restore(&backup, &[ENVIRONMENT.to_owned()], after, |_| {}).expect("it is restored");
    let world = World::over(factory).await;
    let next = world.lease("mail", 0).await[0].0.lease();
    let is_above = next.generation > lost.generation;
    (is_above, is_above && !world.ack("mail", lost).await && world.ack("mail", next).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_generations_after_a_restore_exceed_those_before_the_given_time() {
    let hour_ahead = crate::support::ManualClock::default().read().wall_millis + 3_601_000;
    assert_eq!(restored_after(None).await, (false, false), "the clock alone cannot know");
    assert_eq!(restored_after(Some(Timestamp::from_millis(hour_ahead))).await, (true, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_import_is_not_served() {
    let disk = Arc::new(MemoryDisk::new());
    let (mut store, opened) = disk.open(ENVIRONMENT).expect("it opens");
    let environment = EnvironmentRow { incarnation: Incarnation::IMPORTING, ..opened.environment };
    let changes = ChangeSet { commit: CommitSequence(1), environment, ..ChangeSet::default() };
    store.commit(&changes).expect("it is committed");
    drop(store);
    let world = World::over(disk).await;
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "x")).await.expect_err("it is refused");
    assert!(matches!(&refused, EngineError::Corrupt(why) if why.contains("import")), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_backup_skips_an_environment_that_is_deleted_meanwhile() {
    let directory = tempfile::tempdir().expect("a directory");
    let world = World::over(sqlite(&directory.path().join("data"))).await;
    let [deleted, last] = ["orgs/z/projects/z/envs/a", "orgs/z/projects/z/envs/b"];
    for name in [deleted, last] {
        world.engine.create_environment(name).await.expect("it is created");
    }
    let mut deletion = Some(world.engine.delete_environment(deleted, true));
    let mut delete = |_| {
        let Some(deletion) = deletion.take() else { return };
        let done = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(deletion));
        assert!(done.expect("it is deleted"));
    };
    let made =
        world.engine.back_up(&directory.path().join("backup"), &[], &mut delete).await.expect("it is made");
    assert_eq!(made.iter().map(|of| &*of.environment).collect::<Vec<_>>(), [ENVIRONMENT, last]);
}
