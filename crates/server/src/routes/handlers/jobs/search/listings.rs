//! Lists the jobs in some states when they are few among many, such as the failures in a week of completed jobs.
//!
//! The indexes by state are not in creation order, so a listing has to be read in full and sorted. It is therefore
//! kept for the search's later pages. One that has been evicted is read again.

use std::sync::Arc;

use millpond_rules::command::WaiterId;
use millpond_rules::id::Sequence;
use millpond_rules::job::JobState;
use millpond_rules::job::limits::JOBS_MAX;
use millpond_rules::queue::{Browse, DeliveryState};
use millpond_rules::requests;
use quick_cache::sync::Cache;

use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::routes::handlers::jobs::submit;

/// The most jobs in a listing. For more, every job of the queue is examined.
const LISTED_MAX: u64 = 10_000;
/// The most listings that are kept, each of up to 80 kB.
const KEPT_MAX: usize = 128;
/// A listing is read only if the queue has this many times as many jobs.
const SPARSENESS_MIN: u64 = 4;

/// The sequence numbers of some jobs, ascending.
pub(super) type Listing = Arc<[Sequence]>;

/// The environment, queue and states of a listing, and the random ID that page tokens carry.
type Key = (String, Box<str>, Vec<JobState>, u64);

/// The listings of unfinished searches.
pub(crate) struct Listings(Cache<Key, Listing>);

impl Default for Listings {
    fn default() -> Self {
        Self(Cache::new(KEPT_MAX))
    }
}

/// The jobs of one queue that are in some states.
pub(super) struct Subject<'a> {
    pub(super) app: &'a App,
    pub(super) target: &'a Target<'a>,
    pub(super) queue: &'a str,
    pub(super) states: Vec<JobState>,
}

impl Subject<'_> {
    fn key(&self, id: u64) -> Key {
        (self.target.environment.text.clone(), self.queue.into(), self.states.clone(), id)
    }

    /// Keeps a listing, and returns its ID.
    pub(super) fn keep(&self, listing: &Listing) -> Option<u64> {
        let id = getrandom::u64().ok()?;
        self.app.listings.0.insert(self.key(id), Arc::clone(listing));
        Some(id)
    }

    pub(super) fn kept(&self, id: u64) -> Option<Listing> {
        self.app.listings.0.get(&self.key(id))
    }

    /// Reads a listing, unless examining every job is cheaper. `serves` is the most jobs that it will be used for.
    pub(super) async fn list(&self, serves: usize) -> Result<Option<Listing>, ApiError> {
        let view = submit(self.app, self.target, requests::get_job_queue(self.queue.into())).await?;

        let (counters, states) = (view.queue.counters, &self.states);
        let queued = states.iter().any(|state| state.is_queued());
        let parts = [
            (queued, DeliveryState::Delayed, counters.delayed),
            (queued, DeliveryState::Ready, counters.ready),
            (states.contains(&JobState::Active), DeliveryState::Leased, counters.leased),
            (states.contains(&JobState::Completed), DeliveryState::Completed, counters.completed),
            (states.contains(&JobState::Cancelled), DeliveryState::Cancelled, counters.cancelled),
            (states.contains(&JobState::Failed), DeliveryState::Dead, counters.dead),
        ];
        let parts: Vec<_> = parts.into_iter().filter(|(wanted, ..)| *wanted).collect();
        let count: u64 = parts.iter().map(|(.., count)| count).sum();
        let readings = count.div_ceil(serves.max(1) as u64);
        if count > LISTED_MAX || counters.messages() < count * readings.max(SPARSENESS_MIN) + JOBS_MAX as u64
        {
            return Ok(None);
        }
        let mut orders = Vec::new();
        for (_, state, _) in parts {
            self.browse(state, &mut orders).await?;
        }
        orders.sort_unstable();
        orders.dedup();
        Ok(Some(orders.into()))
    }

    async fn browse(&self, state: DeliveryState, orders: &mut Vec<Sequence>) -> Result<(), ApiError> {
        let (queue, limit, waiter) = (self.queue.into(), JOBS_MAX, WaiterId(0));
        let mut browse =
            Browse { queue, state, after: None, from: None, until: None, limit, contents: false, waiter };
        loop {
            let page = submit(self.app, self.target, requests::browse(browse.clone())).await?;
            orders.extend(page.deliveries.iter().map(|row| row.entered));
            browse.after = page.next;
            if browse.after.is_none() {
                return Ok(());
            }
        }
    }
}
