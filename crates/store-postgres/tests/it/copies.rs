//! Copies of a database that lack sequences or rows, or that share all stored identifiers with their source.

use millpond_rules::external::ExternalCommand::{Cancel, Send};
use millpond_rules::id::Sequence;
use millpond_rules::queue::QueueRow;
use millpond_store::StoreFactory as _;
use millpond_store_conformance::rows::{Owner, delivery, insert, queue};
use millpond_store_postgres::{PostgresFactory, PostgresSettings};

use crate::factory;
use crate::failures::{DATABASE, ENVIRONMENT, cluster, sql};
use crate::sql::taken;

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
fn a_renumbered_message_keeps_its_cancellation() {
    let cluster = cluster();
    let url = cluster.url(DATABASE);
    Owner::open_named(&factory(&url), ENVIRONMENT).commit(|changes| {
        changes.queues_put.push(QueueRow { name: "q".into(), ..queue(1) });
        (0..4).for_each(|offset| insert(changes, delivery(Sequence::FIRST_EXTERNAL.0 + offset)));
    });
    sql(&cluster, "alter sequence millpond.external_sequence restart");
    let send_and_cancel = "select millpond.cancel('q', millpond.send('q', '1'))";
    sql(&cluster, send_and_cancel);
    // As if the cancelling transaction had begun before the sending one.
    sql(&cluster, "update millpond.intake set transaction = pg_current_xact_id() where kind = 0");
    sql(&cluster, "update millpond.intake set kind = 6 where kind = 4");
    sql(&cluster, send_and_cancel);

    let copy = factory(&url);
    let commands = taken(&mut Owner::open_named(&copy, ENVIRONMENT), 9);
    assert_eq!(commands.len(), 4);
    for pair in commands.chunks(2) {
        let [Send(send), Cancel(cancel)] = pair else { panic!("out of order: {commands:?}") };
        assert!(send.message.sequence.0 >= Sequence::FIRST_EXTERNAL.0 + 4, "it has a new ID");
        assert_eq!(cancel.message, send.message);
    }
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
