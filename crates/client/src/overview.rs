//! One list of an environment's queues, job queues and consumer groups, with those that need attention first.

use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::queue::Why;
use crate::words::words;

words! {
    /// The kind of an [`OverviewItem`].
    ItemKind {
        /// A plain queue.
        Queue "queue",
        /// A job queue.
        JobQueue "job_queue",
        /// A consumer group.
        Group "group",
    }
}

words! {
    /// A reason to look at a queue or group.
    Attention {
        /// Messages are waiting but are not being delivered.
        Stalled "stalled",
        /// Its latest attempts failed.
        Failing "failing",
        /// It has dead letters or failed jobs.
        DeadLetters "dead_letters",
        /// It recently lost messages.
        Lost "lost",
        /// Delivery is paused.
        Paused "paused",
    }
}

/// Options for the overview.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OverviewQuery {
    /// A case-insensitive substring of the name. Default: all names.
    pub search: Option<String>,
    /// Only items of this kind. Default: all kinds.
    pub kind: Option<ItemKind>,
    /// Only items that need attention. Default: `false`.
    pub attention: bool,
    /// Only items whose work is stuck or failing now. Default: `false`.
    pub urgent: bool,
    /// The maximum number of items, up to 100. Default: 50.
    pub page_size: Option<u32>,
    /// The number of matching items to skip. Default: 0.
    pub offset: Option<u32>,
}

/// One page of the overview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Overview {
    /// Those that need attention, then those with messages, then the rest by name.
    pub items: Vec<OverviewItem>,
    /// The number of items that match the query, on all pages.
    pub matched_count: u64,
    /// The number of queues and groups examined, at most 50,000.
    pub examined_count: u64,
    /// Whether all were examined.
    pub complete: bool,
    /// The sums of the counts.
    pub totals: OverviewTotals,
}

/// A queue, job queue or consumer group in the overview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OverviewItem {
    /// The kind of resource.
    pub kind: ItemKind,
    /// The queue's or group's ID.
    pub id: String,
    /// The ID of a group's topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// `queues/{queue}` or `topics/{topic}/groups/{group}`.
    pub path: String,
    /// Its messages in each state.
    #[serde(flatten)]
    pub counts: OverviewCounts,
    /// Whether delivery is paused.
    pub paused: bool,
    /// Why it needs attention; empty if it does not.
    #[serde(default)]
    pub attention: Vec<Attention>,
    /// Why its work is stuck or failing now; empty if it is not.
    #[serde(default)]
    pub urgent: Vec<Attention>,
    /// Why messages are or are not being delivered.
    pub why: Why,
    /// Complete sentences about its losses and its last failure.
    #[serde(default)]
    pub notes: Vec<String>,
    /// Its depth in up to 30 recent samples, oldest first and ending with the current depth.
    #[serde(default)]
    pub trend: Vec<u64>,
}

/// Message counts in the overview.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OverviewCounts {
    /// The number of messages available for delivery.
    pub ready_count: u64,
    /// The number of messages waiting for a delay or backoff to end.
    pub delayed_count: u64,
    /// The number of deferred jobs that wait for a signal or a call.
    #[serde(default)]
    pub waiting_count: u64,
    /// The number of messages in flight.
    pub leased_count: u64,
    /// The number of dead letters or failed jobs.
    pub dead_letter_count: u64,
}

/// The sums of an overview.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OverviewTotals {
    /// The number of queues and groups.
    pub queue_count: u64,
    /// The number that need attention.
    pub attention_count: u64,
    /// Their messages in each state.
    #[serde(flatten)]
    pub counts: OverviewCounts,
}

impl Client {
    /// Returns a page of the environment's queues, job queues and groups.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn overview(&self, query: &OverviewQuery) -> Result<Overview, Error> {
        let call = Call::get(&self.collection_path("overview"))
            .query_option("search", query.search.as_deref())
            .query_option("kind", query.kind.as_ref().map(ItemKind::as_str))
            .query_flag("attention", query.attention)
            .query_flag("urgent", query.urgent)
            .query_option("page_size", query.page_size.map(|size| size.to_string()).as_deref())
            .query_option("offset", query.offset.map(|offset| offset.to_string()).as_deref());
        self.fetch(call).await
    }
}
