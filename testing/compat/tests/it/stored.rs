//! Opens each stored format of each release: data directory, backup, PostgreSQL dump and export.

use std::path::Path;
use std::process::Command;

use millpond_export::{Origin, export, import};
use millpond_rules::id::Incarnation;
use millpond_rules::time::Timestamp;
use millpond_server::config::DEFAULT_ENVIRONMENT;
use millpond_store::persisted::{answer_from_text, answer_to_text};
use millpond_store_postgres::{PostgresFactory, PostgresSettings};
use millpond_store_sqlite::{SqliteBackup, SqliteFactory, SqliteSettings, SqliteSnapshots};
use millpond_test_postgres::Cluster;
use serde_json::json;
use tempfile::TempDir;

use crate::addresses::StandIn;
use crate::contents::{Opening, assert_messages_flow, assert_reads};
use crate::server::Server;
use crate::{Release, interfaces, work};

const SECOND_ENVIRONMENT_QUEUE: &str = "orgs/shop/projects/web/envs/staging/queues/other";

/// Declares a module with the tests of one release.
macro_rules! test_release {
    ($module:ident, $release:expr) => {
        test_release!($module, $release, a_data_directory_opens_whole a_backup_restores_whole a_backup_exports_whole
            a_postgresql_dump_opens_whole an_export_imports_whole_into_sqlite an_export_imports_whole_into_postgresql
            responses_stored_under_idempotency_keys_keep_their_encoding);
    };
    ($module:ident, $release:expr, $($test:ident)+) => {
        mod $module {
            $(#[test]
            fn $test() {
                super::$test($release);
            })+
        }
    };
}

test_release!(v0_1, crate::Release::V0_1);
test_release!(v0_2, crate::Release::V0_2);
test_release!(v0_3, crate::Release::V0_3);
test_release!(v0_4, crate::Release::V0_4);
test_release!(v0_5, crate::Release::V0_5);

fn unpack(release: Release) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let archive = release.path("stored.tar.gz");
    assert!(Command::new("tar").args(["-xzf", &archive]).current_dir(&root).status().unwrap().success());
    root
}

/// An unpacked directory looks like a restored copy, but an upgrade is a restart.
fn sqlite(path: &Path) -> SqliteFactory {
    SqliteFactory::open(path, SqliteSettings { assume_restart: true, ..SqliteSettings::default() }).unwrap()
}

fn postgres(cluster: &Cluster) -> PostgresFactory {
    let settings = PostgresSettings { assume_restart: true, ..PostgresSettings::default() };
    PostgresFactory::open(&cluster.url("postgres"), settings).unwrap()
}

fn assert_whole(server: &Server, opening: Opening) {
    assert_reads(server, opening);
    assert_work_continues(server, opening);
}

fn assert_work_continues(server: &Server, opening: Opening) {
    assert_messages_flow(server, opening);
    if server.release >= Release::V0_2 {
        work::assert_continues(server, opening);
    }
}

fn a_data_directory_opens_whole(release: Release) {
    let root = unpack(release);
    let server = Server::start(sqlite(&root.path().join("data")), release, "sqlite.json");
    assert_whole(&server, Opening::Restart);
    server.get(SECOND_ENVIRONMENT_QUEUE);
}

fn a_backup_restores_whole(release: Release) {
    let root = unpack(release);
    let mut backup = SqliteBackup::open(&root.path().join("backup")).unwrap();
    backup.include_all_keys();
    let names: Vec<_> = backup.environments().map(|entry| entry.environment.clone()).collect();
    let factory = sqlite(&root.path().join("restored"));
    factory.restore(&backup, &names, Incarnation(0), |_| {}).unwrap();
    let server = Server::start(factory, release, "sqlite.json");
    assert_whole(&server, Opening::Restore);
    server.get(SECOND_ENVIRONMENT_QUEUE);
}

/// Exports the default environment of a data directory or a backup, and imports it into a new directory.
fn export_and_import(root: &TempDir, source: &str) -> SqliteFactory {
    let snapshots = SqliteSnapshots::open(&root.path().join(source)).unwrap();
    let (origin, mut lines) = (Origin { made_by: "test", made_at: Timestamp::ZERO }, Vec::new());
    export(&snapshots, DEFAULT_ENVIRONMENT, origin, &mut lines, &mut |_| {}).unwrap();
    let factory = sqlite(&root.path().join("imported"));
    import(&mut &lines[..], &factory, None, &mut |_| {}).unwrap();
    factory
}

fn a_backup_exports_whole(release: Release) {
    let root = unpack(release);
    assert_whole(&Server::start(export_and_import(&root, "backup"), release, "sqlite.json"), Opening::Import);
}

#[test]
fn a_redo_log_is_applied_at_startup() {
    let root = unpack(Release::V0_5);
    let server = Server::start(sqlite(&root.path().join("data")), Release::V0_5, "sqlite.json");
    work::assert_logged_commits_continue(&server);
}

#[test]
fn an_export_includes_a_redo_log() {
    let root = unpack(Release::V0_5);
    let server = Server::start(export_and_import(&root, "data"), Release::V0_5, "sqlite.json");
    work::assert_logged_commits_continue(&server);
}

/// Otherwise the two tests above would pass without a replay.
#[test]
fn the_recorded_redo_log_has_commits_that_the_database_lacks() {
    let root = unpack(Release::V0_5);
    let data = root.path().join("data");
    for entry in std::fs::read_dir(data.join("environments")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "sqlite-redo") {
            std::fs::remove_file(path).unwrap();
        }
    }
    work::assert_logged_commits_are_missing(&Server::start(sqlite(&data), Release::V0_5, "sqlite.json"));
}

fn a_postgresql_dump_opens_whole(release: Release) {
    let root = unpack(release);
    let cluster = Cluster::start().unwrap();
    cluster.sql("postgres", "create role app; create role sender").unwrap();
    let dump = root.path().join("dump.sql");
    let stand_in = StandIn::replace_addresses(release, &dump);
    cluster.load_file("postgres", &dump).unwrap();
    let mut server = Server::start(postgres(&cluster), release, "postgres.json");
    stand_in.expect_in(&mut server);
    if release >= Release::V0_5 {
        // First, because the recorded list of batches lacks the one in the intake.
        work::assert_a_sender_fills_batches(&server, &cluster);
    }
    assert_reads(&server, Opening::Restart);
    stand_in.queue_a_push(&server);
    interfaces::assert_sql_objects(&cluster);
    assert_eq!(server.lease("queues/intake", &json!({}))["event"]["data"], "sent while no server ran");
    if release >= Release::V0_2 {
        interfaces::assert_view_rows(&cluster, release);
        work::assert_intake_applies(&server);
    }
    if release >= Release::V0_3 {
        work::assert_sql_writes_apply(&server, &cluster);
    }
    if release >= Release::V0_4 {
        work::assert_sql_sends_are_debounced(&server);
    }
    assert_work_continues(&server, Opening::Restart);
    stand_in.assert_unused();
}

fn an_export_imports_whole_into_sqlite(release: Release) {
    let root = unpack(release);
    let lines = std::fs::read(root.path().join("export.jsonl")).unwrap();
    let factory = sqlite(&root.path().join("imported"));
    import(&mut &lines[..], &factory, None, &mut |_| {}).unwrap();
    assert_whole(&Server::start(factory, release, "postgres.json"), Opening::Import);
}

fn an_export_imports_whole_into_postgresql(release: Release) {
    let root = unpack(release);
    let lines = std::fs::read(root.path().join("export.jsonl")).unwrap();
    let cluster = Cluster::start().unwrap();
    let factory = postgres(&cluster);
    import(&mut &lines[..], &factory, None, &mut |_| {}).unwrap();
    interfaces::assert_sql_objects(&cluster);
    assert_whole(&Server::start(factory, release, "postgres.json"), Opening::Import);
}

/// The release exported the database that it dumped. One becomes today's rows in SQL, and the other during the import.
#[test]
fn a_migration_and_an_import_store_the_same_jobs() {
    let root = unpack(Release::V0_2);
    let cluster = Cluster::start().unwrap();
    cluster.sql("postgres", "create role app").unwrap();
    cluster.load_file("postgres", &root.path().join("dump.sql")).unwrap();
    drop(postgres(&cluster));
    let settings = PostgresSettings { schema: "imported".to_owned(), ..PostgresSettings::default() };
    let factory = PostgresFactory::open(&cluster.url("postgres"), settings).unwrap();
    let lines = std::fs::read(root.path().join("export.jsonl")).unwrap();
    import(&mut &lines[..], &factory, None, &mut |_| {}).unwrap();
    let [migrated, imported] = ["millpond", "imported"].map(|schema| {
        let sql = format!(
            "select sequence, listed, d.job_id, job::jsonb, start_at, keep_until, m.job_id, job_queue, job_order, \
             attributes from {schema}.delivery d join {schema}.message m using (environment, sequence) \
             where d.job_id is not null order by sequence"
        );
        cluster.sql("postgres", &sql).unwrap()
    });
    assert!(migrated.len() > 20);
    assert_eq!(migrated, imported);
}

/// The fixture is the release's encoding of every kind of response.
fn responses_stored_under_idempotency_keys_keep_their_encoding(release: Release) {
    let responses = release.text("idempotent-responses.jsonl");
    assert!(!responses.is_empty());
    for text in responses.lines() {
        assert_eq!(answer_from_text(text).as_ref().and_then(answer_to_text).as_deref(), Some(text));
    }
}
