//! Named limits on the rate and concurrency of jobs, which several job queues share.

use std::time::{Duration, SystemTime};

use hyper::Method;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::limits::hold_body;
use super::{HeldGroup, Hold, Jobs};
use crate::call::Call;
use crate::error::Error;
use crate::wire;

/// The maximum total [cost](super::JobOptions::cost) of the jobs that start in a sliding window, and the
/// maximum number that are active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitSettings {
    /// The total cost. Range: 1 to 10^12.
    pub max: u64,
    /// The length of the window. Range: 1 s to 31 days.
    #[serde(with = "wire::some_duration")]
    pub per: Duration,
    /// Whether each group has its own window. Jobs without a group share one. Default: `false`.
    pub per_group: bool,
    /// Whether the limit applies to a job that resumes between its steps. Default: `true`.
    pub count_resumes: bool,
    /// The maximum number of active jobs in all its queues. `None` keeps the stored one, and `Some(None)` clears it.
    #[serde(default, deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<Option<u32>>,
    /// The same for each group. It does not apply to jobs without a group.
    #[serde(default, deserialize_with = "wire::present", skip_serializing_if = "Option::is_none")]
    pub group_concurrency: Option<Option<u32>>,
}

impl LimitSettings {
    /// Allows a total cost of `max` in any window of the length `per`.
    pub fn new(max: u64, per: Duration) -> Self {
        Self { max, per, per_group: false, count_resumes: true, concurrency: None, group_concurrency: None }
    }

    /// Returns settings without a rate, to which you add a concurrency. The largest rate stands for none.
    pub fn without_rate() -> Self {
        Self::new(1_000_000_000_000, Duration::from_secs(1))
    }

    /// Returns whether it limits the rate.
    pub fn has_rate(&self) -> bool {
        let none = Self::without_rate();
        let has_concurrency = self.concurrency.flatten().or(self.group_concurrency.flatten()).is_some();
        !has_concurrency || (self.max, self.per) != (none.max, none.per)
    }
}

/// A named limit as returned by the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Limit {
    /// Its name.
    pub name: String,
    /// Its maximum and window.
    #[serde(flatten)]
    pub settings: LimitSettings,
    /// The number of its active jobs, if it has a concurrency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active: Option<u64>,
    /// The IDs of the queues that use it.
    pub queues: Vec<String>,
    /// The total cost in the current window. Per group, that of the fullest.
    pub used: u64,
    /// Per group, the fullest groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<LimitGroup>,
    /// When its current hold ends.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub held_until: Option<SystemTime>,
    /// The first 100 held groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_groups: Vec<HeldGroup>,
}

/// A group's use of a limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitGroup {
    /// The group.
    pub id: String,
    /// The total cost in its current window.
    pub used: u64,
}

/// Named limits. Methods that need an existing one fail with `limit_not_found`.
impl Jobs {
    /// Creates a limit, or replaces its settings. The starts in its window still count.
    pub async fn set_limit(&self, name: &str, settings: &LimitSettings) -> Result<Limit, Error> {
        self.idempotent(Call::unkeyed(Method::PUT, &self.limit_path(name)).json(settings)).await
    }

    /// Returns a limit with its current use.
    pub async fn get_limit(&self, name: &str) -> Result<Limit, Error> {
        self.client.fetch(Call::get(&self.limit_path(name))).await
    }

    /// Returns all limits, sorted by name.
    pub async fn list_limits(&self) -> Result<Vec<Limit>, Error> {
        self.client.fetch_all(&self.client.collection_path("limits"), "limits").await
    }

    /// Deletes a limit.
    ///
    /// # Errors
    /// `invalid_state` while a queue uses it.
    pub async fn delete_limit(&self, name: &str) -> Result<(), Error> {
        self.at_most_once::<IgnoredAny>(Call::unkeyed(Method::DELETE, &self.limit_path(name))).await.map(drop)
    }

    /// Holds all queues that use a limit, or only one `group` in them. A `hold` of `None` ends that hold.
    pub async fn set_limit_hold(
        &self,
        name: &str,
        group: Option<&str>,
        hold: Option<Hold>,
    ) -> Result<Limit, Error> {
        let mut body = hold_body(hold);
        if let Some(group) = group {
            body["group_id"] = group.into();
        }
        self.idempotent(Call::harmless(&format!("{}:hold", self.limit_path(name))).json(&body)).await
    }

    fn limit_path(&self, name: &str) -> String {
        self.client.member_path("limits", name)
    }
}
