//! Ranks a queue's groups by backlog. They are stored by ID, since an index by backlog would cost writes for every job.
//!
//! Ranking reads them all, so a listing that reaches its second page keeps the rest of its ranking for the later ones. A page
//! token is still only a rank: without the kept ranking, as after a restart, the groups are ranked again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use millpond_api::job::JOBS_MAX;
use millpond_rules::job::GroupCounts;
use millpond_rules::requests;

use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Environment;

/// The most groups that are compared.
const GROUPS_MAX: usize = 100_000;
/// How long a ranking serves later pages.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// The most listings whose rankings are kept.
const KEPT_MAX: usize = 64;
/// The size of all kept rankings. It holds [`GROUPS_MAX`] groups with the longest IDs.
const KEPT_BYTES_MAX: usize = 32 << 20;

/// A group's backlog and ID.
pub(super) type Rank = (Reverse<u64>, Box<str>);

/// Groups, the largest first.
pub(super) struct Ranking {
    pub(super) groups: VecDeque<(Rank, GroupCounts)>,
    /// Whether there were too many to compare.
    pub(super) truncated: bool,
}

/// The rest of a listing.
struct Listing {
    environment: String,
    queue: Box<str>,
    /// The last group that its client has received.
    after: Rank,
    rest: Ranking,
    bytes: usize,
    expires_at: Duration,
}

/// The listings in progress.
#[derive(Default)]
pub(crate) struct Listings {
    /// The least recently used first.
    kept: Mutex<VecDeque<Listing>>,
    /// Held while a whole ranking is built, so that concurrent requests cannot multiply its memory.
    building: tokio::sync::Mutex<()>,
}

impl Listings {
    fn take(&self, environment: &Environment, queue: &str, after: &Rank, now: Duration) -> Option<Listing> {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.retain(|own| own.expires_at > now);
        let position = kept.iter().rposition(|own| {
            *own.environment == *environment.text && *own.queue == *queue && own.after == *after
        })?;
        kept.remove(position)
    }

    /// Returns a page and the group that follows it, and keeps the listing if there is such a group.
    fn advance(&self, mut listing: Listing, size: usize) -> Ranking {
        if listing.rest.groups.len() <= size {
            return listing.rest;
        }
        let groups = listing.rest.groups.iter().take(size + 1).cloned().collect();
        let page = Ranking { groups, truncated: listing.rest.truncated };
        if let Some((last, _)) = listing.rest.groups.drain(..size).next_back() {
            listing.after = last;
        }
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        kept.push_back(listing);
        while kept.len() > KEPT_MAX || kept.iter().map(|own| own.bytes).sum::<usize>() > KEPT_BYTES_MAX {
            kept.pop_front();
        }
        page
    }
}

/// Returns `size` groups after a rank, and one more if there is another page.
pub(super) async fn page_after(
    app: &App,
    environment: &Environment,
    queue: &str,
    after: Option<Rank>,
    size: usize,
) -> Result<Ranking, ApiError> {
    let Some(after) = after else { return largest(app, environment, queue, None, size + 1).await };
    let listings = &app.group_listings;
    if let Some(listing) = listings.take(environment, queue, &after, app.engine.monotonic()) {
        return Ok(listings.advance(listing, size));
    }
    // Waiting would let one environment's outage delay the others.
    let Ok(_building) = listings.building.try_lock() else {
        return largest(app, environment, queue, Some(&after), size + 1).await;
    };
    let rest = largest(app, environment, queue, Some(&after), GROUPS_MAX).await?;
    let listing = Listing {
        environment: String::from(&*environment.text),
        queue: queue.into(),
        after,
        bytes: rest.groups.iter().map(|((_, id), _)| size_of::<(Rank, GroupCounts)>() + id.len()).sum(),
        rest,
        expires_at: app.engine.monotonic() + KEPT_FOR,
    };
    Ok(listings.advance(listing, size))
}

/// Returns the first `count` groups after a rank.
pub(super) async fn largest(
    app: &App,
    environment: &Environment,
    queue: &str,
    after: Option<&Rank>,
    count: usize,
) -> Result<Ranking, ApiError> {
    let (mut largest, mut last) = (BTreeMap::new(), None);
    for _ in 0..GROUPS_MAX / JOBS_MAX {
        let page =
            app.submit(environment, requests::list_job_groups(queue.into(), last, JOBS_MAX)).await?.outcome;
        last = page.get(JOBS_MAX - 1).map(|(id, _)| id.clone());
        let ranked = page.into_iter().map(|(id, counts)| ((Reverse(counts.queued), id), counts));
        largest.extend(ranked.filter(|(rank, _)| Some(rank) > after));
        while largest.len() > count {
            largest.pop_last();
        }
        if last.is_none() {
            break;
        }
    }
    Ok(Ranking { groups: largest.into_iter().collect(), truncated: last.is_some() })
}
