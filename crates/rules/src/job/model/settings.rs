//! Queue policies and the settings that each job copies from its queue.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use crate::job::model::row::is_default;

const RETRY_LIMIT: u32 = 2;
// The default durations, in seconds.
const EXPIRE_IN: u64 = 15 * 60;
const RETENTION: u64 = 14 * 24 * 3600;
const DELETE_AFTER: u64 = 7 * 24 * 3600;

/// A duration in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Span(pub u64);

impl Span {
    /// No time.
    pub const ZERO: Self = Self(0);

    /// Creates a span of whole seconds.
    #[must_use]
    pub const fn seconds(seconds: u64) -> Self {
        Self(seconds * 1_000)
    }

    /// Converts it to a `Duration`.
    #[must_use]
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl From<Duration> for Span {
    fn from(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The restriction on jobs that share a singleton key. Jobs without a key share the empty key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Policy {
    /// No restriction.
    #[default]
    Standard,
    /// At most one created job.
    Short,
    /// At most one active job.
    Singleton,
    /// At most one job in each of the states created, retry and active.
    Stately,
    /// At most one job that is created, in retry or active.
    Exclusive,
    /// Jobs run in order. One that is active, in retry or failed holds back the others.
    KeyStrictFifo,
}

impl Policy {
    /// Every policy.
    pub const ALL: [Self; 6] =
        [Self::Standard, Self::Short, Self::Singleton, Self::Stately, Self::Exclusive, Self::KeyStrictFifo];

    /// Returns the policy's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Standard => "standard",
            Self::Short => "short",
            Self::Singleton => "singleton",
            Self::Stately => "stately",
            Self::Exclusive => "exclusive",
            Self::KeyStrictFifo => "key_strict_fifo",
        }
    }
}

/// A job's concurrency key. Each fetch states how many jobs of one group may be active.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobGroup {
    /// The group, such as a tenant.
    pub id: Box<str>,
    /// Selects one of the fetch's limits. Default: its default limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<Box<str>>,
}

/// Retry, expiry and retention settings. A job copies its queue's when it is sent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobSettings {
    /// The number of retries after the first attempt. Default: 2.
    pub retry_limit: u32,
    /// The delay before a retry. Default: 0.
    pub retry_delay: Span,
    /// Whether the delay doubles with each retry, with up to 100% jitter added. Default: `false`.
    pub retry_backoff: bool,
    /// The longest delay with backoff, after jitter. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_delay_max: Option<Span>,
    /// How long an attempt may take. Range: 1 s to 14 days. Default: 15 minutes.
    pub expire_in: Span,
    /// How long a job may wait after its start time before it is deleted. Default: 14 days.
    pub retention: Span,
    /// How long a finished job is kept, or 0 to keep it forever. Default: 7 days.
    pub delete_after: Span,
    /// The longest time between an active job's heartbeats. Range: 1 s to 14 days. Default: none are required.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Span>,
    /// The job queue that receives a copy of a failed job. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<Box<str>>,
    /// Replaces `retry_backoff`: each retry's delay is this multiple of the last, in thousandths, times a random
    /// factor from 0.5 to 1.5. It is capped at `retry_delay_max`, or a day. Range: 1,000 to 1,000,000. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_factor_permille: Option<u32>,
    /// The job queue that receives a copy when the job completes, fails for good or is cancelled. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_complete: Option<Box<str>>,
    /// Whether a missed heartbeat reruns the job without using an attempt, up to 10 times in a row. It suits work
    /// that commits with its completion. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rerun_lost: bool,
    /// The job queue that receives a copy when the job fails for good, is cancelled or expires. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Box<str>>,
    /// Replaces the `task` in that copy's payload. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure_task: Option<Box<str>>,
    /// What a start adds to its queue's named limit. Range: 0 to 10^12. Default: none, which counts as 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cost: Option<u64>,
    /// Replaces `delete_after` for a job that has failed or was cancelled. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete_failed_after: Option<Span>,
}

impl Default for JobSettings {
    fn default() -> Self {
        Self {
            retry_limit: RETRY_LIMIT,
            retry_delay: Span::ZERO,
            retry_backoff: false,
            retry_delay_max: None,
            expire_in: Span::seconds(EXPIRE_IN),
            retention: Span::seconds(RETENTION),
            delete_after: Span::seconds(DELETE_AFTER),
            heartbeat: None,
            dead_letter: None,
            retry_factor_permille: None,
            on_complete: None,
            rerun_lost: false,
            on_failure: None,
            on_failure_task: None,
            cost: None,
            delete_failed_after: None,
        }
    }
}

/// A job's stored settings, without those that have their default. The defaults are therefore part of the storage
/// format, and the SQL views repeat them.
#[derive(Serialize, Deserialize)]
#[serde(remote = "JobSettings", default = "JobSettings::default")]
pub(in crate::job) struct SparseSettings {
    #[serde(skip_serializing_if = "is_retry_limit")]
    retry_limit: u32,
    #[serde(skip_serializing_if = "is_default")]
    retry_delay: Span,
    #[serde(skip_serializing_if = "is_default")]
    retry_backoff: bool,
    #[serde(skip_serializing_if = "is_default")]
    retry_delay_max: Option<Span>,
    #[serde(skip_serializing_if = "lasts::<EXPIRE_IN>")]
    expire_in: Span,
    #[serde(skip_serializing_if = "lasts::<RETENTION>")]
    retention: Span,
    #[serde(skip_serializing_if = "lasts::<DELETE_AFTER>")]
    delete_after: Span,
    #[serde(skip_serializing_if = "is_default")]
    heartbeat: Option<Span>,
    #[serde(skip_serializing_if = "is_default")]
    dead_letter: Option<Box<str>>,
    #[serde(skip_serializing_if = "is_default")]
    retry_factor_permille: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    on_complete: Option<Box<str>>,
    #[serde(skip_serializing_if = "is_default")]
    rerun_lost: bool,
    #[serde(skip_serializing_if = "is_default")]
    on_failure: Option<Box<str>>,
    #[serde(skip_serializing_if = "is_default")]
    on_failure_task: Option<Box<str>>,
    #[serde(skip_serializing_if = "is_default")]
    cost: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    delete_failed_after: Option<Span>,
}

fn is_retry_limit(limit: &u32) -> bool {
    *limit == RETRY_LIMIT
}

fn lasts<const SECONDS: u64>(span: &Span) -> bool {
    *span == Span::seconds(SECONDS)
}

/// Overrides of the [`JobSettings`] with the same names. `None` keeps a setting and `Some(None)` clears it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[allow(missing_docs, reason = "JobSettings documents each field")]
pub struct JobOptions {
    pub retry_limit: Option<u32>,
    pub retry_delay: Option<Span>,
    pub retry_backoff: Option<bool>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub retry_delay_max: Option<Option<Span>>,
    pub expire_in: Option<Span>,
    pub retention: Option<Span>,
    pub delete_after: Option<Span>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Option<Span>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<Option<Box<str>>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub retry_factor_permille: Option<Option<u32>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub on_complete: Option<Option<Box<str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rerun_lost: Option<bool>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<Option<Box<str>>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub on_failure_task: Option<Option<Box<str>>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub cost: Option<Option<u64>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub delete_failed_after: Option<Option<Span>>,
}

/// Distinguishes a null field from a missing one.
pub(in crate::job) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

impl JobOptions {
    /// Returns its `on_failure` queue, unless that is the queue `name` itself, with another task.
    pub(in crate::job) fn other_failure_queue(&self, name: &str) -> Option<&str> {
        let has_task = matches!(self.on_failure_task, Some(Some(_)));
        self.on_failure.as_ref()?.as_deref().filter(|target| *target != name || !has_task)
    }

    /// Returns `base` with these overrides. Turning on backoff without a delay sets the delay to 1 s.
    #[must_use]
    pub fn over(&self, base: &JobSettings) -> JobSettings {
        let needs_delay = self.retry_backoff == Some(true) && base.retry_delay == Span::ZERO;
        let inherited_delay = if needs_delay { Span::seconds(1) } else { base.retry_delay };
        JobSettings {
            retry_limit: self.retry_limit.unwrap_or(base.retry_limit),
            retry_delay: self.retry_delay.unwrap_or(inherited_delay),
            retry_backoff: self.retry_backoff.unwrap_or(base.retry_backoff),
            retry_delay_max: self.retry_delay_max.unwrap_or(base.retry_delay_max),
            expire_in: self.expire_in.unwrap_or(base.expire_in),
            retention: self.retention.unwrap_or(base.retention),
            delete_after: self.delete_after.unwrap_or(base.delete_after),
            heartbeat: self.heartbeat.unwrap_or(base.heartbeat),
            dead_letter: self.dead_letter.as_ref().unwrap_or(&base.dead_letter).clone(),
            retry_factor_permille: self.retry_factor_permille.unwrap_or(base.retry_factor_permille),
            on_complete: self.on_complete.as_ref().unwrap_or(&base.on_complete).clone(),
            rerun_lost: self.rerun_lost.unwrap_or(base.rerun_lost),
            on_failure: self.on_failure.as_ref().unwrap_or(&base.on_failure).clone(),
            on_failure_task: self.on_failure_task.as_ref().unwrap_or(&base.on_failure_task).clone(),
            cost: self.cost.unwrap_or(base.cost),
            delete_failed_after: self.delete_failed_after.unwrap_or(base.delete_failed_after),
        }
    }
}
