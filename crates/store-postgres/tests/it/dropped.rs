//! A schema that is dropped and created again under a running server.

use millpond_store::{Lineage, StoreErrorKind, StoreFactory as _};
use millpond_store_conformance::rows::Owner;
use millpond_store_postgres::{PostgresFactory, PostgresSettings};
use millpond_test_wait::eventually;

use crate::factory;
use crate::failures::{DATABASE, ENVIRONMENT, cluster, commit, sending, sql, sql_despite_deadlocks};

#[test]
fn an_owner_in_the_dropped_schema_cannot_write_to_the_new_one() {
    let cluster = cluster();
    let old = factory(&cluster.url(DATABASE));
    let mut old_owner = Owner::open_named(&old, ENVIRONMENT);
    let other = PostgresSettings { schema: "other".to_owned(), ..PostgresSettings::default() };
    drop(PostgresFactory::open(&cluster.url(DATABASE), other).expect("it opens").open(ENVIRONMENT));
    // One transaction, so that the old server most likely still counts on its lease when it commits. The environment
    // has the same number and the same next commit in both schemas.
    sql_despite_deadlocks(
        &cluster,
        "drop schema millpond cascade; alter schema other rename to millpond; \
         update millpond.server set process = 'elsewhere 7 7', seen_at = now() + interval '1 hour'",
    );
    let head = || sql(&cluster, "select epoch, commit_seq from millpond.head");
    let before = head();
    let refused = old_owner.store.commit(&sending(old_owner.commit + 1)).expect_err("it is fenced");
    assert!(matches!(refused.kind, StoreErrorKind::Fenced | StoreErrorKind::Unavailable), "{refused}");
    assert!(old.open(ENVIRONMENT).is_err(), "it has no lease in the new schema");
    assert_eq!(head(), before);
}

#[test]
fn a_server_notices_the_drop_and_serves_again_once_another_has_created_the_schema() {
    let cluster = cluster();
    let old = factory(&cluster.url(DATABASE));
    assert!(commit(&mut Owner::open_named(&old, ENVIRONMENT)).expect("it works"));
    sql_despite_deadlocks(&cluster, "drop schema millpond cascade");
    eventually("the drop is noticed", || old.is_dropped());
    assert_eq!(old.hold(), None);
    assert!(sql(&cluster, "select 1 from pg_namespace where nspname = 'millpond'").is_empty());

    // Either of the two gets the new schema's lease.
    drop(PostgresFactory::open(&cluster.url(DATABASE), PostgresSettings::default()));
    eventually("the lease is held again", || old.hold().is_some());
    assert!(!old.is_dropped());
    assert_eq!(old.open(ENVIRONMENT).expect("it opens").1.lineage, Lineage::New);
}
