//! The commands that read evidence or act on failures, and their results.

use std::sync::Arc;
use std::time::Duration;

use super::{Attempt, LastFailure, Loss, LostMessage};
use crate::id::MessageId;
use crate::job::{
    BreakerView, CallLink, JobBatchRow, JobId, JobQueueView, JobState, JobWhy, RateLimit, Successor,
    WorkflowVersions,
};
use crate::queue::{DeliveryRow, MessageRef, QueueView};
use crate::time::Timestamp;

/// A request about evidence. Names are those of queues, job queues or groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EvidenceCommand {
    /// Counts the work that up to 1,000 queues could be running, on any workers or on those with these workflows.
    Demand(Vec<Box<str>>, Option<WorkflowVersions>),
    /// Lists the features that the environment uses.
    Features,
    /// Reads the health of a queue.
    Health(Box<str>),
    /// Finds the queue or topic that holds a message.
    Holder(MessageId),
    /// Finds a message's current location or outcome.
    Locate(MessageRef),
    /// Reads the health of a page of queues, those that need attention first.
    Overview(OverviewQuery),
    /// Retries or deletes up to 1,000 dead letters. Those that have changed since they were read are skipped.
    Resolve(Vec<DeliveryRow>, Resolution),
    /// Reads the trails of up to 1,000 deliveries.
    Trails(Vec<DeliveryRow>),
}

/// An action on a dead letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Resolution {
    /// Deletes it.
    Delete,
    /// Replays it, retries it if it is a failed job, or returns it to its source if it was moved or copied.
    Retry,
}

/// The result of an [`EvidenceCommand`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EvidenceOutcome {
    /// The demand of each queue, in order, if it exists.
    Demand(Vec<Option<u64>>),
    /// The names of features.
    Features(Vec<&'static str>),
    /// The health of a queue.
    Health(Box<Health>),
    /// The name of a queue or topic, if the message is stored.
    Holder(Option<Box<str>>),
    /// What became of a message, and the health of the queue that holds it or else of the one that was named.
    Located(Box<Whereabouts>, Box<Health>),
    /// A page of queues.
    Overview(Overview),
    /// The number of dead letters that were retried or deleted.
    Resolved(u64),
    /// A trail for each delivery, in order.
    Trails(Vec<Trail>),
}

/// The recorded history of a delivery.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Trail {
    /// Its unsuccessful attempts, oldest first.
    pub attempts: Vec<Attempt>,
    /// Its ID, if it is a job.
    pub job: Option<JobId>,
    /// When it failed, if it is a dead letter or a failed job that can be retried. One that was moved or copied counts
    /// only while it waits.
    pub failed_at: Option<Timestamp>,
    /// Whether it is the waiting dead letter of a job that is still stored as failed.
    pub is_copy: bool,
    /// Whether it is a failed job whose caller has failed too, and would run it again in a retry.
    pub has_failed_caller: bool,
    /// The job that replaces it, if it is a failed job whose dead letter was redriven.
    pub redriven_as: Option<Box<Successor>>,
    /// What it waits for, if it is a job that is blocked, rate-limited, abandoned, retrying a step or failed, or a
    /// pushed message without an ack. Only [`EvidenceCommand::Locate`] sets it.
    pub blocker: Option<Box<Blocker>>,
    /// The names of a job's signals that no wait has taken, except refused ones. Only [`EvidenceCommand::Locate`] sets them.
    pub pending_signals: Box<[Box<str>]>,
    /// The same for the signals that a worker's schema has refused.
    pub refused_signals: Box<[Box<str>]>,
}

/// What holds up one job or message.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Blocker {
    /// The batch of which it is the final job.
    Batch(Arc<JobBatchRow>),
    /// The earlier debounced job of its key.
    Debounced(JobId),
    /// A parent was deleted before it completed.
    Gone,
    /// This group, which is the job's, has reached its rate limit.
    GroupRate(Box<str>, RateLimit),
    /// The job's named limit, or the hold of its group.
    Limited(JobWhy),
    /// The queue, ID and state of a parent that has not completed.
    Parent(Box<str>, JobId, JobState),
    /// A worker released the job with a delay, and its log ends with this line.
    Snoozed(Box<str>),
    /// The job waits to retry a step, whose error has this summary.
    StepRetry(Box<str>),
    /// The job is active, but the worker with this name was last seen at this time.
    WorkerMissing(Box<str>, Timestamp),
    /// The job waits for a call, and this path leads to the descendant that holds it up.
    Call(Vec<CallLink>),
    /// A circuit breaker is open, or has no room while it recovers.
    Breaker(Box<BreakerView>),
    /// The message is still leased, although its push has succeeded. This is the pusher's report.
    Unacked(Box<str>),
    /// The job has failed, and a retry replays the failures of these steps, because its handler has caught them.
    CaughtFailures(Vec<Box<str>>),
    /// The job's last run did not repeat its stored steps. This is the summary of the worker's error.
    Departure(Box<str>),
}

/// A message's current location or outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::large_enum_variant, reason = "the larger variant is the usual one")]
pub enum Whereabouts {
    /// There is no record of it.
    Gone,
    /// It is among the queue's last lost messages.
    Lost(LostMessage),
    /// It is in its topic, and the group has passed it.
    Settled,
    /// It is stored, possibly in another queue.
    Stored(DeliveryRow, Trail),
}

/// A reason why a queue needs attention, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Attention {
    /// Messages are ready and no consumer is receiving them, or a job waits for a parent that will not complete.
    Stalled,
    /// Its last attempts have all failed, and it has more to do.
    Failing,
    /// It holds dead letters or failed jobs.
    DeadLetters,
    /// Messages recently expired, or were dropped or moved.
    Lost,
    /// It is paused.
    Paused,
}

/// A queue's state together with its evidence.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Health {
    /// The queue.
    pub view: QueueView,
    /// Its jobs, if it is a job queue.
    pub jobs: Option<JobQueueView>,
    /// The reasons why it needs attention.
    pub attention: Vec<Attention>,
    /// Whether it is a dead-letter queue.
    pub receives_dead_letters: bool,
    /// Its recent losses, the latest last.
    pub losses: Vec<Loss>,
    /// Its latest failure, if that is recent.
    pub last_failure: Option<LastFailure>,
    /// Whether it has no circuit breaker, and its latest failures would have opened one.
    pub suggests_breaker: bool,
    /// The number of its leases whose pushes have succeeded without an ack, and the pusher's report on one of them.
    pub unacked: Option<(usize, Box<str>)>,
    /// Its backlog in recent samples, oldest first. Only an overview has this and the following fields.
    pub trend: Vec<u64>,
    /// The reasons why its work is stuck or failing now.
    pub urgent: Vec<Attention>,
    /// One of its failed jobs that blocks a flow.
    pub blocking_job: Option<JobId>,
    /// What it has finished lately.
    pub rates: Rates,
    /// How long the oldest ready message has waited. Groups do not track this.
    pub ready_oldest: Option<Duration>,
}

/// The work that a queue has finished in about the last five minutes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Rates {
    /// The time that the counts cover.
    pub period: Duration,
    /// The messages that completed.
    pub completed: u64,
    /// The messages that ran out of attempts.
    pub failed: u64,
    /// The unsuccessful attempts, including those that are retried.
    pub failed_attempts: u64,
}

/// A kind of row in an overview.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum OverviewKind {
    /// A consumer group.
    Group,
    /// A job queue.
    JobQueue,
    /// A plain queue.
    Queue,
}

/// Arguments of [`EvidenceCommand::Overview`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct OverviewQuery {
    /// Only names that contain this, ignoring ASCII case.
    pub search: Box<str>,
    /// Only this kind.
    pub kind: Option<OverviewKind>,
    /// Only those that need attention.
    pub attention_only: bool,
    /// Only those whose work is stuck or failing now.
    pub urgent_only: bool,
    /// Sorts by what is urgent now, instead of by what needs attention.
    pub urgent_first: bool,
    /// Omits the queues that only serve work pools, unless they are urgent.
    pub exclude_internal: bool,
    /// The number of matches to skip.
    pub offset: usize,
    /// The most to return. Range: 1 to 1,000.
    pub limit: usize,
}

/// Sums over the queues that an overview matches.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct OverviewTotals {
    /// Queues and groups.
    pub queues: u64,
    /// Those that need attention.
    pub attention: u64,
    /// Those whose work is stuck or failing now.
    pub urgent: u64,
    /// Ready messages.
    pub ready: u64,
    /// Delayed messages.
    pub delayed: u64,
    /// The jobs among those that wait for a signal or a call.
    pub waiting: u64,
    /// Leased messages.
    pub leased: u64,
    /// Dead letters and failed jobs.
    pub dead: u64,
}

/// A page of queues and groups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Overview {
    /// The page.
    pub items: Vec<Health>,
    /// The number of queues and groups that match.
    pub matched: usize,
    /// The number that were examined.
    pub examined: usize,
    /// Whether every queue and group was examined.
    pub complete: bool,
    /// Sums over those that match the search and kind, whether or not they need attention.
    pub totals: OverviewTotals,
    /// Sums over the page for each of the last 30 minutes, oldest first.
    pub throughput: Vec<(Timestamp, crate::job::statistics::Throughput)>,
}
