//! The stored rows of jobs and job queues. Their JSON is part of the storage format, and the SQL views
//! read it: add fields with defaults, and never rename one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::id::{LeaseGeneration, QueueNumber, Sequence};
use crate::job::declaration::{Declaration, Pass, QueueOptions, SettingSet};
use crate::job::model::settings::SparseSettings;
use crate::job::{
    Aside, BatchPlace, Breakers, Caller, CircuitBreaker, CountedStart, Dedup, FlowPlace, JobGroup, JobId,
    JobIdentity, JobSettings, Journal, Policy, RateLimit, Repair, Resumption, SentAs, Span, Stream,
};
use crate::queue::{DeliveryRow, DeliveryState};
use crate::time::Timestamp;

/// The state of a job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobState {
    /// Waiting for its first attempt, or resumed.
    Created,
    /// Waiting after a failure.
    Retry,
    /// Leased by a worker.
    Active,
    /// Finished successfully.
    Completed,
    /// Cancelled, or refused after it was committed from SQL.
    Cancelled,
    /// Out of retries.
    Failed,
}

impl JobState {
    /// Every state.
    pub const ALL: [Self; 6] =
        [Self::Created, Self::Retry, Self::Active, Self::Completed, Self::Cancelled, Self::Failed];

    /// Returns the state's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Retry => "retry",
            Self::Active => "active",
            Self::Completed => "completed",
            Self::Cancelled => "cancelled",
            Self::Failed => "failed",
        }
    }

    /// Returns whether a job in this state is waiting to run.
    #[must_use]
    pub fn is_queued(self) -> bool {
        self < Self::Active
    }
}

pub(in crate::job) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What a job's delivery holds beyond a plain message's.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JobRow {
    /// The ID.
    #[serde(skip_serializing_if = "is_default")]
    pub id: JobId,
    /// Its message and delivery. Replacing the payload replaces both.
    #[serde(skip_serializing_if = "is_default")]
    pub delivery: Sequence,
    /// The singleton key.
    #[serde(skip_serializing_if = "is_default")]
    pub key: Option<Box<str>>,
    /// The start of the throttle window that it occupies.
    #[serde(skip_serializing_if = "is_default")]
    pub throttled_at: Option<Timestamp>,
    /// The task whose own window that is, if it has no key.
    #[serde(skip_serializing_if = "is_default")]
    pub throttled_task: Option<Box<str>>,
    /// The concurrency key.
    #[serde(skip_serializing_if = "is_default")]
    pub group: Option<JobGroup>,
    /// Its settings.
    #[serde(with = "SparseSettings", skip_serializing_if = "is_default")]
    pub settings: JobSettings,
    /// The settings that its sender gave, which no declaration changes.
    #[serde(skip_serializing_if = "is_default")]
    pub own: SettingSet,
    /// Those of them that the sender took from its own copy of the task's declaration, if it said so.
    #[serde(skip_serializing_if = "is_default")]
    pub declared: Option<SettingSet>,
    /// The task that its payload names.
    #[serde(skip_serializing_if = "is_default")]
    pub task: Option<Box<str>>,
    /// Whether `task` replaces the name in its stored payload, which the rules can copy but not change.
    #[serde(skip_serializing_if = "is_default")]
    pub renamed: bool,
    /// Whether it has no lane and holds no key of the policy, because of a change to its queue's policy or fairness.
    #[serde(skip_serializing_if = "is_default")]
    pub detached: bool,
    /// The earliest time of its next attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub start_at: Timestamp,
    /// When it is deleted if it is still waiting. For a blocked job this is postponed while a parent can complete.
    #[serde(skip_serializing_if = "is_default")]
    pub keep_until: Timestamp,
    /// Whether it waits in the retry state instead of created.
    #[serde(skip_serializing_if = "is_default")]
    pub retrying: bool,
    /// How much manual retries and recovered steps have raised its retry limit.
    #[serde(skip_serializing_if = "is_default")]
    pub retries_added: u32,
    /// The retry count at which its backoff last restarted.
    #[serde(skip_serializing_if = "is_default")]
    pub backoff_from: u32,
    /// Set while it is queued in the middle of an attempt that has stored steps.
    #[serde(skip_serializing_if = "is_default")]
    pub resumption: Option<Resumption>,
    /// Whether its last worker follows version 0.4, whose jobs give up their singleton key between two runs.
    #[serde(skip_serializing_if = "is_default")]
    pub frees_key: bool,
    /// Whether it was stopped while active, so that it is cancelled instead of running again.
    #[serde(skip_serializing_if = "is_default")]
    pub stopping: bool,
    /// The last lease that a client other than its worker ended.
    #[serde(skip_serializing_if = "is_default")]
    pub aborted_lease: Option<LeaseGeneration>,
    /// The last heartbeat, which may belong to an earlier attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub heartbeat_at: Option<Timestamp>,
    /// The time that the fetch added to the expiry. Stored only if heartbeats recompute the lease's end.
    #[serde(skip_serializing_if = "is_default")]
    pub grace: Span,
    /// The number of grace periods that outages have added to its lease since the worker last reported.
    #[serde(skip_serializing_if = "is_default")]
    pub outage_graces: u8,
    /// Whether it has parents or children.
    #[serde(skip_serializing_if = "is_default")]
    pub in_flow: bool,
    /// Its flow. Version 0.2 did not record this.
    #[serde(skip_serializing_if = "is_default")]
    pub flow: Option<Box<FlowPlace>>,
    /// The number of parents that it still waits for.
    #[serde(skip_serializing_if = "is_default")]
    pub pending_parents: u32,
    /// How many of those have failed, or were cancelled or deleted.
    #[serde(skip_serializing_if = "is_default")]
    pub failed_parents: u32,
    /// The number of its parents that have completed with an output, which shows if one is deleted.
    #[serde(skip_serializing_if = "is_default")]
    pub parent_outputs: u32,
    /// Whether children are waiting for it.
    #[serde(skip_serializing_if = "is_default")]
    pub blocking: bool,
    /// Whether it has failed or was cancelled while `blocking`. The children that run anyway then no longer count it.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_before: bool,
    /// The size of its output, which is a separate row; 0 if it has none.
    #[serde(skip_serializing_if = "is_default")]
    pub output_bytes: u64,
    /// Why it has no output, if its worker could not store one.
    #[serde(skip_serializing_if = "is_default")]
    pub output_error: Option<Box<str>>,
    /// Whether its result is an explicit null, which has no stored output either.
    #[serde(skip_serializing_if = "is_default")]
    pub null_output: bool,
    /// The job of which it is a dead letter or a notification.
    #[serde(skip_serializing_if = "is_default")]
    pub source: Option<Box<Source>>,
    /// The first job in its chain of dead letters and redrives.
    #[serde(skip_serializing_if = "is_default")]
    pub root: Option<JobId>,
    /// That job's queue, if it is part of the scope of its steps.
    #[serde(skip_serializing_if = "is_default")]
    pub root_queue: Option<Box<str>>,
    /// Where signals for it are sent, if it was redriven. A dead letter only keeps this for the next redrive.
    #[serde(skip_serializing_if = "is_default")]
    pub sent_as: Option<Box<SentAs>>,
    /// The job that continues it, while it is failed.
    #[serde(skip_serializing_if = "is_default")]
    pub successor: Option<Box<Successor>>,
    /// Whether it has left its FIFO key to a redriven job, and is counted apart. Redrives of version 0.3 did neither.
    #[serde(skip_serializing_if = "is_default")]
    pub replaced: bool,
    /// Its deduplication key.
    #[serde(skip_serializing_if = "is_default")]
    pub dedup: Option<Box<Dedup>>,
    /// The size of its progress and log, which are a separate row; 0 if it has never reported.
    #[serde(skip_serializing_if = "is_default")]
    pub report_bytes: u32,
    /// The key of the schedule that sent it.
    #[serde(skip_serializing_if = "is_default")]
    pub schedule: Option<Box<str>>,
    /// Its sender's trace context, as a JSON object. It is stored as text because the SQL views search the row for field
    /// names, which a client's keys must not match.
    #[serde(skip_serializing_if = "is_default")]
    pub trace_context: Option<Box<str>>,
    /// Whether it was sent with a trailing debounce, so that a later send can replace it.
    #[serde(skip_serializing_if = "is_default")]
    pub debounced: bool,
    /// Whether it waits for an earlier debounced job of its key.
    #[serde(skip_serializing_if = "is_default")]
    pub behind: bool,
    /// Whether it takes a new turn when it is due.
    #[serde(skip_serializing_if = "is_default")]
    pub snoozed: bool,
    /// Its position among the ready jobs since its last snooze, in place of its creation order.
    #[serde(skip_serializing_if = "is_default")]
    pub turn: Option<Sequence>,
    /// Its place in a batch, or in a dead letter that of the failed job.
    #[serde(skip_serializing_if = "is_default")]
    pub batch: Option<Box<BatchPlace>>,
    /// The start of the digest with which it was offered to a batch. Version 0.4 did not record this.
    #[serde(skip_serializing_if = "is_default")]
    pub fingerprint: Option<u64>,
    /// Its steps and signals, which are separate rows.
    #[serde(skip_serializing_if = "is_default")]
    pub journal: Option<Box<Journal>>,
    /// The call that created it, or in a dead letter the failed job.
    #[serde(skip_serializing_if = "is_default")]
    pub caller: Option<Box<Caller>>,
    /// The lists of the other calls that await it.
    #[serde(skip_serializing_if = "is_default")]
    pub wait_lists: Vec<Sequence>,
    /// How often it has been copied to its `on_failure` queue.
    #[serde(skip_serializing_if = "is_default")]
    pub failures_sent: u32,
    /// Its stream, whose pages are separate rows.
    #[serde(skip_serializing_if = "is_default")]
    pub stream: Option<Box<Stream>>,
    /// The digest of its progress, which spares viewers a read; 0 if it has only a log, or has started over since.
    /// Version 0.4 did not record this.
    #[serde(skip_serializing_if = "is_default")]
    pub progress_digest: Option<u32>,
    /// The job of its queue in whose favour it last ended, or a later one in that chain.
    #[serde(skip_serializing_if = "is_default")]
    pub gave_way_to: Option<Box<JobIdentity>>,
    /// In a dead letter or a redriven job, the creation order of the first job. Version 0.4 did not record this.
    #[serde(skip_serializing_if = "is_default")]
    pub sent_order: Option<Sequence>,
    /// The round of its queue's [`Breakers`] in which it first failed.
    #[serde(skip_serializing_if = "is_default")]
    pub failed_round: Option<u64>,
    /// What its last lease added to its limits.
    #[serde(skip_serializing_if = "is_default")]
    pub counted: Option<Box<CountedStart>>,
    /// Why a fetch has set it aside. This applies only while it is due.
    #[serde(skip_serializing_if = "is_default")]
    pub aside: Option<Aside>,
    /// When its worker first reported a failure as an outage.
    #[serde(skip_serializing_if = "is_default")]
    pub outage_since: Option<Timestamp>,
    /// The digest of its payload, if the policy lets one job without a key stand for another.
    #[serde(skip_serializing_if = "is_default")]
    pub payload_digest: Option<u64>,
    /// Whether it is queued without holding the empty key: a call needs its own result, or it made way while it was blocked.
    #[serde(skip_serializing_if = "is_default")]
    pub waits_for_key: bool,
    /// When a failed job stopped blocking its FIFO key, if it was then the last in line.
    #[serde(skip_serializing_if = "is_default")]
    pub unblocked_at: Option<Timestamp>,
    /// See [`crate::job::NewJob::send_id`].
    #[serde(skip_serializing_if = "is_default")]
    pub send_id: Option<JobId>,
    /// Its last repairs, oldest first.
    #[serde(skip_serializing_if = "is_default")]
    pub repairs: Option<Box<[Repair]>>,
}

impl JobRow {
    /// Returns its approximate size, in memory or in a response.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        const FIXED_BYTES: u64 = 640;
        FIXED_BYTES + self.text_bytes()
    }

    /// Returns the size of its texts that can be long.
    pub(crate) fn text_bytes(&self) -> u64 {
        let texts = [&self.key, &self.output_error, &self.task, &self.throttled_task, &self.trace_context];
        let texts = texts.into_iter().flatten();
        let caller = self.caller.iter().flat_map(|caller| [&caller.queue, &caller.name]);
        let repairs = self.repairs.iter().flatten().filter_map(|repair| repair.from_step.as_ref());
        texts.chain(caller).chain(repairs).map(|text| text.len() as u64).sum()
    }

    /// Returns its place in a batch. A dead letter only keeps the place for a redrive.
    #[must_use]
    pub fn batch_place(&self) -> Option<BatchPlace> {
        self.batch.as_deref().copied().filter(|_| self.source.is_none())
    }

    /// Returns the job that a redrive of its dead letter created. It then cannot be retried.
    #[must_use]
    pub fn redriven_as(&self) -> Option<&Successor> {
        self.successor.as_deref().filter(|successor| successor.redriven)
    }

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

/// The reason for which a job is copied to its `on_failure` queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FailureReason {
    /// It failed for good.
    Failed,
    /// It was cancelled.
    Cancelled,
    /// Its retention ended while it was queued.
    Expired,
}

/// The origin of a dead letter, or of a notification that a job has ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Source {
    /// The queue in which the job ended.
    pub queue: Box<str>,
    /// That job.
    pub id: JobId,
    /// When that job was created.
    pub created_at: Timestamp,
    /// Its final state, in a notification. A dead letter's source always failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: Option<JobState>,
    /// Why it did not complete, in a copy for `on_failure`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<FailureReason>,
    /// Its retry count when it ended.
    pub retry_count: u32,
    /// The size of its output, which is a separate row; 0 if it had none.
    pub output_bytes: u64,
    /// Why it had no output, if its worker could not store one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub output_error: Option<Box<str>>,
    /// Whether its result was an explicit null.
    #[serde(default, skip_serializing_if = "is_default")]
    pub null_output: bool,
    /// The options of the call that sent it, for a redrive. `None` if they are unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) given: Option<Box<QueueOptions>>,
    /// Whether that job has been retried, so that this dead letter cannot be redriven.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retried: bool,
    /// That job's creation order if it was debounced, so that a redrive can find newer jobs after it is deleted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub debounced_at: Option<Sequence>,
    /// A copy of that job's steps and signals for a redrive, or of its parsed input alone for `on_failure`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub journal: Option<Box<Journal>>,
    /// A copy of its stream, if it has those.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stream: Option<Box<Stream>>,
}

/// The dead letter of a failed job, or the job that replaced that dead letter in a redrive.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Successor {
    /// Its queue.
    pub queue: Box<str>,
    /// Its ID.
    pub id: JobId,
    /// Whether a redrive created it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub redriven: bool,
}

/// The record that makes a queue a job queue.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobQueueRow {
    /// The queue.
    pub queue: QueueNumber,
    /// The policy. SQL finds it at the start of the JSON.
    pub policy: Policy,
    /// The named limit that it uses. SQL finds it right after the policy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limit: Option<Box<str>>,
    /// The defaults for new jobs.
    pub settings: JobSettings,
    /// The number of queued jobs above which it warns, or 0 for the default.
    pub warning_size: u64,
    /// Data for clients, opaque to the core.
    pub annotations: BTreeMap<String, String>,
    /// The events for which it receives a job.
    pub events: BTreeSet<Box<str>>,
    /// When it subscribed to those events. Version 0.2 did not record this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub event_times: BTreeMap<Box<str>, EventTimes>,
    /// While set, the queued jobs that entered before this are being cancelled, and no job is fetched.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cancel_before: Option<Sequence>,
    /// The limit on the starts of all jobs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rate_limit: Option<RateLimit>,
    /// The limit on the starts of each group's jobs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub group_rate_limit: Option<RateLimit>,
    /// Whether `rate_limit` ignores the runs that continue an attempt.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rate_skips_resumes: bool,
    /// The same for `group_rate_limit`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub group_rate_skips_resumes: bool,
    /// The creation order from which the scope of a job's steps includes this queue.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scoped_from: Option<Sequence>,
    /// Whether a rate limit was raised, changed or removed, and its entries have yet to follow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_unparking: bool,
    /// The end of its last hold, before which no job starts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held_until: Option<Timestamp>,
    /// The number of groups that it holds.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held_groups: u64,
    /// The settings of its circuit breaker.
    #[serde(default, skip_serializing_if = "is_default")]
    pub circuit_breaker: Option<CircuitBreaker>,
    /// Whether it serves its groups in turn.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fair: bool,
    /// The jobs that a group starts per turn, by tier.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tier_weights: BTreeMap<Box<str>, u32>,
    /// The creation order before which queued jobs are in the counts of their groups.
    #[serde(default, skip_serializing_if = "is_default")]
    pub groups_counted_to: Sequence,
    /// The batches that are being cancelled, each with the ranges of creation order that remain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cancelled_batches: BTreeMap<JobId, Vec<Range<Sequence>>>,
    /// The deleted batches whose skipped jobs still have entries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deleted_batches: BTreeSet<JobId>,
    /// What workers have declared.
    #[serde(default, skip_serializing_if = "is_default")]
    pub declaration: Option<Box<Declaration>>,
    /// The settings that an operator has chosen. Version 0.4 did not record this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) chosen: Option<SettingSet>,
    /// The pass that applies a declaration to its stored jobs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) pass: Option<Pass>,
    /// Whether it has received a plain message that names a task.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) has_task_messages: bool,
    /// The state of its circuit breakers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub breakers: Breakers,
}

/// The times of a job queue's subscription to an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventTimes {
    /// When the queue subscribed.
    pub created_at: Timestamp,
    /// When it last subscribed again.
    pub updated_at: Timestamp,
}
