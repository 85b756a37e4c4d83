//! Uniquely named schemas.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::{Rows, run_on_thread};

/// The name of a schema, which is dropped with this value. The caller creates the schema.
#[derive(Debug)]
pub struct Schema {
    url: String,
    name: String,
}

impl Schema {
    /// Chooses a unique schema name in a database.
    pub fn of(url: &str) -> Self {
        Self { url: url.to_owned(), name: unique_name() }
    }

    /// Returns the URL of the database.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the schema's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs statements with this schema on the search path, and returns their rows.
    ///
    /// # Errors
    /// The database is unreachable, or a statement fails.
    pub fn sql(&self, sql: &str) -> anyhow::Result<Rows> {
        run_on_thread(&self.url, &format!("set search_path to {}; {sql}", self.name))
    }
}

impl Drop for Schema {
    fn drop(&mut self) {
        // Another session may hold locks forever, and the test must still finish.
        let drop = format!("set lock_timeout to '10s'; drop schema if exists {} cascade", self.name);
        if let Err(error) = run_on_thread(&self.url, &drop) {
            eprintln!("the schema {} cannot be dropped: {error:#}", self.name);
        }
    }
}

/// Returns a schema or database name that is unique across tests, processes and runs.
pub fn unique_name() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("millpond_test_{}_{}_{count}", since.as_millis(), std::process::id())
}
