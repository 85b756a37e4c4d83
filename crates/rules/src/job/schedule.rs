//! Schedules. Their JSON is part of the storage format, and the SQL views read it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::model::row::is_default;
use crate::job::{JobId, JobState, NewJob, Span};
use crate::time::Timestamp;

pub(crate) mod manage;
pub(crate) mod occurrences;

/// The definition of a schedule.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NewSchedule {
    /// Distinguishes the schedules of one queue. Default: empty.
    pub key: Box<str>,
    /// A cron expression or an RFC 5545 recurrence rule.
    pub expression: Box<str>,
    /// An IANA time zone, such as `UTC`.
    pub time_zone: Box<str>,
    /// Whether to send one job for occurrences that were missed by more than 60 s. Default: `false`.
    pub catch_up: bool,
    /// Whether each occurrence that is at most 60 s late sends a job, instead of only the latest. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub every_occurrence: bool,
    /// Allows one job in each window of this length, aligned to the Unix epoch. Default: 0, for no limit.
    pub min_interval: Span,
    /// Also sends an occurrence up to this far in the past. Range: 0 to 60 s. Default: 0.
    pub look_back: Span,
    /// The job to send. It has no ID, and at most 256 KiB of data.
    pub job: NewJob,
    /// Data for clients; at most 16 KiB.
    pub annotations: BTreeMap<String, String>,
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
    /// When it was paused. It then has no next occurrence.
    #[serde(default, skip_serializing_if = "is_default")]
    pub paused_at: Option<Timestamp>,
    /// When it was last resumed. A look-back ends there.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resumed_at: Option<Timestamp>,
    /// Its last 10 occurrences, newest first. Those that one outage missed appear as one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recent: Vec<Occurrence>,
}

/// A past occurrence of a schedule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Occurrence {
    /// Its time.
    pub at: Timestamp,
    /// What became of it.
    pub outcome: OccurrenceOutcome,
}

/// The result of an occurrence.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OccurrenceOutcome {
    /// It sent this job, which has finished if it has a state.
    Sent(JobId, Option<JobState>),
    /// It sent no job.
    Skipped(SkipReason),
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
            own.last_at = sent_at;
            own.skipped = Some(Skipped { count: 1, last_at, reason: None });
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
    /// Another job held the deduplication key of its job.
    DuplicateKey,
}

impl SkipReason {
    /// Returns the reason's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::DuplicateKey => "duplicate_key",
            Self::Missed => "missed",
            Self::Policy => "policy",
            Self::Throttled => "throttled",
        }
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
                paused_at: None,
                resumed_at: None,
                recent: Vec::new(),
            };
            let row = ScheduleRow::upgraded(ScheduleRow::upgraded(Arc::new(row)));
            let skipped = row.skipped.map_or(0, |skipped| skipped.count);
            assert_eq!((row.last_at, row.handled_at(), skipped), (last_at, Some(at(60)), count));
        }
    }
}
