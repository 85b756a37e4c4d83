//! Opens each stored format of a release: data directory, backup, PostgreSQL dump and export.

use std::path::Path;
use std::process::Command;

use millpond_core::id::Incarnation;
use millpond_core::time::Timestamp;
use millpond_moving::{Origin, export, import};
use millpond_server::config::DEFAULT_ENVIRONMENT;
use millpond_store::persisted::{answer_from_text, answer_to_text};
use millpond_store_postgres::{PostgresFactory, PostgresSettings};
use millpond_store_sqlite::{SqliteBackup, SqliteFactory, SqliteSettings, SqliteSnapshots};
use millpond_test_postgres::Cluster;
use serde_json::json;
use tempfile::TempDir;

use crate::contents::{Leases, Server};
use crate::{FIXTURES, fixture};

const SECOND_ENVIRONMENT_QUEUE: &str = "/v1/orgs/shop/projects/web/envs/staging/queues/other";

fn unpack() -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let archive = format!("{FIXTURES}/stored.tar.gz");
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

#[test]
fn a_data_directory_opens_whole() {
    let root = unpack();
    let server = Server::start(sqlite(&root.path().join("data")), "sqlite.json");
    server.assert_whole(Leases::Kept);
    server.call("GET", SECOND_ENVIRONMENT_QUEUE, &[], "");
}

#[test]
fn a_backup_restores_whole() {
    let root = unpack();
    let backup = SqliteBackup::open(&root.path().join("backup")).unwrap();
    let names: Vec<_> = backup.environments().map(|entry| entry.environment.clone()).collect();
    let factory = sqlite(&root.path().join("restored"));
    factory.restore(&backup, &names, Incarnation(0), |_| {}).unwrap();
    let server = Server::start(factory, "sqlite.json");
    server.assert_whole(Leases::Void);
    server.call("GET", SECOND_ENVIRONMENT_QUEUE, &[], "");
}

#[test]
fn a_backup_exports_whole() {
    let root = unpack();
    let backup = SqliteSnapshots::open(&root.path().join("backup")).unwrap();
    let (origin, mut lines) = (Origin { made_by: "test", made_at: Timestamp::ZERO }, Vec::new());
    export(&backup, DEFAULT_ENVIRONMENT, origin, &mut lines, &mut |_| {}).unwrap();
    let factory = sqlite(&root.path().join("imported"));
    import(&mut &lines[..], &factory, None, &mut |_| {}).unwrap();
    Server::start(factory, "sqlite.json").assert_whole(Leases::Void);
}

#[test]
fn a_postgresql_dump_opens_whole() {
    let root = unpack();
    let cluster = Cluster::start().unwrap();
    cluster.load_file("postgres", &root.path().join("dump.sql")).unwrap();
    let server = Server::start(postgres(&cluster), "postgres.json");
    server.assert_whole(Leases::Kept);
    assert_eq!(server.lease("queues/intake", &json!({}))["event"]["data"], "sent while no server ran");
}

#[test]
fn an_export_imports_whole_into_both_stores() {
    let root = unpack();
    let lines = std::fs::read(root.path().join("export.jsonl")).unwrap();
    let factory = sqlite(&root.path().join("imported"));
    import(&mut &lines[..], &factory, None, &mut |_| {}).unwrap();
    Server::start(factory, "postgres.json").assert_whole(Leases::Void);

    let cluster = Cluster::start().unwrap();
    let factory = postgres(&cluster);
    import(&mut &lines[..], &factory, None, &mut |_| {}).unwrap();
    Server::start(factory, "postgres.json").assert_whole(Leases::Void);
}

/// The fixture is the release's encoding of every kind of response in the store conformance suite.
#[test]
fn responses_stored_under_idempotency_keys_keep_their_encoding() {
    for text in fixture("idempotent-responses.jsonl").lines() {
        assert_eq!(answer_from_text(text).as_ref().and_then(answer_to_text).as_deref(), Some(text));
    }
}
