//! Jobs: messages with an ID, a retry policy of their own and a stored result.

use std::sync::Arc;

use millpond_rules as inner;

use crate::alert::{AlertCommand, AlertOutcome};
use crate::app::{AppCommand, AppOutcome, BatchMessage};
use crate::command::LeaseRef;
use crate::each;
use crate::evidence::{EvidenceCommand, EvidenceOutcome};
use crate::id::Sequence;
use crate::outcome::Rejection;
use crate::row::{DeliveryRow, DeliveryState, MessageContent};
use crate::time::Timestamp;
use statistics::Sample;

pub use millpond_rules::job::limits;
pub use millpond_rules::job::{
    CircuitBreaker, Fetch, Find, FlowJob, GroupLimit, JobAction, JobCounts, JobGroup, JobId, JobOptions,
    JobQueueChange, JobQueueRow, JobQueueView, JobSettings, JobState, JobStep, JobTarget, JobWhy, Matching,
    NewJob, NewSchedule, Occurrence, OccurrenceOutcome, OnParentFailure, Policy, RateLimit, Redrive,
    Redriven, Refusal, RefusalReason, Relation, ScheduleRow, Selection, SentJob, SettleJobs, Source, Span,
    StartTime, Supervise, UpdateJobs,
};

/// The samples of a queue.
pub mod statistics {
    pub use millpond_rules::job::statistics::{Bins, Gauges, Sample, Throughput};
}

/// A request about jobs. The first field is the queue's name unless the variant says otherwise. Each command is
/// atomic. To delete a job queue, use `DeleteQueue`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum JobCommand {
    /// A command about alerts.
    Alert(AlertCommand),
    /// A command about the app.
    App(AppCommand),
    /// Lists up to this many keys, after the given one, that a failed job blocks in a FIFO queue.
    BlockedKeys(Box<str>, Option<Box<str>>, usize),
    /// Applies up to 10,000 steps in order, in any queues. If one fails, none is applied.
    Commit(Vec<JobStep>),
    /// Creates a job queue with a policy.
    CreateQueue(Box<str>, Policy, JobQueueChange),
    /// Deletes the schedule with this key, if it exists.
    DeleteSchedule(Box<str>, Box<str>),
    /// A command about the evidence of any queue or group.
    Evidence(EvidenceCommand),
    /// Leases jobs.
    Fetch(Box<str>, Fetch),
    /// Reads a page of jobs in creation order.
    Find(Box<str>, Find),
    /// Creates jobs that depend on each other. If any is refused, none is created.
    Flow(Vec<FlowJob>),
    /// Reads a job queue.
    GetQueue(Box<str>),
    /// Lists up to this many job queues after the given name.
    ListQueues(Option<Box<str>>, usize),
    /// Lists up to this many schedules, of one queue or all, after the given `ScheduleRow::id`.
    ListSchedules(Option<Box<str>>, Option<Box<str>>, usize),
    /// Sends a job to every queue that subscribes to this event.
    Publish(Box<str>, Box<NewJob>),
    /// Deletes the page of jobs that `JobCommand::Find` would return.
    Purge(Box<str>, Find),
    /// Creates or replaces a schedule.
    PutSchedule(Box<str>, Box<NewSchedule>),
    /// Replaces queued dead letters with new jobs in another queue.
    Redrive(Box<str>, Redrive),
    /// Lists a job's parents or children.
    Related(Box<str>, JobId, Relation),
    /// Reads up to this many samples of any queue or group between two inclusive times, newest first.
    Samples(Box<str>, Timestamp, Timestamp, usize),
    /// Sends jobs. One that is refused does not affect the others.
    Send(Box<str>, Vec<NewJob>),
    /// Changes the state of jobs.
    Settle(Box<str>, SettleJobs),
    /// Subscribes to an event, or with `false` unsubscribes.
    Subscribe(Box<str>, Box<str>, bool),
    /// Waits until due work is done.
    Supervise(Supervise),
    /// Changes queued jobs.
    Update(Box<str>, Box<UpdateJobs>),
    /// Changes a queue's defaults. Existing jobs keep their settings.
    UpdateQueue(Box<str>, JobQueueChange),
}

impl JobCommand {
    /// Returns the queue on which it waits, if it leases jobs or a batch.
    #[must_use]
    pub fn waits_on(&self) -> Option<&str> {
        match self {
            Self::App(AppCommand::Lease(lease)) => Some(&lease.queue),
            Self::Fetch(queue, _) => Some(queue),
            _ => None,
        }
    }
}

/// The result of a `JobCommand`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum JobOutcome {
    /// The jobs that were changed or deleted, and the cursor of a purge that has more to examine.
    Affected(Vec<JobId>, Option<Sequence>),
    /// The result of an alert command.
    Alert(AlertOutcome),
    /// The result of an app command.
    App(AppOutcome),
    /// The number of jobs that each step of a commit affected.
    Committed(Vec<u64>),
    /// The command has no result.
    Done,
    /// The result of an evidence command.
    Evidence(EvidenceOutcome),
    /// Leased jobs.
    Fetched(Vec<JobView>),
    /// A page of jobs, and the cursor of the next page.
    Found(Vec<JobView>, Option<Sequence>),
    /// Singleton keys, sorted.
    Keys(Vec<Box<str>>),
    /// A job queue.
    Queue(Box<JobQueueView>),
    /// Job queues, sorted by name.
    Queues(Vec<JobQueueView>),
    /// The result for each queued job of a redrive, in request order.
    Redriven(Vec<Redriven>),
    /// The command was rejected and changed nothing.
    Rejected(JobRejection),
    /// Queue names and job IDs, sorted.
    Related(Vec<(Box<str>, JobId)>),
    /// Samples, newest first.
    Samples(Vec<Arc<Sample>>),
    /// Schedules, sorted by queue and key.
    Schedules(Vec<Arc<ScheduleRow>>),
    /// The result for each job of a send, flow, publish or inserting upsert, in order.
    Sent(Vec<SentJob>),
}

impl JobOutcome {
    /// Returns the jobs that it holds.
    #[must_use]
    pub fn jobs(&self) -> &[JobView] {
        if let Self::Fetched(jobs) | Self::Found(jobs, _) = self { jobs } else { &[] }
    }

    /// Returns the messages of the batch that it grants.
    #[must_use]
    pub fn batch_messages(&self) -> &[BatchMessage] {
        if let Self::App(AppOutcome::Leased(_, Some(batch))) = self { &batch.messages } else { &[] }
    }

    /// Returns the leases that it grants.
    #[must_use]
    pub fn leases(&self) -> Vec<LeaseRef> {
        match self {
            Self::Fetched(jobs) => jobs.iter().map(JobView::lease).collect(),
            _ => self.batch_messages().iter().map(BatchMessage::lease).collect(),
        }
    }
}

/// A job as it is returned.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct JobView {
    /// The job row.
    pub row: Arc<JobRow>,
    /// Its delivery.
    pub delivery: DeliveryRow,
    /// Its queue's policy.
    pub policy: Policy,
    /// Its message, which the engine adds.
    pub content: Option<Arc<MessageContent>>,
    /// Its result or last error, as JSON.
    pub output: Option<Arc<str>>,
    /// The error of the job of which it is a dead letter, as JSON.
    pub source_output: Option<Arc<str>>,
}

impl JobView {
    /// Returns its state.
    #[must_use]
    pub fn state(&self) -> JobState {
        self.row.state(&self.delivery)
    }

    /// Returns the number of attempts after the first.
    #[must_use]
    pub fn retry_count(&self) -> u32 {
        self.delivery.delivery_count.saturating_sub(1)
    }

    /// Returns when its last attempt started.
    #[must_use]
    pub fn started_at(&self) -> Option<Timestamp> {
        (self.delivery.delivery_count > 0).then_some(self.delivery.leased_at)
    }

    /// Returns its current or last lease.
    #[must_use]
    pub fn lease(&self) -> LeaseRef {
        self.delivery.lease()
    }
}

/// The part of a job that its delivery does not hold. An ordinary fetch or completion leaves it unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct JobRow {
    /// The ID.
    pub id: JobId,
    /// Its message and delivery. Replacing the payload replaces both.
    pub delivery: Sequence,
    /// The singleton key.
    pub key: Option<Box<str>>,
    /// The start of the throttle window that it occupies.
    pub throttled_at: Option<Timestamp>,
    /// The concurrency key.
    pub group: Option<JobGroup>,
    /// Its settings.
    pub settings: JobSettings,
    /// The earliest time of its next attempt.
    pub start_at: Timestamp,
    /// When it is deleted if it is still waiting. For a blocked job this is postponed while a parent can complete.
    pub keep_until: Timestamp,
    /// Whether it waits in the retry state instead of created.
    pub retrying: bool,
    /// Whether it was stopped while active, so that it is cancelled instead of running again.
    pub stopping: bool,
    /// The last heartbeat, which may belong to an earlier attempt.
    pub heartbeat_at: Option<Timestamp>,
    /// The time that the fetch added to the expiry. Stored only if heartbeats recompute the lease's end.
    pub grace: Span,
    /// Whether it has parents or children.
    pub in_flow: bool,
    /// The number of parents that have not completed.
    pub pending_parents: u32,
    /// Whether children are waiting for it.
    pub blocking: bool,
    /// The size of its output, which is a separate row; 0 if it has none.
    pub output_bytes: u64,
    /// The job of which it is a dead letter or a notification.
    pub source: Option<Box<Source>>,
    /// The first job in its chain of dead letters and redrives.
    pub root: Option<JobId>,
}

impl JobRow {
    /// Returns the job's state, given its delivery.
    #[must_use]
    pub fn state(&self, delivery: &DeliveryRow) -> JobState {
        match delivery.state {
            DeliveryState::Delayed | DeliveryState::Ready if self.retrying => JobState::Retry,
            DeliveryState::Delayed | DeliveryState::Ready => JobState::Created,
            DeliveryState::Leased => JobState::Active,
            DeliveryState::Completed => JobState::Completed,
            DeliveryState::Cancelled => JobState::Cancelled,
            DeliveryState::Dead => JobState::Failed,
        }
    }
}

/// The reason a job command was rejected.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum JobRejection {
    /// The batch with this number does not exist or has ended otherwise.
    BatchStale(u64),
    /// A reason that queue commands share.
    Common(Rejection),
    /// This job conflicts with another.
    Conflict(JobId, Refusal),
    /// No alert can be raised: none has a recipient, or the day's limit is reached.
    NoAlert,
    /// The environment's app has this other name.
    OtherApp(Box<str>),
    /// This job is no longer in the attempt that a step names.
    Stale(JobId),
    /// The store cannot keep jobs.
    Unsupported,
    /// No stored version has this number.
    VersionNotFound(u64),
}

impl From<Rejection> for JobRejection {
    fn from(rejection: Rejection) -> Self {
        Self::Common(rejection)
    }
}

impl From<JobCommand> for inner::Command {
    fn from(own: JobCommand) -> Self {
        Self::Job(match own {
            JobCommand::Alert(own) => return Self::Alert(own),
            JobCommand::App(own) => return Self::App(own),
            JobCommand::BlockedKeys(queue, after, limit) => {
                inner::JobCommand::BlockedKeys { queue, after, limit }
            }
            JobCommand::Commit(own) => inner::JobCommand::Commit(own),
            JobCommand::CreateQueue(queue, policy, settings) => {
                inner::JobCommand::CreateQueue { queue, policy, settings: Box::new(settings) }
            }
            JobCommand::DeleteSchedule(queue, key) => inner::JobCommand::DeleteSchedule { queue, key },
            JobCommand::Evidence(own) => return Self::Evidence(own.into()),
            JobCommand::Fetch(a, b) => inner::JobCommand::Fetch(a, b),
            JobCommand::Find(a, b) => inner::JobCommand::Find(a, b),
            JobCommand::Flow(own) => inner::JobCommand::Flow(own),
            JobCommand::GetQueue(own) => inner::JobCommand::GetQueue(own),
            JobCommand::ListQueues(after, limit) => inner::JobCommand::ListQueues { after, limit },
            JobCommand::ListSchedules(queue, after, limit) => {
                inner::JobCommand::ListSchedules { queue, after, limit }
            }
            JobCommand::Publish(event, job) => inner::JobCommand::Publish { event, job, id_seed: None },
            JobCommand::Purge(a, b) => inner::JobCommand::Purge(a, b),
            JobCommand::PutSchedule(a, b) => inner::JobCommand::PutSchedule(a, b),
            JobCommand::Redrive(a, b) => inner::JobCommand::Redrive(a, b),
            JobCommand::Related(queue, job, relation) => {
                inner::JobCommand::Related { queue, job, relation, page: None }
            }
            JobCommand::Samples(queue, from, to, limit) => {
                inner::JobCommand::Samples { queue, from, to, limit }
            }
            JobCommand::Send(a, b) => inner::JobCommand::Send(a, b),
            JobCommand::Settle(a, b) => inner::JobCommand::Settle(a, b),
            JobCommand::Subscribe(queue, event, is_subscribed) => {
                inner::JobCommand::Subscribe { queue, event, is_subscribed }
            }
            JobCommand::Supervise(own) => inner::JobCommand::Supervise(own),
            JobCommand::Update(a, b) => inner::JobCommand::Update(a, b),
            JobCommand::UpdateQueue(a, b) => inner::JobCommand::UpdateQueue(a, Box::new(b)),
        })
    }
}

impl From<inner::Outcome> for JobOutcome {
    fn from(own: inner::Outcome) -> Self {
        match own {
            inner::Outcome::Alert(own) => Self::Alert(own),
            inner::Outcome::App(own) => Self::App(own.into()),
            inner::Outcome::Evidence(own) => Self::Evidence(own.into()),
            inner::Outcome::Job(own) => own.into(),
            inner::Outcome::Rejected(own) => Self::Rejected(own.into()),
            other => unreachable!("a job command returned {other:?}"),
        }
    }
}

impl From<inner::JobOutcome> for JobOutcome {
    fn from(own: inner::JobOutcome) -> Self {
        match own {
            inner::JobOutcome::Affected(a, b) => Self::Affected(a, b),
            inner::JobOutcome::Committed(own) => Self::Committed(own),
            inner::JobOutcome::Done => Self::Done,
            inner::JobOutcome::Fetched(jobs) => Self::Fetched(each(jobs)),
            inner::JobOutcome::Found(jobs, next) => Self::Found(each(jobs), next),
            inner::JobOutcome::Keys(own) => Self::Keys(own),
            inner::JobOutcome::Limited(_) => Self::Fetched(Vec::new()),
            inner::JobOutcome::Queue(own) => Self::Queue(own),
            inner::JobOutcome::Queues(own) => Self::Queues(own),
            inner::JobOutcome::Redriven(own) => Self::Redriven(own),
            inner::JobOutcome::Refunded(affected, _) => Self::Affected(affected, None),
            inner::JobOutcome::Members(members) => {
                Self::Related(members.jobs.into_iter().map(|job| (job.queue, job.row.id)).collect())
            }
            inner::JobOutcome::Samples(own) => Self::Samples(own),
            inner::JobOutcome::Schedules(own) => Self::Schedules(own),
            inner::JobOutcome::Batch(..)
            | inner::JobOutcome::Batches(..)
            | inner::JobOutcome::Called(_)
            | inner::JobOutcome::Children(_)
            | inner::JobOutcome::Declared(_)
            | inner::JobOutcome::Flows(_)
            | inner::JobOutcome::Followed(_)
            | inner::JobOutcome::Groups(_)
            | inner::JobOutcome::Limits(_)
            | inner::JobOutcome::Repaired(_)
            | inner::JobOutcome::Searched(_)
            | inner::JobOutcome::Signalled(_)
            | inner::JobOutcome::Steps(_)
            | inner::JobOutcome::StepsStored(_)
            | inner::JobOutcome::StreamFull(_)
            | inner::JobOutcome::Tasks(_)
            | inner::JobOutcome::Waiting(..)
            | inner::JobOutcome::Waits(_) => unreachable!("the embedding API has no such command"),
            inner::JobOutcome::Sent(own) => Self::Sent(own),
        }
    }
}

impl From<inner::job::JobView> for JobView {
    fn from(own: inner::job::JobView) -> Self {
        Self {
            row: Arc::new(Arc::unwrap_or_clone(own.row).into()),
            delivery: own.delivery.into(),
            policy: own.policy,
            content: own.content,
            output: own.output,
            source_output: own.source_output,
        }
    }
}

impl From<inner::job::JobRow> for JobRow {
    fn from(own: inner::job::JobRow) -> Self {
        Self {
            id: own.id,
            delivery: own.delivery,
            key: own.key,
            throttled_at: own.throttled_at,
            group: own.group,
            settings: own.settings,
            start_at: own.start_at,
            keep_until: own.keep_until,
            retrying: own.retrying,
            stopping: own.stopping,
            heartbeat_at: own.heartbeat_at,
            grace: own.grace,
            in_flow: own.in_flow,
            pending_parents: own.pending_parents,
            blocking: own.blocking,
            output_bytes: own.output_bytes,
            source: own.source,
            root: own.root,
        }
    }
}

impl From<inner::Rejection> for JobRejection {
    fn from(own: inner::Rejection) -> Self {
        match own {
            inner::Rejection::BatchStale(own) => Self::BatchStale(own),
            inner::Rejection::NoAlert => Self::NoAlert,
            inner::Rejection::OtherApp(own) => Self::OtherApp(own),
            inner::Rejection::Unsupported => Self::Unsupported,
            inner::Rejection::VersionNotFound(own) => Self::VersionNotFound(own),
            inner::Rejection::JobConflict(job, refusal) => Self::Conflict(job, refusal),
            inner::Rejection::JobStale(job) => Self::Stale(job),
            other => Self::Common(other.into()),
        }
    }
}
