//! Dead letters and failed jobs, grouped by their last error.

use std::time::SystemTime;

use hyper::Method;
use serde::{Deserialize, Serialize};

use crate::call::{BULK_RESPONSE_TIMEOUT, Call};
use crate::client::Client;
use crate::error::Error;
use crate::source::Source;
use crate::wire;

/// Options for grouping failures.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailureQuery {
    /// How many failures to examine, oldest first. Range: 1 to 10,000. Default: 1,000.
    pub limit: Option<u32>,
    /// Returns only this group, with up to 100 of its messages instead of 5. Default: all groups.
    pub error_id: Option<String>,
}

/// Failures grouped by error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Failures {
    /// Up to 100 groups, largest first.
    pub groups: Vec<FailureGroup>,
    /// The number of groups, including those that are not listed.
    pub group_count: u64,
    /// The number of messages examined.
    pub examined_count: u64,
    /// Whether all failures were examined.
    pub complete: bool,
    /// The number of dead letters.
    pub dead_letter_count: u64,
    /// When they were examined. Pass it as [`FailureSelection::end_time`] to leave later failures alone.
    #[serde(with = "wire::time")]
    pub time: SystemTime,
}

/// The examined failures that have the same error, apart from numbers and IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailureGroup {
    /// The ID that selects this group.
    pub error_id: String,
    /// The error's first line with numbers and IDs masked, if an error was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of failures.
    pub count: u64,
    /// When the first failed.
    #[serde(with = "wire::time")]
    pub first_time: SystemTime,
    /// When the last failed.
    #[serde(with = "wire::time")]
    pub last_time: SystemTime,
    /// The full text of the latest error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The first of its messages.
    pub messages: Vec<FailedMessage>,
}

/// A member of a [`FailureGroup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedMessage {
    /// The message's ID.
    pub message_id: String,
    /// The job's UUID, if it is a job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_id: Option<String>,
    /// When it failed.
    #[serde(with = "wire::time")]
    pub time: SystemTime,
}

/// The failures to retry or delete. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FailureSelection {
    /// Selects the failures of one [`FailureGroup`], including those that were not examined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_id: Option<String>,
    /// Selects those that failed at or before this time. Default: now.
    #[serde(with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub end_time: Option<SystemTime>,
}

/// The result of retrying or deleting failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailuresAffected {
    /// The number of failures retried or deleted.
    pub affected_count: u64,
    /// The number selected but left unchanged.
    pub skipped_count: u64,
}

/// Failures of a queue, a job queue or a whole consumer group. In a dead-letter queue they include the waiting
/// messages that arrived as dead letters. A retry or delete takes no idempotency key, so the client does not repeat
/// it after an unknown outcome.
impl Client {
    /// Groups the oldest failures by their last error.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`.
    pub async fn list_failures(
        &self,
        of: impl Into<Source>,
        query: &FailureQuery,
    ) -> Result<Failures, Error> {
        let call = Call::get(&format!("{}/failures", self.source_path(&of.into())?))
            .query_option("limit", query.limit.map(|limit| limit.to_string()).as_deref())
            .query_option("error_id", query.error_id.as_deref());
        self.fetch(call).await
    }

    /// Replays dead letters in place, returns moved ones to their source, or retries failed jobs.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`.
    pub async fn retry_failures(
        &self,
        of: impl Into<Source>,
        which: &FailureSelection,
    ) -> Result<FailuresAffected, Error> {
        self.change_failures(&of.into(), "retry", which).await
    }

    /// Deletes failures permanently.
    ///
    /// # Errors
    /// `queue_not_found`, `group_not_found`.
    pub async fn delete_failures(
        &self,
        of: impl Into<Source>,
        which: &FailureSelection,
    ) -> Result<FailuresAffected, Error> {
        self.change_failures(&of.into(), "delete", which).await
    }

    async fn change_failures(
        &self,
        of: &Source,
        verb: &str,
        which: &FailureSelection,
    ) -> Result<FailuresAffected, Error> {
        let path = format!("{}/failures:{verb}", self.source_path(of)?);
        self.jobs()
            .at_most_once(Call::unkeyed(Method::POST, &path).json(which).within(BULK_RESPONSE_TIMEOUT))
            .await
    }
}
