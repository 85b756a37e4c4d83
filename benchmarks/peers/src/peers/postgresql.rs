//! Queues in PostgreSQL: one cluster for each, with the same settings.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use millpond_load::{Millpond, OwnServer, Processes};
use millpond_test_postgres::Cluster;
use tokio::process::Command;

use super::{Peer, Server};

/// Typical tuning for a server of this size. The durability settings keep PostgreSQL's defaults.
pub(crate) const SETTINGS: [(&str, &str); 4] = [
    ("shared_buffers", "512MB"),
    ("max_wal_size", "4GB"),
    ("max_connections", "400"),
    ("checkpoint_timeout", "15min"),
];

/// The maximum messages that a handler leases per request, as in pg-boss. Four handlers that lease one at a
/// time wait for two commits per message. At 2 ms per commit they cannot keep up with 500 messages per
/// second, and the benchmark would measure a backlog.
pub(crate) const HANDLER_BATCH: usize = 100;

/// A temporary PostgreSQL server.
pub(crate) struct Database {
    cluster: Cluster,
    postmaster: u32,
}

impl Database {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::start_with(&SETTINGS)?;
        let postmaster = cluster.process_id().context("it runs")?;
        Ok(Self { cluster, postmaster })
    }

    pub(crate) fn url(&self) -> String {
        self.cluster.url("postgres")
    }

    /// Returns the size of the database, excluding the WAL.
    pub(crate) fn stored_bytes(&self) -> anyhow::Result<f64> {
        let rows = self.cluster.sql("postgres", "select pg_database_size(current_database())")?;
        let bytes = rows.into_iter().flatten().next().flatten().context("a database has a size")?;
        Ok(bytes.parse()?)
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns PostgreSQL's processes. Their CPU time is the queue's if the queue has no server of its own.
    pub(crate) fn processes(&self) -> Processes {
        Processes::Tree(self.postmaster)
    }
}

/// Millpond on PostgreSQL.
pub(crate) struct OnDatabase {
    // Declared before the database, so that it is dropped first.
    server: OwnServer,
    database: Database,
    data_bytes: u64,
}

impl OnDatabase {
    pub(crate) fn start(binary: &Path, data_bytes: u64) -> anyhow::Result<Self> {
        let database = Database::start()?;
        let server = OwnServer::on_database(binary, &database.url())?;
        Ok(Self { server, database, data_bytes })
    }

    pub(crate) fn server(&self) -> &OwnServer {
        &self.server
    }
}

impl Server for OnDatabase {
    type Queue = Millpond;

    fn database(&self) -> Option<&Database> {
        Some(&self.database)
    }

    fn processes(&self) -> Processes {
        Processes::WithDatabase(self.server.id(), self.database.postmaster)
    }

    async fn queue(&self, name: &str, _: u64) -> anyhow::Result<Millpond> {
        let queue = Millpond::new(self.server.url(), name, self.data_bytes)?;
        queue.create().await?;
        Ok(queue)
    }
}

/// Returns the command that runs a peer's load generator.
pub(crate) fn load(peer: Peer) -> Command {
    let directory = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/postgresql"));
    let script = match peer {
        Peer::PgBoss => "pg-boss.mjs",
        Peer::GraphileWorker => "graphile-worker.mjs",
        _ => "../millpond/load.mjs",
    };
    let mut node = Command::new("node");
    node.arg(directory.join(script));
    node
}
