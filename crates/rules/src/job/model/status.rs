//! The one word for where a job stands, which every client shows.

use serde::Serialize;

use crate::job::{JobRow, StepKind};
use crate::queue::{DeliveryRow, DeliveryState};

/// The status of a job. Unlike its state, this divides the queued jobs by what they wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobStatus {
    /// Due, and waiting for a worker.
    Ready,
    /// Waiting for a time: its start, a retry or the end of a sleep.
    Deferred,
    /// Waiting for a signal or a call.
    Waiting,
    /// Waiting for a parent, or the members of its batch.
    Blocked,
    /// Leased by a worker.
    Active,
    /// Finished successfully.
    Completed,
    /// Failed for good.
    Failed,
    /// Cancelled.
    Cancelled,
}

impl JobRow {
    /// Returns the job's status, given its delivery.
    #[must_use]
    pub fn status(&self, delivery: &DeliveryRow) -> JobStatus {
        let is_waiting = || {
            self.suspension(delivery).is_some_and(|own| matches!(own.kind, StepKind::Call | StepKind::Wait))
        };
        match delivery.state {
            DeliveryState::Delayed | DeliveryState::Ready if self.pending_parents > 0 => JobStatus::Blocked,
            DeliveryState::Delayed if is_waiting() => JobStatus::Waiting,
            DeliveryState::Delayed => JobStatus::Deferred,
            DeliveryState::Ready => JobStatus::Ready,
            DeliveryState::Leased => JobStatus::Active,
            DeliveryState::Completed => JobStatus::Completed,
            DeliveryState::Dead => JobStatus::Failed,
            DeliveryState::Cancelled => JobStatus::Cancelled,
        }
    }
}
