//! Response types for backups.

use serde::Serialize;

use crate::queue::as_time;

/// The state of a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// The backup is in progress.
    Running,
    /// The backup is complete.
    Done,
    /// The backup failed, and its files were removed.
    Failed,
}

impl BackupState {
    /// The names of the states.
    pub const WORDS: [&'static str; 3] = ["running", "done", "failed"];
}

/// The backup resource.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Backup {
    /// `backups/{id}`.
    pub name: String,
    /// The backup's directory on the server's machine.
    pub directory: String,
    /// The current state.
    pub state: BackupState,
    /// The start time, in Unix milliseconds.
    #[serde(serialize_with = "as_time")]
    pub create_time: i64,
    /// The environments that have been copied and verified.
    pub environments: Vec<BackedUpEnvironment>,
    /// The progress of a running backup.
    pub progress: Option<BackupProgress>,
    /// Why it failed.
    pub error: Option<String>,
}

/// An environment in a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct BackedUpEnvironment {
    /// Its name.
    pub name: String,
    /// The number of queues, topics, groups, partitions and cursors.
    #[serde(serialize_with = "as_text")]
    pub queue_count: u64,
    /// Deliveries of messages, in any state.
    #[serde(serialize_with = "as_text")]
    pub delivery_count: u64,
    /// The size in bytes.
    #[serde(serialize_with = "as_text")]
    pub bytes: u64,
}

/// The progress of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct BackupProgress {
    /// The environment that is being copied.
    pub environment: String,
    /// The number of environments copied so far.
    #[serde(serialize_with = "as_text")]
    pub done_count: u64,
    /// The total number of environments to copy.
    #[serde(serialize_with = "as_text")]
    pub total_count: u64,
    /// The number of pages in the current environment.
    #[serde(serialize_with = "as_text")]
    pub pages: u64,
    /// The number of those pages that remain to be copied.
    #[serde(serialize_with = "as_text")]
    pub pages_left: u64,
}

impl Backup {
    /// Renders the response as JSON.
    pub fn render(&self) -> String {
        serde_json::to_string(self).expect("strings serialize")
    }
}

fn as_text<S: serde::Serializer>(count: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(count)
}
