//! Changes to jobs that a SQL statement selected. The statement locks no job, so each change carries what it saw.

use serde::Deserialize;

use crate::job::{JobId, JobState};
use crate::time::Timestamp;

/// A change to one job, with the state in which the statement saw it.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[non_exhaustive]
pub struct JobEdit {
    /// The job.
    pub id: JobId,
    /// The state that the statement saw.
    pub state: JobState,
    /// The number of attempts that had started by then.
    pub attempts: u32,
    /// The change.
    pub action: EditAction,
}

impl JobEdit {
    /// Creates an edit of a job that was seen in `state`, after `attempts` attempts had started.
    #[must_use]
    pub const fn new(id: JobId, state: JobState, attempts: u32, action: EditAction) -> Self {
        Self { id, state, attempts, action }
    }
}

/// The change that a [`JobEdit`] requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EditAction {
    /// Cancels the job unless it has finished. One that has since started is cancelled too, or it would be retried.
    Cancel,
    /// Deletes the job, unless it has since started, or had finished and is queued again.
    Delete,
    /// Changes a queued job, unless it has since started. `None` keeps a value.
    Update {
        /// The new priority.
        priority: Option<i32>,
        /// The new start time. The retention moves with it.
        start_at: Option<Timestamp>,
    },
}

impl EditAction {
    /// Returns the action's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Delete => "delete",
            Self::Update { .. } => "update",
        }
    }
}

/// An edit that was not applied.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SkippedEdit {
    /// The job's queue.
    pub queue: Box<str>,
    /// The edit.
    pub edit: JobEdit,
    /// The job's state when the edit was skipped, or `None` if the job no longer exists.
    pub found: Option<JobState>,
}
