//! Runs the conformance suite on the PostgreSQL store.

use std::rc::Rc;

use millpond_store::StoreFactory;
use millpond_store_conformance::{AppTransaction, Place, exercise};
use millpond_test_postgres::{Cluster, unique_name};

use crate::app_transaction::SqlAppTransaction;
use crate::factory;

/// A dedicated database. Restoring its copy yields a different database, as loading a dump does.
struct Database {
    cluster: Rc<Cluster>,
    name: String,
    copy: String,
}

impl Database {
    fn new(cluster: &Rc<Cluster>) -> Self {
        let (name, copy) = (unique_name(), unique_name());
        cluster.create_database(&name).expect("the server runs");
        Self { cluster: Rc::clone(cluster), name, copy }
    }

    fn sql(&self, sql: &str) {
        self.cluster.sql("postgres", sql).expect("the server runs");
    }
}

impl Place for Database {
    fn factory(&mut self) -> Box<dyn StoreFactory> {
        Box::new(factory(&self.cluster.url(&self.name)))
    }

    fn snapshots(&mut self) -> Option<Box<dyn millpond_store::Snapshots>> {
        let opened = millpond_store_postgres::PostgresSnapshots::open(
            &self.cluster.url(&self.name),
            Default::default(),
        );
        Some(Box::new(opened.expect("the database is reachable")))
    }

    fn back_up(&mut self) {
        self.sql(&format!("create database {} template {}", self.copy, self.name));
    }

    fn restore(&mut self) {
        self.sql(&format!("drop database {} with (force)", self.name));
        self.sql(&format!("create database {} template {}", self.name, self.copy));
    }

    fn app_transaction(&mut self, environment: &str) -> Option<Box<dyn AppTransaction>> {
        Some(Box::new(SqlAppTransaction::begin(&self.cluster.url(&self.name), environment)))
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.sql(&format!("drop database if exists {} with (force)", self.name));
        self.sql(&format!("drop database if exists {} with (force)", self.copy));
    }
}

#[test]
fn the_postgres_store_passes_the_conformance_suite() {
    let cluster = Rc::new(Cluster::start().expect("PostgreSQL is installed"));
    assert!(exercise(|| Box::new(Database::new(&cluster))).is_empty(), "nothing is left out");
}
