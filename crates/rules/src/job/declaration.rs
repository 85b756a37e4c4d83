//! Declarations: the options that workers state for their queues and tasks.
//!
//! Invariant: a job first starts with the options that its sender gave, then its task's, then its queue's. Each setting
//! of a queue is an operator's, or else declared, or else a default. A queue's row holds the result, so no other rule
//! knows where a setting came from.

mod backlog;
mod declare;
mod jobs;
mod limits;
mod options;
mod renewal;
mod revisions;
mod sources;
mod standing;
mod task_name;
mod tasks;
mod workflows;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::backlog::Pass;
pub use self::declare::{Declare, DeclareMode, Declared, QueueDeclaration};
pub(crate) use self::limits::LimitDeclarers;
pub use self::options::{QueueOptions, Setting, SettingSet};
pub(crate) use self::renewal::Declarers;
use self::revisions::Revisions;
pub(crate) use self::standing::Standing;
pub use self::tasks::{TaskQuery, TaskView};
pub(crate) use self::workflows::WorkflowCheck;
use super::model::row::is_default;
use crate::id::Sequence;

/// What workers have declared for a queue. Its JSON is part of the storage format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Declaration {
    /// The queue's options, if any worker has declared them.
    pub options: Option<QueueOptions>,
    /// The tasks that payloads name.
    pub tasks: BTreeMap<Box<str>, DeclaredTask>,
    /// Whether its defaults are those of tasks.
    has_task_defaults: bool,
    /// Whether a worker has declared it, and not only a sender.
    has_had_worker: bool,
    /// The creation order at which a declaration last changed the options of jobs.
    changed_at: Sequence,
    /// What the jobs before that inherit.
    revisions: Revisions,
    /// Whether the jobs that name none of the tasks were last declared as a workflow's.
    #[serde(skip_serializing_if = "is_default")]
    is_workflow: bool,
}

/// A task that shares its queue with others.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeclaredTask {
    /// Its job options and priority.
    #[serde(skip_serializing_if = "is_default")]
    pub options: QueueOptions,
    /// Whether its worker declared the queue's options, which a later release of that worker can therefore remove.
    #[serde(skip_serializing_if = "is_default")]
    owns_queue: bool,
    /// Whether it was last declared as a workflow.
    #[serde(skip_serializing_if = "is_default")]
    is_workflow: bool,
    /// Whether it was last declared as its queue's handler, which no payload names.
    #[serde(skip_serializing_if = "is_default")]
    is_handler: bool,
    /// Whether it was last declared as a copy of another queue's task.
    #[serde(skip_serializing_if = "is_default")]
    is_unlisted: bool,
    /// What its stored jobs inherit in place of options that it no longer declares. These are newer than the queue's.
    #[serde(skip_serializing_if = "is_default")]
    revisions: Revisions,
}
