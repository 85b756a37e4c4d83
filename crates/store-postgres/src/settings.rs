//! Settings of the PostgreSQL store. The defaults suit a server.

use std::time::Duration;

/// Settings of a [`crate::PostgresFactory`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PostgresSettings {
    /// The schema to use, created if necessary. 1 to 63 bytes, not starting with `pg_`. Default: `millpond`.
    pub schema: String,
    /// Treats this start as a restart, not a restore, so existing leases stay valid. Use it after moving a
    /// cluster. Default: `false`.
    pub assume_restart: bool,
    /// The timeout for establishing a connection, divided among several hosts. A `connect_timeout` in the
    /// connection string overrides it. Default: 5 s.
    pub connect_timeout: Duration,
    /// The timeout for a statement or commit, after which its connection is discarded. Default: 30 s.
    pub answer_timeout: Duration,
    /// The number of dead rows at which the server vacuums a table, provided they also amount to a fifth of
    /// its rows. Default: 100,000.
    pub vacuum_after: u64,
}

impl Default for PostgresSettings {
    fn default() -> Self {
        Self {
            schema: "millpond".to_owned(),
            assume_restart: false,
            connect_timeout: Duration::from_secs(5),
            answer_timeout: Duration::from_secs(30),
            vacuum_after: 100_000,
        }
    }
}
