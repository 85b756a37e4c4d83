//! PostgreSQL for tests: temporary servers that can be stopped, killed and restarted, and per-test schemas.
//! This crate depends on no other Millpond crate, and only tests use it.
//!
//! - [`Cluster`]: a server with a temporary data directory and a free local port. It is removed on drop, or
//!   when the creating process exits for any reason.
//! - [`Relay`]: a fault-injecting proxy between a server and its clients.
//! - [`Bouncer`]: a PgBouncer in front of a server.
//! - [`Namespace`]: a private file system or network for a cluster.
//! - [`Schema`]: a uniquely named schema in an existing database.
//! - [`Kind`]: the store that tests run on, selected by [`STORE`].
//! - `with-postgres COMMAND`: runs a command, such as the tests, with a cluster's URL in [`STORE`].
//!
//! The server flushes as in production unless a test configures otherwise.

#![warn(missing_docs)]

mod account;
mod bouncer;
mod cluster;
mod delay;
mod guard;
mod installation;
mod kind;
mod namespace;
mod postmaster;
mod relay;
mod schema;

pub use bouncer::Bouncer;
pub use cluster::{Base, Cluster, Part, RestorePoint};
pub use delay::delayed;
pub use installation::BIN;
pub use kind::Kind;
pub use namespace::Namespace;
pub use relay::{Loss, Relay};
pub use schema::{Schema, unique_name};

/// The variable that selects the store for tests. See `millpond-test-stores`.
pub const STORE: &str = "MILLPOND_TEST_STORE";

/// The rows of a query, with columns in PostgreSQL's text format. `None` is null.
pub type Rows = Vec<Vec<Option<String>>>;

/// Runs statements at a URL and returns their rows.
fn run(url: &str, sql: &str) -> anyhow::Result<Rows> {
    use postgres::{Client, NoTls, SimpleQueryMessage};
    let results = Client::connect(url, NoTls)?.simple_query(sql)?;
    let rows = results.iter().filter_map(|answer| match answer {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    Ok(rows.map(|row| (0..row.len()).map(|column| row.get(column).map(str::to_owned)).collect()).collect())
}

/// Like `run`, on a new thread, because the client's runtime cannot be entered from inside another.
fn run_on_thread(url: &str, sql: &str) -> anyhow::Result<Rows> {
    std::thread::scope(|scope| {
        let ran = scope.spawn(|| run(url, sql)).join();
        ran.unwrap_or_else(|_| Err(anyhow::anyhow!("the client panicked over {sql:?}")))
    })
}
