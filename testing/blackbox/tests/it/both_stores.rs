//! Runs a test on SQLite and then on PostgreSQL.

use millpond_blackbox::server::Launch;
use millpond_test_postgres::Cluster;

pub(crate) fn on_both_stores(test: impl Fn(Launch)) {
    let directory = tempfile::tempdir().expect("a directory can be made");
    println!("on the default store");
    test(Launch::of(directory.path()));
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    println!("on PostgreSQL");
    test(Launch::on_database(&cluster.url("postgres"), "millpond"));
}
