//! `millpond why` without a queue: finds the queues and groups that need attention, the urgent ones first.

use millpond_client::overview::{OverviewItem, OverviewQuery};
use millpond_client::{Client, Error};
use millpond_server::config::HOLDING_ENVIRONMENT;

use crate::commands::reader::Reader;
use crate::output::{count_of, safe};

/// The maximum number of queues and groups that are explained, which is the server's largest page.
const EXPLAINED_MAX: u32 = 100;

pub(super) struct Found {
    pub(super) items: Vec<OverviewItem>,
    /// Whether no other queue or group needs attention.
    pub(super) is_complete: bool,
}

/// Asks twice, because neither list contains the other: a blocked key is only urgent, and old dead letters are not.
pub(super) async fn find(client: &Client) -> Result<Found, Error> {
    let mut found = Found { items: Vec::new(), is_complete: true };
    for is_urgent in [true, false] {
        let mut query = OverviewQuery::default();
        query.urgent = is_urgent;
        query.attention = !is_urgent;
        query.page_size = Some(EXPLAINED_MAX);
        let page = client.overview(&query).await?;
        found.is_complete &= page.complete && page.matched_count == page.items.len() as u64;
        for item in page.items {
            if found.items.iter().all(|listed| listed.path != item.path) {
                found.items.push(item);
            }
        }
    }
    found.is_complete &= found.items.len() <= EXPLAINED_MAX as usize;
    found.items.truncate(EXPLAINED_MAX as usize);
    Ok(found)
}

/// Describes the sends that the server holds for other regions, if the key may see them.
pub(super) async fn deferred_sends(client: &Client) -> Vec<String> {
    let mut lines = Vec::new();
    for region in client.list_regions().await.unwrap_or_default() {
        let (id, sends) = (&region.id, |count| count_of(count, "deferred send"));
        if let Some(count @ 1..) = region.deferred_count {
            let cause = region.error.as_deref().unwrap_or("relocation is in progress");
            lines.push(format!(
                "region {id} is {}, with {} waiting: {}",
                region.state,
                sends(count),
                safe(cause)
            ));
        }
        if let Some(count @ 1..) = region.refused_count {
            let command = format!("millpond dead errors {id} --environment {HOLDING_ENVIRONMENT}");
            lines.push(format!("region {id} refused {}: see `{command}`", sends(count)));
        }
    }
    lines
}

pub(super) fn reader(item: &OverviewItem) -> Reader {
    match &item.topic {
        Some(topic) => Reader::Group { topic: topic.clone(), group: item.id.clone(), partition: None },
        None => Reader::Queue(item.id.clone()),
    }
}

/// Returns why an item is listed, as in `urgent: stalled` or `needs attention: dead letters, paused`.
pub(super) fn heading(item: &OverviewItem) -> String {
    let (label, reasons) =
        if item.urgent.is_empty() { ("needs attention", &item.attention) } else { ("urgent", &item.urgent) };
    let words: Vec<_> = reasons.iter().map(|reason| reason.as_str().replace('_', " ")).collect();
    format!("{label}: {}", words.join(", "))
}
