//! Jobs: messages with an ID, a retry policy of their own and a stored result.
//!
//! A job is an ordinary message whose delivery holds a [`JobRow`], so counters, leases, claims, pausing, quotas and
//! retention work as they do for plain messages. Jobs live in job queues, whose [`Policy`] restricts the jobs that
//! share a singleton key.
//!
//! The structs are non-exhaustive: start from `default()`, then set the public fields.

mod batch;
pub(crate) mod cancel_all;
mod charge;
pub(crate) mod check;
mod command;
pub(crate) mod commit;
pub(crate) mod dead_letters;
mod debounce;
mod dedup;
mod demand;
pub(crate) mod dispatch;
pub(crate) mod due;
mod edit;
mod end;
mod entry;
pub(crate) mod fetch;
pub(crate) mod find;
pub(crate) mod flow;
mod groups;
mod id;
mod index;
pub(crate) mod intake;
mod journal;
mod lanes;
pub mod limits;
pub(crate) mod notify;
mod outcome;
pub(crate) mod queues;
pub(crate) mod range_cache;
pub(crate) mod rate;
pub(crate) mod redrive;
mod report;
mod row;
mod save;
mod scan;
pub(crate) mod schedule;
mod search;
pub(crate) mod send;
pub(crate) mod serve;
mod settings;
pub(crate) mod settle;
pub(crate) mod state;
pub mod statistics;
pub(crate) mod steps;
pub(crate) mod take_edit;
pub(crate) mod transaction;
pub(crate) mod update;
pub(crate) mod wait;
pub mod worker;

pub use batch::{
    AddMembers, BatchPlace, JobBatchRow, JobBatchState, JobBatchView, MemberCounts, NewBatch, NewMember,
    Verdict,
};
pub use command::{
    ExternalJob, Fetch, Find, FlowJob, GroupLimit, JobAction, JobCommand, JobQueueChange, JobStep, JobTarget,
    Matching, NewJob, OutputPage, Redrive, Relation, Selection, SettleJobs, StartTime, Supervise, UpdateJobs,
};
pub use dedup::Dedup;
pub use edit::{EditAction, JobEdit, SkippedEdit};
pub use entry::{JobEntry, JobKey, JobRange, JobRef, JobValue};
pub use flow::{FlowMember, FlowPlace, Members, OnParentFailure};
pub use groups::GroupCounts;
pub use id::JobId;
pub use index::{IndexBounds, IndexKey, JobIndex};
pub use journal::{
    Journal, NewSignal, NewStep, Signalled, StepKind, StepPage, StepRow, StepState, StepStored, StepView,
    Suspension,
};
pub use millpond_recurrence::Kind as ScheduleKind;
pub use outcome::{
    JobCounts, JobOutcome, JobQueueView, JobView, JobWhy, Redriven, Refusal, RefusalReason, SentJob,
};
pub use rate::RateLimit;
pub use report::{JobReport, LogLine, NewReport};
pub use row::{EventTimes, JobQueueRow, JobRow, JobState, Source, Successor};
pub use scan::{JobOrder, JobScan, ScanSource};
pub use schedule::{NewSchedule, Occurrence, OccurrenceOutcome, ScheduleRow, SkipReason, Skipped};
pub use search::{Search, Searched, StateCounts, StateFilter};
pub use settings::{JobGroup, JobOptions, JobSettings, Policy, Span};
