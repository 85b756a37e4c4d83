//! Jobs: messages with an ID, a retry policy of their own and a stored result.
//!
//! A job is an ordinary message and delivery plus a [`JobRow`], so counters, leases, claims, pausing, quotas and
//! retention work as they do for plain messages. Jobs live in job queues, whose [`Policy`] restricts the jobs that
//! share a singleton key. Plain queues have none of these rows.
//!
//! The structs are non-exhaustive: start from `default()`, then set the public fields.

mod command;
mod edit;
mod entry;
mod id;
pub mod limits;
mod outcome;
mod row;
mod settings;
pub mod statistics;

pub use command::{
    ExternalJob, Fetch, Find, FlowJob, GroupLimit, JobAction, JobCommand, JobQueueChange, JobStep, JobTarget,
    Matching, NewJob, NewSchedule, Redrive, Relation, Selection, SettleJobs, StartTime, Supervise,
    UpdateJobs,
};
pub use edit::{EditAction, JobEdit, SkippedEdit};
pub use entry::{JobEntry, JobKey, JobRange, JobRef, JobValue};
pub use id::JobId;
pub use millpond_recurrence::Kind as ScheduleKind;
pub use outcome::{
    JobCounts, JobOutcome, JobQueueView, JobView, JobWhy, Redriven, Refusal, RefusalReason, SentJob,
};
pub use row::{
    EventTimes, JobQueueRow, JobRow, JobState, ScheduleRow, SkipReason, Skipped, Source, Successor,
};
pub use settings::{JobGroup, JobOptions, JobSettings, Policy, Span};
