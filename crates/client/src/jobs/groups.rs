//! The groups that have jobs in a queue.

use serde::{Deserialize, Serialize};

use super::Jobs;
use crate::call::Call;
use crate::error::Error;

/// The jobs of one group in a queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobGroupStatus {
    /// The group.
    pub id: String,
    /// The number of jobs in the states created and retry.
    pub queued_count: u64,
    /// The number of queued jobs that are neither deferred nor blocked.
    pub ready_count: u64,
    /// The number of active jobs.
    pub active_count: u64,
    /// The longest wait among its next ready jobs, in seconds, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_oldest_seconds: Option<f64>,
}

/// One page of groups.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct JobGroupPage {
    /// The groups, the largest backlog first.
    pub groups: Vec<JobGroupStatus>,
    /// Whether the queue has over 100,000 groups, so that only the first by ID were compared.
    pub truncated: bool,
    /// The token for the next page; empty on the last page.
    pub next_page_token: String,
}

impl Jobs {
    /// Returns up to `page_size` groups that have queued or active jobs. The first page has an empty token.
    pub async fn list_groups(
        &self,
        queue: &str,
        page_size: u32,
        page_token: &str,
    ) -> Result<JobGroupPage, Error> {
        let call = Call::get(&format!("{}/groups", self.path(queue)));
        self.client
            .fetch(call.query("page_size", &page_size.to_string()).query("page_token", page_token))
            .await
    }
}
