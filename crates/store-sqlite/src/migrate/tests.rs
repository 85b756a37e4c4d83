//! Migrates files written by a release. Unit-test builds append two steps that move every payload out of its table and back,
//! so that a step which is skipped, repeated or half applied loses rows or fails.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use base16ct::HexDisplay;
use millpond_rules::id::Incarnation;
use millpond_store::persisted::{FormerRecord, JobColumns};
use millpond_store::{Snapshots as _, StoreFactory as _};
use rusqlite::config::DbConfig;
use rusqlite::types::Value;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::*;
use crate::row::DELIVERY_COLUMNS;
use crate::{SqliteBackup, SqliteFactory, SqliteSettings, SqliteSnapshots};

pub(super) const MOVE_ROWS_OUT: Step = Step::of(
    "create table moved as select * from environment; delete from environment",
    "create table moved_message as select * from message; delete from message;
                  create table moved_chunk as select * from chunk; delete from chunk",
);
pub(super) const MOVE_ROWS_BACK: Step = Step::of(
    "insert into environment select * from moved; drop table moved",
    "insert into message select * from moved_message; drop table moved_message;
                  insert into chunk select * from moved_chunk; drop table moved_chunk",
);

const NAME: &str = "orgs/default/projects/default/envs/default";

/// The data directory of a release, and its backup.
struct Released {
    root: TempDir,
    data: PathBuf,
    backup: PathBuf,
}

impl Released {
    /// Returns those of layout 5.
    fn unpack() -> Self {
        Self::of("09e60e5")
    }

    fn of(release: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let archive =
            format!("{}/../../testing/compat/fixtures/{release}/stored.tar.gz", env!("CARGO_MANIFEST_DIR"));
        assert!(Command::new("tar").args(["-xzf", &archive]).current_dir(&root).status().unwrap().success());
        Self { data: root.path().join("data"), backup: root.path().join("backup"), root }
    }

    fn payloads(&self) -> Vec<Value> {
        let payloads = payloads(&connect(&self.backup.join("1.sqlite")));
        assert!(payloads.len() > 10);
        payloads
    }

    #[track_caller]
    fn assert_migrated(&self, connection: &Connection) {
        assert_eq!(get(connection, "user_version"), Ok(LAYOUT));
        assert!(payloads(connection) == self.payloads(), "the payloads differ");
    }
}

fn connect(path: &Path) -> Connection {
    let connection = Connection::open(path).unwrap();
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).unwrap();
    connection
}

fn payloads(connection: &Connection) -> Vec<Value> {
    let sql = "select data from message union all select data from chunk order by 1";
    connection.prepare(sql).unwrap().query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
}

fn open(data: &Path) -> Result<SqliteFactory, StoreError> {
    SqliteFactory::open(data, SqliteSettings::default())
}

fn database(factory: &SqliteFactory) -> crate::connection::Database {
    factory.shared().database_of(NAME).unwrap().unwrap()
}

/// The bytes of a database and of its write-ahead log.
fn contents(path: &Path) -> [Vec<u8>; 2] {
    [fs::read(path).unwrap(), fs::read(path.with_extension("sqlite-wal")).unwrap_or_default()]
}

#[test]
fn released_steps_are_unchanged() {
    let released = [
        (5, "f4530e8227d081b91bb4e4723edbf86031111ce15c10022699015a2310794477"),
        (6, "5bca1c65c2012373a9d96da1ffe2c3aed84624bdbc6b653ce961b8de544ead4e"),
        (7, "60d6417e9003be2abb39fcd65ea1842c0ce9e2f891eb4615aa6d317f4fd5ac44"),
        (8, "192edd26774cbaa518da293fb65ea668c93bfaf451e40788c56ec60f0cdef65f"),
        (9, "db2d67d01c497d05236997d9f3dbbe46dbcc7e774c09f2552c86b02b34589230"),
        (10, "411fe41758b1cb97af565bc3b471d4adf0eb2231db24c405662a7736820f6ce7"),
        (11, "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"),
        (12, "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"),
    ];
    let checksum = |step: &Step| {
        let pages = step.pages.as_ref().map(|pages| pages.keys.to_owned() + &pages.statements.concat());
        let sql = [step.catalogue, step.environment, &pages.unwrap_or_default()].concat();
        format!("{:x}", HexDisplay(&Sha256::digest(sql)))
    };
    let steps: Vec<_> = (FIRST_LAYOUT..).zip(STEPS.iter().map(checksum)).take(released.len()).collect();
    assert_eq!(steps, released.map(|(layout, checksum)| (layout, checksum.to_owned())));
}

#[test]
fn the_catalogue_migrates_at_startup_and_an_environment_when_it_opens() {
    let released = Released::unpack();
    let factory = open(&released.data).unwrap();
    assert_eq!(get(&connect(&released.data.join("catalogue.sqlite")), "user_version"), Ok(LAYOUT));
    assert_eq!(factory.shared().catalogue.names().unwrap().len(), 2);
    factory.open(NAME).unwrap();
    released.assert_migrated(&connect(&database(&factory).path));
}

#[test]
fn restore_and_export_migrate_a_copy_of_the_backup() {
    let released = Released::unpack();
    let before = contents(&released.backup.join("1.sqlite"));
    let backup = SqliteBackup::open(&released.backup).unwrap();
    let factory = open(&released.root.path().join("restored")).unwrap();
    factory.restore(&backup, &[NAME.to_owned()], Incarnation(0), |_| {}).unwrap();
    released.assert_migrated(&connect(&database(&factory).path));
    released.assert_migrated(&backup.open_checked(NAME).unwrap());
    assert!(contents(&released.backup.join("1.sqlite")) == before, "the backup changed");
}

#[test]
fn an_environment_that_has_not_migrated_yet_can_be_exported_and_backed_up() {
    let released = Released::unpack();
    let head = |path| SqliteSnapshots::open(path).unwrap().snapshot(NAME).unwrap().head().counts;
    assert_eq!(head(&released.data), head(&released.backup));

    let to = released.root.path().join("new-backup");
    let mut backup = open(&released.data).unwrap().begin_backup(&to).unwrap();
    backup.copy_closed(NAME, &mut |_| {}).unwrap();
    backup.add(NAME).unwrap();
    backup.finish().unwrap();
    released.assert_migrated(&connect(&to.join("1.sqlite")));
}

#[test]
fn a_failed_step_is_rolled_back() {
    let released = Released::unpack();
    let factory = open(&released.data).unwrap();
    let connection = connect(&database(&factory).path);
    connection.execute_batch("create table moved_chunk (obstacle)").unwrap();
    assert!(factory.open(NAME).is_err());
    assert!(payloads(&connection) == released.payloads(), "the payloads differ");
    connection.execute_batch("drop table moved_chunk").unwrap();
    factory.open(NAME).unwrap();
    released.assert_migrated(&connection);
}

#[test]
fn data_from_a_newer_version_is_refused_untouched() {
    let released = Released::unpack();
    let assert_newer = |error: StoreError| assert!(error.to_string().contains("newer version"), "{error}");
    let environment = database(&open(&released.data).unwrap()).path;
    for path in [environment, released.data.join("catalogue.sqlite")] {
        // In another journal mode, merely configuring the connection would rewrite the header.
        let newer = format!("pragma journal_mode = delete; pragma user_version = {}", LAYOUT + 1);
        Connection::open(&path).unwrap().execute_batch(&newer).unwrap();
        let before = contents(&path);
        assert_newer(open(&released.data).and_then(|factory| factory.open(NAME).map(drop)).unwrap_err());
        assert_newer(
            SqliteSnapshots::open(&released.data).and_then(|all| all.snapshot(NAME).map(drop)).unwrap_err(),
        );
        assert!(contents(&path) == before, "{} changed", path.display());
    }
    let manifest = released.backup.join("backup.json");
    fs::write(&manifest, fs::read_to_string(&manifest).unwrap().replace("\"layout\": 5", "\"layout\": 999"))
        .unwrap();
    assert_newer(SqliteBackup::open(&released.backup).unwrap_err());
}

#[test]
fn jobs_move_into_their_deliveries_unchanged() {
    let released = Released::of("4facaf1");
    let texts = |connection: &Connection| -> Vec<String> {
        let mut statement = connection.prepare("select value from record order by key").unwrap();
        statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect()
    };
    let factory = open(&released.data).unwrap();
    let connection = connect(&database(&factory).path);
    let (former, kept): (Vec<_>, Vec<_>) =
        texts(&connection).into_iter().partition(|text| FormerRecord::from_text(text).is_some());
    assert!(former.len() > 2 * PAGE_KEYS);
    factory.open(NAME).unwrap();
    assert_eq!(texts(&connection), kept);

    let sql =
        format!("select {DELIVERY_COLUMNS} from delivery where job_id is not null order by queue, entered");
    let mut statement = connection.prepare(&sql).unwrap();
    let jobs =
        statement.query_map([], |row| Ok((crate::row::delivery(row)?, row.get::<_, Option<String>>(27)?)));
    let jobs: Vec<_> = jobs.unwrap().map(Result::unwrap).collect();
    let rows = former.iter().filter_map(|text| FormerRecord::from_text(text));
    let rows = rows.filter_map(|record| if let FormerRecord::Job(job) = record { Some(job) } else { None });
    assert_eq!(
        jobs.iter().filter_map(|(row, _)| row.job.clone()).collect::<Vec<_>>(),
        rows.collect::<Vec<_>>()
    );
    for (row, details) in jobs {
        let has = |kind: &str| {
            let (key, own) =
                (format!("/{kind}/"), format!("[{},{},{}]", row.entered.0, row.sequence.0, row.priority));
            former.iter().any(|text| text.contains(&key) && text.contains(&own))
        };
        assert_eq!(row.listed, has("ready") || has("deferred"), "{row:?}");
        assert_eq!(details, JobColumns::of(&row).unwrap().details, "defaults are not stored");
    }
}

#[cfg(feature = "power-cut")]
#[test]
fn a_power_cut_at_any_write_of_a_migration_loses_nothing() {
    assert_survives_power_cuts(&Released::unpack(), FIRST_LAYOUT, millpond_test_wait::short_or_full(3, 1));
}

#[cfg(feature = "power-cut")]
#[test]
fn a_power_cut_while_jobs_move_loses_nothing() {
    assert_survives_power_cuts(&Released::of("4facaf1"), 7, millpond_test_wait::short_or_full(11, 3));
}

#[cfg(feature = "power-cut")]
#[test]
fn a_failed_flush_during_a_migration_loses_nothing() {
    use crate::power_cut::{Disk, Fault, Files, Operation};

    let disk = Disk::new().unwrap();
    let files = disk.read_directory(&Released::of("4facaf1").data).unwrap();
    let start =
        || disk.factory(SqliteSettings { assume_restart: true, ..SqliteSettings::default() }).unwrap();
    let mut first_dump = None;
    for after in (0..).step_by(millpond_test_wait::short_or_full(3, 1)) {
        disk.restore(&files);
        let factory = start();
        disk.fail(Fault { operation: Operation::Flush, files: Files::All, after, times: 1 });
        let (store, _) = factory.open(NAME).or_else(|_| factory.open(NAME)).unwrap();
        let has_struck = disk.pending_errors() == 0;
        disk.heal();
        store.close().unwrap();
        disk.power_cut(&mut || 0);
        let dump = start().dump(NAME).unwrap();
        assert!(*first_dump.get_or_insert_with(|| dump.clone()) == dump, "rows differ after flush {after}");
        if !has_struck {
            break;
        }
    }
}

/// Cuts the power at every `stride`th disk operation of a migration from `layout`.
#[cfg(feature = "power-cut")]
fn assert_survives_power_cuts(released: &Released, layout: i64, stride: usize) {
    use std::collections::BTreeSet;

    use crate::power_cut::Disk;

    let disk = Disk::new().unwrap();
    let files = disk.read_directory(&released.data).unwrap();
    let start = || {
        let factory = disk.factory(SqliteSettings { assume_restart: true, ..SqliteSettings::default() })?;
        factory.open(NAME).map(|_| factory)
    };
    disk.restore(&files);
    let expected = start().unwrap().dump(NAME).unwrap();
    let mut layouts_after_cuts = BTreeSet::new();
    let mut random = 0;
    let operations = disk.operations();
    let mut layout_after = |cut| {
        disk.restore(&files);
        disk.fail_after(cut);
        drop(start());
        disk.power_cut(&mut || {
            random += 1;
            millpond_rules::mix(random)
        });
        let survivor = database(&disk.factory(SqliteSettings::default()).unwrap());
        let reached = get(&survivor.open_reader(0).unwrap(), "user_version").unwrap();
        let factory = start().unwrap();
        released.assert_migrated(&survivor.open_reader(0).unwrap());
        assert!(factory.dump(NAME).unwrap() == expected, "rows differ after a cut at operation {cut}");
        reached
    };
    for cut in (0..operations).step_by(stride) {
        let reached = layout_after(cut);
        // A step without table changes takes fewer operations than a stride.
        if layouts_after_cuts.last().is_some_and(|last| reached > last + 1) {
            layouts_after_cuts.extend((cut - stride as u64..cut).map(&mut layout_after));
        }
        layouts_after_cuts.insert(reached);
    }
    assert_eq!(layouts_after_cuts, (layout..=LAYOUT).collect());
}
