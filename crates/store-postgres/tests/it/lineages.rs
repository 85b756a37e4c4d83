//! Checks on real clusters whether a moved or rolled-back database opens as a restart, which keeps leases, or
//! as a restore, which voids them.

use std::sync::Arc;

use millpond_rules::queue::QueueRow;
use millpond_store::{Lineage, StoreErrorKind, StoreFactory as _};
use millpond_store_conformance::rows::{Owner, queue};
use millpond_store_postgres::{PostgresFactory, PostgresSettings};
use millpond_test_postgres::{Cluster, Relay};
use millpond_test_wait::{DEADLINE, eventually};

use crate::factory;
use crate::failures::{DATABASE, ENVIRONMENT, cluster, commit, retry_while_unavailable, sql, wait_for};
use crate::sql::taken;

const OTHER: &str = "orgs/default/projects/default/envs/other";

/// Returns the lineage that a new process finds.
fn found(url: &str) -> Lineage {
    let factory = factory(url);
    lineage(&factory, ENVIRONMENT)
}

fn lineage(factory: &PostgresFactory, environment: &str) -> Lineage {
    retry_while_unavailable(|| factory.open(environment)).expect("it opens").1.lineage
}

/// Sets when the last server was seen.
fn seen(cluster: &Cluster, when: &str) {
    sql(cluster, &format!("update millpond.server set seen_at = clock_timestamp() + interval '{when}'"));
}

#[test]
fn a_copy_is_distinguished_from_a_restart() {
    let mut cluster = cluster();
    let url = cluster.url(DATABASE);
    assert_eq!(found(&url), Lineage::New);
    assert_eq!(found(&url), Lineage::Restarted, "another process");
    cluster.stop().expect("it runs");
    cluster.run().expect("it can be started");
    assert_eq!(found(&url), Lineage::Restarted, "a database that was stopped");
    cluster.kill().expect("it runs");
    cluster.run().expect("it can be started");
    assert_eq!(found(&url), Lineage::Restarted, "a database that crashed");
    // A copy of a database gets a new OID.
    sql(&cluster, "create database cloned template postgres");
    assert_eq!(found(&cluster.url("cloned")), Lineage::Restored, "a database that was cloned");
    assert_eq!(found(&cluster.url("cloned")), Lineage::Restarted, "once it is known");
    cluster.load_dump(DATABASE, &cluster, "loaded").expect("it is loaded");
    assert_eq!(found(&cluster.url("loaded")), Lineage::Restored, "a dump that was loaded");
    let elsewhere = self::cluster();
    cluster.load_dump(DATABASE, &elsewhere, "loaded").expect("it is loaded");
    let assumed = PostgresSettings { assume_restart: true, ..PostgresSettings::default() };
    let loaded = PostgresFactory::open(&elsewhere.url("loaded"), assumed).expect("it is reachable");
    assert_eq!(lineage(&loaded, ENVIRONMENT), Lineage::Restarted, "whoever says so knows better");
    drop(loaded);
    sql(&elsewhere, "drop database loaded");
    cluster.load_dump(DATABASE, &elsewhere, "loaded").expect("it is loaded");
    assert_eq!(found(&elsewhere.url("loaded")), Lineage::Restored, "a dump that was loaded elsewhere");
    assert_eq!(found(&url), Lineage::Restarted, "and nothing of it has changed the first one");
}

#[test]
fn a_higher_timeline_is_a_failover_if_a_server_ran_within_a_minute() {
    let mut cluster = cluster();
    let url = cluster.url(DATABASE);
    assert_eq!(found(&url), Lineage::New);
    cluster.raise_timeline().expect("it runs");
    seen(&cluster, "-59 seconds");
    assert_eq!(found(&url), Lineage::Restarted, "seen a moment before");
    assert_eq!(found(&url), Lineage::Restarted);
    cluster.raise_timeline().expect("it runs");
    seen(&cluster, "-61 seconds");
    let assumed = PostgresSettings { assume_restart: true, ..PostgresSettings::default() };
    let sure = PostgresFactory::open(&url, assumed).expect("it is reachable");
    assert_eq!(lineage(&sure, ENVIRONMENT), Lineage::Restarted, "whoever says so knows better");
    drop(sure);
    cluster.raise_timeline().expect("it runs");
    seen(&cluster, "-61 seconds");
    assert_eq!(found(&url), Lineage::Restored, "nobody was there for a minute");
    assert_eq!(found(&url), Lineage::Restarted, "once it is known");
}

/// A server remembers no commits of an environment that it has not opened, so it relies on its own recent renewal.
#[test]
fn a_server_that_survives_a_failover_opens_every_environment_as_restarted() {
    let mut cluster = cluster();
    let url = cluster.url(DATABASE);
    drop(Owner::open_named(&factory(&url), OTHER));
    // The server starts long after the previous one stopped.
    seen(&cluster, "-1 hour");
    let factory = factory(&url);
    let mut owner = Owner::open_named(&factory, ENVIRONMENT);
    assert!(commit(&mut owner).expect("it works"));
    let before = eventually("the lease is held", || factory.hold());
    cluster.raise_timeline().expect("it runs");
    eventually("a renewal finds the new timeline", || factory.hold().is_some_and(|hold| hold != before));
    let error = commit(&mut owner).expect_err("an open store must be reopened");
    assert_eq!(error.kind, StoreErrorKind::Fenced, "{error}");
    assert_eq!(lineage(&factory, ENVIRONMENT), Lineage::Restarted, "which it remembers");
    assert_eq!(lineage(&factory, OTHER), Lineage::Restarted, "which it does not");
    assert!(commit(&mut Owner::open_named(&factory, ENVIRONMENT)).expect("it is reopened"));
}

/// After a restore, the epoch counts up again from its restored value and must not be compared with the lost one.
#[test]
fn a_restore_is_detected_once_and_later_opens_are_restarts() {
    let mut cluster = cluster();
    let directory = tempfile::tempdir().expect("a directory can be made");
    let copy = directory.path().join("copy");
    let factory = factory(&cluster.url(DATABASE));
    assert_eq!(lineage(&factory, ENVIRONMENT), Lineage::New);
    cluster.stop().expect("it runs");
    cluster.copy_of_data(&copy).expect("it is copied");
    cluster.run().expect("it can be started");
    for _ in 0..5 {
        assert_eq!(lineage(&factory, ENVIRONMENT), Lineage::Restarted);
    }
    cluster.stop().expect("it runs");
    cluster.restore_data(&copy).expect("it is a copy");
    cluster.run().expect("it can be started");
    assert_eq!(lineage(&factory, ENVIRONMENT), Lineage::Restored);
    assert_eq!(lineage(&factory, ENVIRONMENT), Lineage::Restarted);
    // The next lease renewal also detects the restore, which forces one more reopen.
    while let Err(error) = commit(&mut Owner::open_named(&factory, ENVIRONMENT)) {
        assert_eq!(error.kind, StoreErrorKind::Fenced, "{error}");
    }
    assert_eq!(lineage(&factory, ENVIRONMENT), Lineage::Restarted);
}

#[test]
fn a_server_that_finds_an_older_database_reacquires_its_ownership_lease() {
    let mut cluster = cluster();
    let directory = tempfile::tempdir().expect("a directory can be made");
    let copy = directory.path().join("copy");
    let factory = factory(&cluster.url(DATABASE));
    let first = factory.hold().expect("it was just taken");
    cluster.stop().expect("it runs");
    cluster.copy_of_data(&copy).expect("it is copied");
    cluster.run().expect("it can be started");
    // The server renews its lease after the copy was taken.
    wait_for(&cluster, "(select seen_at > pg_postmaster_start_time() from millpond.server)");
    cluster.stop().expect("it runs");
    cluster.restore_data(&copy).expect("it is a copy");
    cluster.run().expect("it can be started");
    let held = eventually("the lease is acquired again", || factory.hold().filter(|hold| *hold != first));
    assert_eq!(held, first + 1, "what was opened before is of the past");
}

/// After a crash, PostgreSQL reuses the IDs of transactions that left nothing durable.
#[test]
fn sends_with_transaction_ids_reused_after_a_crash_are_ingested() {
    let mut cluster = cluster();
    let url = cluster.url(DATABASE);
    let factory = factory(&url);
    let mut owner = owner_with_queue(&factory);
    let last = "select pg_snapshot_xmax(pg_current_snapshot())";
    let before = number(&cluster, last);
    let mut open: Vec<_> =
        (0..9).map(|_| postgres::Client::connect(&url, postgres::NoTls).expect("it runs")).collect();
    for client in &mut open {
        client.batch_execute("begin; select pg_current_xact_id()").expect("it runs");
    }
    assert!(taken(&mut owner, 9).is_empty(), "it has seen these numbers");
    cluster.kill().expect("it runs");
    drop(open);
    cluster.run().expect("it can be started");
    assert!(number(&cluster, last) < before + 9, "they are given again");
    sql(&cluster, "select millpond.send('q', '1')");
    let found = retry_while_unavailable(|| owner.reader.external(9)).expect("it is reached again");
    assert_eq!(found.commands.len(), 1);
}

/// The transaction IDs already read in the source cluster are higher than those of a new cluster.
#[test]
fn a_send_to_a_copy_before_it_is_served_wakes_the_server() {
    let (old, new) = (cluster(), cluster());
    let first = factory(&old.url(DATABASE));
    read_far(&first, &old, DATABASE);
    drop(first);
    old.load_dump(DATABASE, &new, "loaded").expect("it is loaded");
    new.sql("loaded", "select millpond.send('q', '1')").expect("it is a copy");
    let (told, hears) = std::sync::mpsc::channel();
    let copy = factory(&new.url("loaded"));
    copy.watch(Arc::new(move |name: &str| drop(told.send(name.to_owned()))));
    let woken = hears.recv_timeout(DEADLINE);
    assert_eq!(woken.expect("something waits"), ENVIRONMENT);
}

#[test]
fn a_send_to_a_copy_is_read_by_a_server_that_kept_running() {
    let (old, new) = (cluster(), cluster());
    old.create_database("shop").expect("it is made");
    let relay = Relay::to(old.port()).expect("a port is free");
    let factory = factory(&relay.url("shop"));
    read_far(&factory, &old, "shop");
    old.load_dump("shop", &new, "shop").expect("it is loaded");
    new.sql("shop", "select millpond.send('q', '1')").expect("it is a copy");
    relay.redirect_to(new.port());
    relay.cut();
    let read = retry_while_unavailable(|| factory.open(ENVIRONMENT)?.0.reader()?.external(9));
    assert_eq!(read.expect("it is reached again").commands.len(), 1);
}

/// Leaves a stored reach that lies beyond all transactions of a new cluster.
fn read_far(factory: &PostgresFactory, cluster: &Cluster, database: &str) {
    let mut owner = owner_with_queue(factory);
    let sql = |text: &str| cluster.sql(database, text).expect(text);
    sql("do $$ begin for n in 1 .. 3000 loop perform pg_current_xact_id(); commit; end loop; end $$");
    owner.commit(|_| {});
    sql("select millpond.send('q', to_jsonb(n)) from generate_series(1, 1001) n");
    eventually("the intake is empty", || taken(&mut owner, 500).is_empty());
    assert_eq!(sql("select 1 from millpond.intake_reach where since > 3000").len(), 1);
}

fn owner_with_queue(factory: &PostgresFactory) -> Owner {
    let mut owner = Owner::open_named(factory, ENVIRONMENT);
    owner.commit(|changes| changes.queues_put.push(QueueRow { name: "q".into(), ..queue(1) }));
    owner
}

fn number(cluster: &Cluster, query: &str) -> u64 {
    let rows = sql(cluster, query);
    rows[0][0].as_deref().and_then(|number| number.parse().ok()).expect("it is a number")
}

#[test]
fn an_environment_opens_only_after_the_ownership_lease_has_seen_the_restore() {
    let cluster = cluster();
    let factory = factory(&cluster.url(DATABASE));
    let rewind = "alter table millpond.server add constraint no_renewals check (seen_at < started_at) not valid; \
                  update millpond.server set seen_at = started_at - interval '1 second'";
    sql(&cluster, rewind);
    assert_eq!(factory.open(ENVIRONMENT).err().map(|error| error.kind), Some(StoreErrorKind::Unavailable));
    sql(&cluster, "alter table millpond.server drop constraint no_renewals");
    assert_eq!(lineage(&factory, ENVIRONMENT), Lineage::New);
}
