//! Copies of a database that lack sequences or rows, or that share all stored identifiers with their source.

use millpond_rules::id::Sequence;
use millpond_rules::queue::QueueRow;
use millpond_store::StoreFactory as _;
use millpond_store_conformance::rows::{Owner, delivery, insert, queue};
use millpond_store_postgres::{PostgresFactory, PostgresSettings};

use crate::factory;
use crate::failures::{DATABASE, ENVIRONMENT, cluster, sql};

#[test]
fn a_copy_without_its_sequences_reuses_no_key() {
    let cluster = cluster();
    let url = cluster.url(DATABASE);
    Owner::open_named(&factory(&url), ENVIRONMENT).commit(|changes| {
        changes.queues_put.push(QueueRow { name: "q".into(), ..queue(1) });
        (0..2).for_each(|offset| insert(changes, delivery(Sequence::FIRST_EXTERNAL.0 + offset)));
    });
    // Logical replication leaves both at their start.
    sql(&cluster, "alter sequence millpond.external_sequence restart");
    sql(&cluster, "alter table millpond.environment alter number restart");
    sql(&cluster, "select millpond.send('q', '\"before the start\"')");

    let copy = factory(&url);
    sql(&cluster, "select millpond.send('q', '\"after the start\"')");
    assert!(copy.create_environment("orgs/a/projects/b/envs/c").expect("its number is free"));
    drop(copy.open(ENVIRONMENT).expect("it opens"));
    let keys = "select sequence from millpond.intake union select sequence from millpond.message";
    assert_eq!(sql(&cluster, keys).len(), 4);
    assert_eq!(
        sql(&cluster, "select 1 from millpond.intake where sequence <> id").len(),
        1,
        "one has a new ID"
    );

    let positions = || sql(&cluster, "select last_value from pg_sequences order by 1");
    let before = positions();
    drop(copy);
    drop(factory(&url));
    assert_eq!(positions(), before, "a restart advances nothing");
}

#[test]
fn a_schema_without_rows_starts_without_its_grants_unless_it_is_being_restored() {
    let cluster = cluster();
    let url = cluster.url(DATABASE);
    let refusal = || PostgresFactory::open(&url, PostgresSettings::default()).expect_err("it fails").detail();
    factory(&url).create_environment(ENVIRONMENT).expect("it is created");
    sql(&cluster, "create role app; select millpond.grant_access('app'), millpond.grant_send('app')");
    sql(&cluster, "truncate millpond.migration");
    assert!(refusal().contains("partial truncation"));
    sql(&cluster, "truncate millpond.environment, millpond.head, millpond.server restart identity");
    sql(&cluster, "alter table millpond.migration drop constraint migration_pkey");
    assert!(refusal().contains("finish the restore"));

    sql(&cluster, "alter table millpond.migration add primary key (number)");
    assert!(factory(&url).create_environment(ENVIRONMENT).expect("it is created"));
    let refused =
        cluster.sql(DATABASE, "set role app; select millpond.send('q', '1')").expect_err("no grant");
    assert!(format!("{refused:#}").contains("may not use environment"), "{refused:#}");
}

#[test]
fn a_physical_copy_has_another_database_id() {
    let cluster = cluster();
    let id_of = |url: String| factory(&url).database_id().expect("it has connected");
    let id = id_of(cluster.url(DATABASE));
    assert_eq!(id_of(cluster.url(DATABASE)), id);
    let branch = cluster.twin().expect("it starts");
    assert_ne!(id_of(branch.url(DATABASE)), id);
}
