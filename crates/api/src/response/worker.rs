//! Workers, and the results of their watches.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::value::{Generation, Time};
use crate::words::{AbortReason, WorkerState};

/// A process that works on job queues.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Worker {
    /// The ID that it chose when it started.
    pub id: Uuid,
    /// `HOST:PID`, as in the attempts of a job.
    pub name: String,
    /// The name of its host.
    pub host: String,
    /// Its process ID.
    pub process_id: u32,
    /// Its state.
    pub state: WorkerState,
    /// When its last watch arrived.
    pub seen_at: Time,
    /// The queues that it watches or holds jobs of.
    pub queues: Vec<WorkerQueue>,
}

/// A worker's part in one queue.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkerQueue {
    /// The queue.
    pub queue: String,
    /// The number of handlers that it runs at once; 0 if it does not watch the queue.
    pub slots: u64,
    /// Whether it has a free slot.
    pub waiting: bool,
    /// The number of jobs that it holds.
    pub active_count: u64,
    /// The oldest 100 of them.
    pub jobs: Vec<HeldJob>,
}

/// An active job of a worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HeldJob {
    /// Its ID.
    pub id: Uuid,
    /// When its attempt started.
    pub started_at: Time,
}

/// A page of workers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkerList {
    /// The workers, sorted by ID.
    pub workers: Vec<Worker>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}

/// The result of a watch.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WorkerWatchResult {
    /// The positions in `queues` of the queues to fetch from.
    pub ready: Vec<usize>,
    /// The leases of the worker that other clients have ended, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<Vec<Cancellation>>,
}

/// The notice that another client has ended a lease of the worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Cancellation {
    /// The value to pass as `cancellations_after` in the next watch.
    pub number: u64,
    /// The job's queue.
    pub queue: String,
    /// The job.
    pub id: Uuid,
    /// The lease that ended.
    pub lease_generation: Generation,
    /// How it ended.
    pub reason: AbortReason,
}

/// The result of abandoning fetches.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FetchesAbandoned {
    /// The number of jobs that returned to their queues.
    pub released_count: u64,
}
