//! The stored rows of jobs, job queues and schedules. Their JSON is part of the storage format, and the SQL views
//! read it: add fields with defaults, and never rename one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{JobGroup, JobId, JobSettings, NewSchedule, Policy, Span};
use crate::id::{QueueNumber, Sequence};
use crate::row::{DeliveryRow, DeliveryState};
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

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The part of a job that its delivery does not hold. An ordinary fetch or completion leaves it unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JobRow {
    /// The ID.
    pub id: JobId,
    /// Its message and delivery. Replacing the payload replaces both.
    pub delivery: Sequence,
    /// The singleton key.
    #[serde(skip_serializing_if = "is_default")]
    pub key: Option<Box<str>>,
    /// The start of the throttle window that it occupies.
    #[serde(skip_serializing_if = "is_default")]
    pub throttled_at: Option<Timestamp>,
    /// The concurrency key.
    #[serde(skip_serializing_if = "is_default")]
    pub group: Option<JobGroup>,
    /// Its settings.
    pub settings: JobSettings,
    /// The earliest time of its next attempt.
    pub start_at: Timestamp,
    /// When it is deleted if it is still waiting. For a blocked job this is postponed while a parent can complete.
    pub keep_until: Timestamp,
    /// Whether it waits in the retry state instead of created.
    #[serde(skip_serializing_if = "is_default")]
    pub retrying: bool,
    /// Whether it was stopped while active, so that it is cancelled instead of running again.
    #[serde(skip_serializing_if = "is_default")]
    pub stopping: bool,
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
    /// The number of parents that have not completed.
    #[serde(skip_serializing_if = "is_default")]
    pub pending_parents: u32,
    /// Whether children are waiting for it.
    #[serde(skip_serializing_if = "is_default")]
    pub blocking: bool,
    /// The size of its output, which is a separate row; 0 if it has none.
    #[serde(skip_serializing_if = "is_default")]
    pub output_bytes: u64,
    /// The job of which it is a dead letter or a notification.
    #[serde(skip_serializing_if = "is_default")]
    pub source: Option<Box<Source>>,
    /// The first job in its chain of dead letters and redrives.
    #[serde(skip_serializing_if = "is_default")]
    pub root: Option<JobId>,
    /// The job that continues it, while it is failed.
    #[serde(skip_serializing_if = "is_default")]
    pub successor: Option<Box<Successor>>,
}

impl JobRow {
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
    /// Its retry count when it ended.
    pub retry_count: u32,
    /// The size of its output, which is a separate row; 0 if it had none.
    pub output_bytes: u64,
    /// Whether that job has been retried, so that this dead letter cannot be redriven.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retried: bool,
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
    /// The policy, which never changes.
    pub policy: Policy,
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

/// A schedule and its progress.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduleRow {
    /// The name of the queue that receives its jobs.
    pub queue: Box<str>,
    /// Its definition.
    pub spec: NewSchedule,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last replaced.
    pub updated_at: Timestamp,
    /// The last occurrence that sent a job.
    pub last_at: Option<Timestamp>,
    /// The next occurrence, if there is one.
    pub next_at: Option<Timestamp>,
    /// The last job that it sent.
    pub last_job: Option<JobId>,
    /// The occurrences that sent no job.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: Option<Skipped>,
}

/// Occurrences of a schedule that sent no job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Skipped {
    /// Their number.
    pub count: u64,
    /// The last of them.
    pub last_at: Timestamp,
    /// Why that one was skipped, unless version 0.2 skipped it.
    pub reason: Option<SkipReason>,
}

impl Skipped {
    pub(crate) fn sum(earlier: Option<Self>, later: Option<Self>) -> Option<Self> {
        let before = earlier.map_or(0, |earlier| earlier.count);
        later.map(|later| Self { count: before + later.count, ..later }).or(earlier)
    }
}

/// The reason an occurrence sent no job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SkipReason {
    /// No server handled it in time.
    Missed,
    /// The queue's policy refused its job.
    Policy,
    /// The throttle window of its job was taken.
    Throttled,
}

impl SkipReason {
    /// Returns the reason's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Missed => "missed",
            Self::Policy => "policy",
            Self::Throttled => "throttled",
        }
    }
}

impl ScheduleRow {
    /// Returns the last occurrence that sent a job or was skipped.
    #[must_use]
    pub fn handled_at(&self) -> Option<Timestamp> {
        self.last_at.max(self.skipped.map(|skipped| skipped.last_at))
    }

    /// Returns its size for the environment's byte quota.
    pub(crate) fn size_bytes(&self) -> u64 {
        let NewSchedule { key, expression, job, annotations, .. } = &self.spec;
        let annotations: usize = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        (key.len() + expression.len() + job.data.as_deref().map_or(0, str::len) + annotations) as u64
    }

    /// Corrects a row of version 0.2, which stored a skipped occurrence in `last_at` too. Such an occurrence is later
    /// than the time in the ID of the last job.
    pub(crate) fn upgraded(mut row: Arc<Self>) -> Arc<Self> {
        let sent_at = row.last_job.map(JobId::generated_at);
        if let Some(last_at) = row.last_at.filter(|last| Some(*last) > sent_at) {
            let own = Arc::make_mut(&mut row);
            (own.last_at, own.skipped) = (sent_at, Some(Skipped { count: 1, last_at, reason: None }));
        }
        row
    }

    /// Returns the ID of a queue's schedule. IDs sort by queue, then by key.
    #[must_use]
    pub fn id_of(queue: &str, key: &str) -> Box<str> {
        format!("{queue} {key}").into()
    }

    /// Returns this schedule's ID.
    #[must_use]
    pub fn id(&self) -> Box<str> {
        Self::id_of(&self.queue, &self.spec.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_that_was_stored_as_the_last_occurrence_is_not_shown_as_a_run() {
        let at = Timestamp::from_millis;
        for (sent, last_at, count) in
            [(None, None, 1), (Some(10), Some(at(10)), 1), (Some(61), Some(at(60)), 0)]
        {
            let row = ScheduleRow {
                queue: "q".into(),
                spec: NewSchedule::default(),
                created_at: at(0),
                updated_at: at(0),
                last_at: Some(at(60)),
                next_at: None,
                last_job: sent.map(|millis| JobId::first_at(at(millis))),
                skipped: None,
            };
            let row = ScheduleRow::upgraded(ScheduleRow::upgraded(Arc::new(row)));
            let skipped = row.skipped.map_or(0, |skipped| skipped.count);
            assert_eq!((row.last_at, row.handled_at(), skipped), (last_at, Some(at(60)), count));
        }
    }
}
