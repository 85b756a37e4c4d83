//! Checks that `schema.sql` matches the result of the migrations.

use millpond_store_conformance::rows::Owner;
use millpond_store_postgres::{PostgresFactory, PostgresSettings};
use millpond_test_postgres::Cluster;

use crate::factory;
use crate::schema_text::{SCHEMA, text};

const KEPT: &str = include_str!("../../schema.sql");

#[test]
fn the_checked_in_schema_matches_the_migrations() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    drop(factory(&cluster.url("postgres")));
    cluster.create_database("kept").expect("it is made");
    cluster.sql("kept", KEPT).expect("it is valid");
    let (stepped, version) = text(&cluster, "postgres");
    let (kept, _) = text(&cluster, "kept");
    assert_eq!(lines(&kept), lines(&stepped));
    assert!(stepped.contains(&format!("create table {SCHEMA}.message (")), "{stepped}");
    let told_by =
        KEPT.lines().find_map(|line| line.strip_prefix("-- As PostgreSQL ")?.strip_suffix(" tells it."));
    // Other PostgreSQL versions can format definitions differently.
    assert!(told_by != Some(&version) || KEPT == stepped, "schema.sql is stale: run `make generate`");
}

/// Splits text into lines, so that a diff is readable.
fn lines(text: &str) -> Vec<&str> {
    text.lines().collect()
}

#[test]
fn a_schema_may_have_any_name() {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let url = cluster.url("postgres");
    for name in ["a b", "A.b", "100%", "o'clock", "say \"x\"", "%s'\"\\", "a$$b", "$f0$"] {
        let settings = PostgresSettings { schema: name.to_owned(), ..PostgresSettings::default() };
        let factory = PostgresFactory::open(&url, settings).expect(name);
        let mut owner = Owner::open_named(&factory, "orgs/default/projects/default/envs/default");
        assert!(owner.store.stats().expect(name).used_bytes > 0);
        drop(owner);
        let quoted = format!("\"{}\"", name.replace('"', "\"\""));
        let grant = format!(
            "select {quoted}.grant_access('pg_monitor'); set role pg_monitor; select * from {quoted}.refused"
        );
        cluster.sql("postgres", &grant).expect(name);
    }
}
