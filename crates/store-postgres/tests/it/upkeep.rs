//! The server vacuums and truncates its tables while it runs.

use std::sync::Arc;

use millpond_rules::id::{CommitSequence, QueueNumber, Sequence};
use millpond_rules::queue::ChunkRow;
use millpond_rules::record::Record;
use millpond_rules::{ChangeSet, ChunkRange, DeliveryChange};
use millpond_store_conformance::rows::{Owner, delivery, environment, insert};
use millpond_store_postgres::{PostgresFactory, PostgresSettings};
use millpond_test_postgres::Cluster;
use millpond_test_wait::eventually;

use crate::failures::{DATABASE, ENVIRONMENT, sql};

const ROWS: u64 = 500;

/// Inserts messages in one commit and deletes them in the next.
fn pass(owner: &mut Owner) {
    let first = owner.commit * ROWS + 1;
    let mut sent = ChangeSet::default();
    let mut gone = ChangeSet::default();
    for sequence in first..first + ROWS {
        insert(&mut sent, delivery(sequence));
        gone.deliveries.push(DeliveryChange::Remove(Sequence(sequence)));
    }
    for mut changes in [sent, gone] {
        owner.commit += 1;
        changes.commit = CommitSequence(owner.commit);
        changes.environment = environment(owner.commit);
        owner.store.commit(&changes).expect("the database works");
    }
}

fn vacuums(cluster: &Cluster) -> Vec<Vec<Option<String>>> {
    let text = "select relname from pg_stat_user_tables where vacuum_count > 0 and schemaname = 'millpond' order by 1";
    sql(cluster, text)
}

#[test]
fn removed_messages_are_vacuumed_without_autovacuum() {
    let cluster = Cluster::start_with(&[("autovacuum", "off")]).expect("PostgreSQL is installed");
    let settings = PostgresSettings { vacuum_after: 1_000, ..PostgresSettings::default() };
    let factory = PostgresFactory::open(&cluster.url(DATABASE), settings).expect("it is reachable");
    let mut owner = Owner::open_named(&factory, ENVIRONMENT);
    while vacuums(&cluster) != [[Some("delivery".to_owned())], [Some("message".to_owned())]] {
        pass(&mut owner);
    }
}

#[test]
fn removed_records_are_vacuumed_without_autovacuum() {
    let cluster = Cluster::start_with(&[("autovacuum", "off")]).expect("PostgreSQL is installed");
    let settings = PostgresSettings { vacuum_after: 1_000, ..PostgresSettings::default() };
    let factory = PostgresFactory::open(&cluster.url(DATABASE), settings).expect("it is reachable");
    let mut owner = Owner::open_named(&factory, ENVIRONMENT);
    let records: Vec<_> = (0..500).map(|number| Record::DeletedQueue(QueueNumber(number))).collect();
    eventually("the table is vacuumed", || {
        owner.commit(|changes| changes.records_put.clone_from(&records));
        owner.commit(|changes| changes.records_removed = records.iter().map(Record::key).collect());
        vacuums(&cluster).contains(&vec![Some("record".to_owned())])
    });
}

#[test]
fn tables_shrink_after_a_large_removal_without_autovacuum() {
    let cluster = Cluster::start_with(&[("autovacuum", "off")]).expect("PostgreSQL is installed");
    let factory =
        PostgresFactory::open(&cluster.url(DATABASE), PostgresSettings::default()).expect("it is reachable");
    let mut owner = Owner::open_named(&factory, ENVIRONMENT);
    let (sequence, data) = (Sequence(1), Arc::<[u8]>::from(vec![7; 64 << 10]));
    let chunk = |number| ChunkRow { sequence, number, data: Arc::clone(&data) };
    owner.commit(|changes| changes.chunks = (0..256).map(chunk).collect());
    let is_large =
        || sql(&cluster, "select pg_table_size('millpond.chunk') > 1 << 20") == [[Some("t".to_owned())]];
    assert!(is_large());
    owner.commit(|changes| changes.chunks_removed = vec![ChunkRange { sequence, from: 0, until: 256 }]);
    eventually("the table has shrunk", || !is_large());
}
