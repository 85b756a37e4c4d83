//! The workers that are connected to job queues, and the jobs that they hold.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::Jobs;
use crate::call::Call;
use crate::error::Error;
use crate::wire;
use crate::words::words;

words! {
    /// Whether a worker still reports to the server.
    WorkerState {
        /// It renews its watch.
        Connected "connected",
        /// It stopped renewing its watch without shutting down: it is blocked, unreachable or dead.
        Missing "missing",
        /// It fetches without a watch, so the server cannot tell whether it is alive.
        Polling "polling",
    }
}

/// A worker process as the server sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkerStatus {
    /// A UUID that is unique to one client instance.
    pub id: String,
    /// `host:pid`, as recorded in a job's attempts.
    pub name: String,
    /// The name of its host.
    pub host: String,
    /// Its process ID on that host.
    pub process_id: u64,
    /// Whether it still reports.
    pub state: WorkerState,
    /// When it last renewed its watch.
    #[serde(with = "wire::time")]
    pub seen_at: SystemTime,
    /// The queues that it works on.
    pub queues: Vec<WorkerQueue>,
}

/// A worker's capacity and load on one queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WorkerQueue {
    /// The ID of the queue.
    pub queue: String,
    /// The maximum number of jobs that the worker runs at once.
    pub slots: u64,
    /// Whether the worker is waiting for a job.
    pub waiting: bool,
    /// The number of jobs that it holds.
    pub active_count: u64,
    /// The oldest 100 of those jobs.
    #[serde(default)]
    pub jobs: Vec<HeldJob>,
}

/// An active job of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HeldJob {
    /// The job's ID.
    pub id: String,
    /// When the worker fetched it.
    #[serde(with = "wire::time")]
    pub started_at: SystemTime,
}

impl Jobs {
    /// Lists the workers of one queue, or of all queues. A client that only calls [`Jobs::fetch`] is not listed.
    ///
    /// # Errors
    /// `not_found` from a server that does not track workers.
    pub async fn list_workers(&self, queue: Option<&str>) -> Result<Vec<WorkerStatus>, Error> {
        let call = match queue.map(|queue| self.client.workers_of(queue)) {
            Some((path, id)) => Call::get(&path).query("queue", id),
            None => Call::get(&self.client.collection_path("workers")),
        };
        self.client.bounded(self.client.fetch_pages(call, "workers")).await
    }
}
