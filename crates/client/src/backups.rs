//! Online backups of a server's environments.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::call::{Call, encode};
use crate::client::Client;
use crate::error::Error;
use crate::wire;

/// The state of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// The backup is in progress.
    Running,
    /// The backup is complete.
    Done,
    /// The backup failed and its files were removed.
    Failed,
}

/// A backup and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// `backups/{id}`.
    pub name: String,
    /// The backup's directory on the server's machine.
    pub directory: String,
    /// The current state.
    pub state: BackupState,
    /// When the backup started.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// The environments that have been copied and verified.
    pub environments: Vec<BackedUpEnvironment>,
    /// Progress, while the backup is running.
    #[serde(default)]
    pub progress: Option<BackupProgress>,
    /// The error message, if the backup failed.
    #[serde(default)]
    pub error: Option<String>,
}

/// An environment in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackedUpEnvironment {
    /// The environment's name.
    pub name: String,
    /// The number of queues, topics, groups, partitions and cursors.
    #[serde(with = "wire::number")]
    pub queue_count: u64,
    /// The number of deliveries, in any state.
    #[serde(with = "wire::number")]
    pub delivery_count: u64,
    /// The size of the copy in bytes.
    #[serde(with = "wire::number")]
    pub bytes: u64,
}

/// The progress of a running backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupProgress {
    /// The environment that is being copied.
    pub environment: String,
    /// The number of environments copied so far.
    #[serde(with = "wire::number")]
    pub done_count: u64,
    /// The total number of environments to copy.
    #[serde(with = "wire::number")]
    pub total_count: u64,
    /// The number of database pages in the current environment.
    #[serde(with = "wire::number")]
    pub pages: u64,
    /// The number of those pages still to copy.
    #[serde(with = "wire::number")]
    pub pages_left: u64,
}

impl Client {
    /// Starts a backup in the server's backup directory. Poll [`Client::backup`] for its progress.
    ///
    /// `environments` holds full environment names; an empty slice selects all. The request is never retried,
    /// because a retry would conflict with the backup that the first attempt started.
    ///
    /// # Errors
    /// `invalid_state` if another backup is running; `not_found` if the server does not offer backups.
    pub async fn begin_backup(&self, environments: &[String]) -> Result<Backup, Error> {
        let names = (!environments.is_empty()).then(|| environments.join(","));
        self.fetch_once(Call::harmless("/v1/backups").query_option("environments", names.as_deref())).await
    }

    /// Returns a backup by name. The server only knows backups begun since its own start.
    ///
    /// # Errors
    /// `not_found`.
    pub async fn backup(&self, name: &str) -> Result<Backup, Error> {
        let id = name.strip_prefix("backups/").unwrap_or(name);
        self.fetch(Call::get(&format!("/v1/backups/{}", encode(id)))).await
    }
}
