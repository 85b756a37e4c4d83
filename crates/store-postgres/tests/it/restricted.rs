//! A role that cannot run the WAL and control data functions, as on some hosted databases.

use std::sync::Arc;

use millpond_store::{Lineage, StoreFactory as _};

use crate::factory;
use crate::failures::{DATABASE, ENVIRONMENT, cluster, retry_while_unavailable, sql};

/// Starts a server, and returns the lineage that it finds and its log.
fn start(url: &str) -> (Lineage, String) {
    let log = tempfile::NamedTempFile::new().expect("a file");
    let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().expect("it exists")));
    let factory = tracing::subscriber::with_default(subscriber.finish(), || factory(url));
    let lineage = retry_while_unavailable(|| factory.open(ENVIRONMENT)).expect("it opens").1.lineage;
    (lineage, std::fs::read_to_string(log.path()).expect("it exists"))
}

#[test]
fn without_control_data_the_server_warns_and_treats_a_database_restart_as_a_restore() {
    let mut cluster = cluster();
    sql(&cluster, &format!("create role hosted login; grant create on database {DATABASE} to hosted"));
    let url = format!("postgres://hosted@127.0.0.1:{}/{DATABASE}", cluster.port());
    let warning = "will count as a restore";
    let (lineage, log) = start(&url);
    assert!(lineage == Lineage::New && !log.contains(warning), "{lineage:?} {log}");

    let mut expected = Lineage::Restored;
    for function in
        ["pg_control_system", "pg_control_checkpoint", "pg_walfile_name", "pg_current_wal_insert_lsn"]
    {
        sql(&cluster, &format!("revoke execute on function {function} from public"));
        let (lineage, log) = start(&url);
        assert!(lineage == expected && log.contains(warning), "{function}: {lineage:?} {log}");
        sql(&cluster, &format!("grant execute on function {function} to public"));
        // PostgreSQL keeps running, which proves that its data was not replaced.
        expected = Lineage::Restarted;
    }

    sql(&cluster, "alter function pg_current_wal_insert_lsn rename to withheld");
    cluster.stop().expect("it runs");
    cluster.run().expect("it starts");
    assert_eq!(start(&url).0, Lineage::Restored);
    assert_eq!(start(&url).0, Lineage::Restarted);
}
