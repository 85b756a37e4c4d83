//! The settings of a named limit, and changes to them.

use serde::{Deserialize, Serialize};

use crate::job::Span;
use crate::job::limits::{CONCURRENCY_MAX, COST_MAX, RATE_WINDOW_MAX};
use crate::job::model::row::is_default;
use crate::job::request::check::{check_name, check_span};
use crate::outcome::Rejection;
use crate::queue::create::check_range;

/// The settings of a named limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LimitSettings {
    /// The most that the jobs which start in any window may cost. Range: 1 to 10^12.
    pub max: u64,
    /// The length of the window. Range: 1 s to 31 days.
    pub per: Span,
    /// Whether each group has its own window. Jobs without a group then share one.
    pub per_group: bool,
    /// Whether its rate counts the runs that continue an attempt.
    pub count_resumes: bool,
    /// The most active jobs in all its queues. Range: 1 to 1,000,000.
    #[serde(default, skip_serializing_if = "is_default")]
    pub concurrency: Option<u32>,
    /// The same for each group. It does not apply to jobs without a group.
    #[serde(default, skip_serializing_if = "is_default")]
    pub group_concurrency: Option<u32>,
}

impl LimitSettings {
    /// The largest rate, and no concurrency. Released clients need a rate in every response, so this one stands for none.
    pub const UNLIMITED: Self = Self {
        max: COST_MAX,
        per: Span::seconds(1),
        per_group: false,
        count_resumes: true,
        concurrency: None,
        group_concurrency: None,
    };

    /// Returns whether it limits the number of active jobs, in total or for each group.
    #[must_use]
    pub fn has_concurrency(&self) -> bool {
        self.concurrency.is_some() || self.group_concurrency.is_some()
    }

    /// Returns whether it counts starts.
    #[must_use]
    pub fn has_rate(&self) -> bool {
        !self.has_concurrency() || (self.max, self.per) != (Self::UNLIMITED.max, Self::UNLIMITED.per)
    }
}

/// New settings for a limit. Released clients know no concurrency, and must not remove one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitChange {
    /// The settings.
    pub settings: LimitSettings,
    /// Whether the stored `concurrency` stays instead.
    pub keeps_concurrency: bool,
    /// The same for `group_concurrency`.
    pub keeps_group_concurrency: bool,
}

impl From<LimitSettings> for LimitChange {
    fn from(settings: LimitSettings) -> Self {
        Self { settings, keeps_concurrency: false, keeps_group_concurrency: false }
    }
}

impl LimitChange {
    pub(in crate::job) fn check(&self, name: &str) -> Result<(), Rejection> {
        let LimitSettings { max, per, concurrency, group_concurrency, .. } = self.settings;
        check_name("name", name)?;
        check_range("max", max, 1, COST_MAX)?;
        check_span("per", Some(per), Span::seconds(1), RATE_WINDOW_MAX)?;
        check_range("concurrency", concurrency.unwrap_or(1), 1, CONCURRENCY_MAX)?;
        check_range("group_concurrency", group_concurrency.unwrap_or(1), 1, CONCURRENCY_MAX)
    }

    /// Returns the settings that result from applying it to stored ones.
    pub(in crate::job) fn over(&self, stored: Option<LimitSettings>) -> LimitSettings {
        let stored = stored.unwrap_or(LimitSettings::UNLIMITED);
        let mut settings = self.settings;
        if self.keeps_concurrency {
            settings.concurrency = stored.concurrency;
        }
        if self.keeps_group_concurrency {
            settings.group_concurrency = stored.group_concurrency;
        }
        settings
    }
}
