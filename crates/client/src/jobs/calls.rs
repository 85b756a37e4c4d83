//! The calls that a job has made, and the outcomes of their children.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{JobReference, Jobs};
use crate::call::Call;
use crate::error::Error;
use crate::wire;
use crate::words::words;

words! {
    /// The state of a call's child.
    ChildState {
        /// It has not ended.
        Pending "pending",
        /// It completed.
        Completed "completed",
        /// It failed for good.
        Failed "failed",
        /// It was cancelled.
        Cancelled "cancelled",
        /// Its retention ended while it was queued.
        Expired "expired",
        /// It or its queue was deleted before it finished.
        Deleted "deleted",
        /// In a query, any ending other than completion.
        Unsuccessful "unsuccessful",
    }
}

/// The progress of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobCall {
    /// The number of its children.
    pub total: u32,
    /// The children that a worker has sent since it last opened the call.
    pub started: u32,
    /// The children that completed.
    pub completed: u32,
    /// The children that ended otherwise.
    pub failed: u32,
    /// Whether its children are never cancelled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detached: bool,
    /// The child at position 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub child: Option<JobReference>,
    /// Why an output was not kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The call that created a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobCaller {
    /// The parent's queue.
    pub queue: String,
    /// The parent's ID.
    pub id: String,
    /// The call's name.
    pub name: String,
    /// The number of the job's ancestors.
    pub depth: u32,
}

/// A pending child on the path from a waiting job to the descendant that holds it up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CallLink {
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: String,
    /// The name of the call that awaits it.
    pub name: String,
}

/// The outcome of a call's child.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobChild {
    /// Its position in the call, from 0.
    pub index: u32,
    /// Its queue.
    pub queue: String,
    /// Its ID.
    pub id: String,
    /// How it ended, unless it is pending.
    pub state: ChildState,
    /// Its result or error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<Box<RawValue>>,
    /// Why its output was not kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_error: Option<String>,
    /// Whether the call did not create it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub existing: bool,
    /// When it was created.
    #[serde(with = "wire::time")]
    pub start_time: SystemTime,
    /// When it ended.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub end_time: Option<SystemTime>,
}

/// The filter and page of [`Jobs::call_children`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ChildQuery {
    /// Only children in this state.
    pub state: Option<ChildState>,
    /// The maximum number of children, 1 to 1,000. Default: 1,000.
    pub page_size: Option<u32>,
    /// The `next_page_token` of the previous page.
    pub page_token: String,
}

/// One page of a call's children. A short or empty page is not necessarily the last.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobChildPage {
    /// The children, by position.
    pub children: Vec<JobChild>,
    /// The token for the next page; empty on the last page.
    pub next_page_token: String,
}

impl Jobs {
    /// Returns a page of the children of the call whose step has this `number`.
    pub async fn call_children(
        &self,
        queue: &str,
        id: &str,
        number: u32,
        query: &ChildQuery,
    ) -> Result<JobChildPage, Error> {
        let call = Call::get(&format!("{}/steps/{number}/children", self.job_path(queue, id)))
            .query_option("state", query.state.as_ref().map(ChildState::as_str))
            .query_option("page_size", query.page_size.map(|size| size.to_string()).as_deref())
            .query("page_token", &query.page_token);
        self.client.fetch(call).await
    }
}
