//! Sets of settings, and optional values for them. Their JSON is part of the storage format.

use std::collections::BTreeMap;
use std::ops::{BitAnd, BitOr, Sub};

use serde::{Deserialize, Serialize};

use crate::job::model::row::is_default;
use crate::job::model::settings::present;
use crate::job::{CircuitBreaker, JobOptions, JobQueueChange, JobQueueRow, JobSettings, Policy, RateLimit};

/// Values for some of a queue's settings. `Some(None)` clears one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "JobQueueChange and NewJob document each field")]
pub struct QueueOptions {
    #[serde(skip_serializing_if = "is_default")]
    pub job: JobOptions,
    #[serde(skip_serializing_if = "is_default")]
    pub priority: Option<i32>,
    #[serde(skip_serializing_if = "is_default")]
    pub policy: Option<Policy>,
    #[serde(skip_serializing_if = "is_default")]
    pub fair: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub tier_weights: Option<BTreeMap<Box<str>, u32>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    pub concurrency_max: Option<Option<u32>>,
    /// With whether it skips resumes, as is the next.
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    pub rate_limit: Option<Option<(RateLimit, bool)>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    pub group_rate_limit: Option<Option<(RateLimit, bool)>>,
    #[serde(skip_serializing_if = "is_default")]
    pub warning_size: Option<u64>,
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    pub limit: Option<Option<Box<str>>>,
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    pub circuit_breaker: Option<Option<CircuitBreaker>>,
}

macro_rules! settings {
    ($($setting:ident $word:literal $($field:ident).+,)*) => {
        /// A field of [`QueueOptions`].
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Setting {
            $(#[doc = $word] $setting,)*
        }

        impl Setting {
            /// Every setting.
            pub const ALL: &[Self] = &[$(Self::$setting),*];

            /// Returns its name in the HTTP API.
            #[must_use]
            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$setting => $word,)*
                }
            }
        }

        impl QueueOptions {
            pub(super) fn differences(&self, other: &Self) -> SettingSet {
                SettingSet($((u32::from(self.$($field).+ != other.$($field).+) << Setting::$setting as u32))|*)
            }

            /// Returns these options with some settings as in `other`.
            pub(super) fn with(mut self, settings: SettingSet, other: &Self) -> Self {
                $(if settings.contains(Setting::$setting) {
                    self.$($field).+.clone_from(&other.$($field).+);
                })*
                self
            }
        }
    };
}

// A setting's position is stored, so add new ones at the end.
settings! {
    Priority "priority" priority,
    RetryLimit "retry_limit" job.retry_limit,
    RetryDelay "retry_delay" job.retry_delay,
    RetryBackoff "retry_backoff" job.retry_backoff,
    RetryDelayMax "retry_delay_max" job.retry_delay_max,
    ExpireIn "expire_in" job.expire_in,
    Retention "retention" job.retention,
    DeleteAfter "delete_after" job.delete_after,
    Heartbeat "heartbeat" job.heartbeat,
    DeadLetter "dead_letter" job.dead_letter,
    RetryFactorPermille "retry_factor_permille" job.retry_factor_permille,
    OnComplete "on_complete" job.on_complete,
    RerunLost "rerun_lost" job.rerun_lost,
    Policy "policy" policy,
    Fair "fair" fair,
    TierWeights "tier_weights" tier_weights,
    ConcurrencyMax "concurrency_max" concurrency_max,
    RateLimit "rate_limit" rate_limit,
    GroupRateLimit "group_rate_limit" group_rate_limit,
    WarningSize "warning_size" warning_size,
    OnFailure "on_failure" job.on_failure,
    OnFailureTask "on_failure_task" job.on_failure_task,
    Cost "cost" job.cost,
    Limit "limit" limit,
    CircuitBreaker "circuit_breaker" circuit_breaker,
    DeleteFailedAfter "delete_failed_after" job.delete_failed_after,
}

/// A set of settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SettingSet(u32);

impl SettingSet {
    /// The settings that decide a job's entries.
    pub(super) const KIND: Self = Self(1 << Setting::Policy as u32 | 1 << Setting::Fair as u32);

    /// Returns the set of these settings.
    pub fn of(settings: impl IntoIterator<Item = Setting>) -> Self {
        Self(settings.into_iter().fold(0, |bits, setting| bits | 1 << setting as u32))
    }

    /// Returns whether it has a setting.
    #[must_use]
    pub fn contains(self, setting: Setting) -> bool {
        self.0 & 1 << setting as u32 != 0
    }

    /// Iterates over its settings.
    pub fn iter(self) -> impl Iterator<Item = Setting> {
        Setting::ALL.iter().copied().filter(move |setting| self.contains(*setting))
    }
}

impl BitAnd for SettingSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for SettingSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Sub for SettingSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl QueueOptions {
    /// Returns the values that a change gives.
    #[must_use]
    pub fn of_change(change: &JobQueueChange) -> Self {
        Self {
            job: change.options.clone(),
            priority: None,
            policy: None,
            fair: change.fair,
            tier_weights: change.tier_weights.clone(),
            concurrency_max: change.concurrency_max,
            rate_limit: change.rate_limit.map(|limit| limit.zip(Some(change.rate_skips_resumes))),
            group_rate_limit: change
                .group_rate_limit
                .map(|limit| limit.zip(Some(change.group_rate_skips_resumes))),
            warning_size: change.warning_size,
            limit: change.limit.clone(),
            circuit_breaker: change.circuit_breaker,
        }
    }

    /// Returns the change that gives a queue these limits and weights.
    pub(super) fn to_limits(&self) -> JobQueueChange {
        let limit = |rate: Option<(RateLimit, bool)>| rate.map(|(limit, _)| limit);
        JobQueueChange {
            warning_size: self.warning_size,
            limit: self.limit.clone(),
            circuit_breaker: self.circuit_breaker,
            concurrency_max: self.concurrency_max,
            rate_limit: self.rate_limit.map(limit),
            group_rate_limit: self.group_rate_limit.map(limit),
            rate_skips_resumes: matches!(self.rate_limit, Some(Some((_, true)))),
            group_rate_skips_resumes: matches!(self.group_rate_limit, Some(Some((_, true)))),
            tier_weights: self.tier_weights.clone(),
            ..JobQueueChange::default()
        }
    }

    pub(super) fn of_settings(settings: &JobSettings) -> Self {
        let job = JobOptions {
            retry_limit: Some(settings.retry_limit),
            retry_delay: Some(settings.retry_delay),
            retry_backoff: Some(settings.retry_backoff),
            retry_delay_max: Some(settings.retry_delay_max),
            expire_in: Some(settings.expire_in),
            retention: Some(settings.retention),
            delete_after: Some(settings.delete_after),
            heartbeat: Some(settings.heartbeat),
            dead_letter: Some(settings.dead_letter.clone()),
            retry_factor_permille: Some(settings.retry_factor_permille),
            on_complete: Some(settings.on_complete.clone()),
            rerun_lost: Some(settings.rerun_lost),
            on_failure: Some(settings.on_failure.clone()),
            on_failure_task: Some(settings.on_failure_task.clone()),
            cost: Some(settings.cost),
            delete_failed_after: Some(settings.delete_failed_after),
        };
        Self { job, ..Self::default() }
    }

    /// Returns all the settings of a queue.
    pub(super) fn of_queue(row: &JobQueueRow, concurrency_max: Option<u32>) -> Self {
        let kind = row.next_kind();
        Self {
            policy: Some(kind.policy),
            fair: Some(kind.fair),
            tier_weights: Some(row.tier_weights.clone()),
            concurrency_max: Some(concurrency_max),
            rate_limit: Some(row.rate_limit.zip(Some(row.rate_skips_resumes))),
            group_rate_limit: Some(row.group_rate_limit.zip(Some(row.group_rate_skips_resumes))),
            warning_size: Some(row.warning_size),
            limit: Some(row.limit.clone()),
            circuit_breaker: Some(row.circuit_breaker),
            ..Self::of_settings(&row.settings)
        }
    }

    /// Returns the settings that have a value.
    pub(super) fn given(&self) -> SettingSet {
        self.differences(&Self::default())
    }

    pub(super) fn only(&self, settings: SettingSet) -> Self {
        Self::default().with(settings, self)
    }
}
