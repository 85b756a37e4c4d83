//! Pages through a search, applying the filters that the core does not know.

use std::sync::Arc;

use millpond_rules::job::limits::JOBS_MAX;
use millpond_rules::job::{JobOrder, JobView, Search, Searched};
use millpond_rules::queue::DueKey;
use millpond_rules::requests;
use millpond_rules::time::Timestamp;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::containment::Containment;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::routes::convert::job::data_of;
use crate::routes::handlers::jobs::submit;
use crate::routes::hiding;

/// Limits the pages whose payloads are being compared, each of which takes a thread. A request takes its permit after its
/// share of memory, so that no holder waits for memory.
static COMPARING: Semaphore = Semaphore::const_new(4);

#[derive(Clone, Default, PartialEq)]
pub(super) struct Filter {
    pub(super) data: Option<Value>,
    /// In lower case.
    pub(super) text: Option<String>,
    pub(super) source_queue: Option<Box<str>>,
    /// Unlike [`Search::created`], this also finds a plain message that became a job much later.
    pub(super) created_before: Option<Timestamp>,
}

impl Filter {
    fn check_access(&self) -> Result<(), ApiError> {
        let Self { data, text, source_queue: _, created_before: _ } = self;
        if data.is_some() {
            hiding::check_search("data")?;
        }
        if text.is_some() {
            hiding::check_search("text")?;
        }
        Ok(())
    }

    /// Keeps the first `limit` jobs that match, and ends the page after the last if it is not yet through.
    fn apply(&self, mut page: Searched, order: JobOrder, limit: usize) -> Result<Searched, ApiError> {
        let mut containment = Containment::default();
        let matches = |(_, job): &(usize, JobView)| {
            let source = job.row.source.as_ref().map(|source| &source.queue);
            self.source_queue.as_ref().is_none_or(|queue| source == Some(queue))
                && self.created_before.is_none_or(|before| job.delivery.sent_at < before)
                && self.text.as_ref().is_none_or(|text| mentions(job, text))
                && self.data.as_ref().is_none_or(|wanted| containment.test(&data_of(job), wanted))
        };
        let count = page.jobs.len();
        let mut matching = page.jobs.into_iter().enumerate().filter(matches);
        let kept: Vec<_> = matching.by_ref().take(limit).collect();
        if let Some((index, last)) = matching.next().and(kept.last()) {
            page.examined -= count - index - 1;
            page.next = Some(order.position(&last.delivery));
        }
        page.jobs = kept.into_iter().map(|(_, job)| job).collect();
        containment.finish().map(|()| page)
    }
}

fn mentions(job: &JobView, text: &str) -> bool {
    let (row, data) = (&job.row, data_of(job));
    let keys =
        [row.key.as_deref(), row.dedup.as_ref().map(|own| &*own.key), row.group.as_ref().map(|own| &*own.id)];
    let has_text = |own: &str| own.to_lowercase().contains(text);
    let is_in_json =
        |json: &str| has_text(json) || json.contains('\\') && strings(json).any(|own| has_text(&own));
    keys.into_iter().flatten().any(has_text)
        || is_in_json(&data)
        || job.output.as_deref().is_some_and(is_in_json)
}

/// Iterates over the decoded strings of a JSON text, without building its tree.
fn strings(mut json: &str) -> impl Iterator<Item = String> {
    std::iter::from_fn(move || {
        json = &json[json.find('"')?..];
        let mut values = serde_json::Deserializer::from_str(json).into_iter();
        let string = values.next()?.ok()?;
        json = &json[values.byte_offset()..];
        Some(string)
    })
}

pub(super) struct Pages<'a> {
    app: &'a App,
    target: &'a Target<'a>,
    /// The search for the next page, unless the last has been read.
    search: Option<Search>,
    filter: Option<Arc<Filter>>,
    is_first: bool,
}

impl<'a> Pages<'a> {
    pub(super) fn new(app: &'a App, target: &'a Target<'a>, search: Search, filter: Filter) -> Self {
        let filter = (filter != Filter::default()).then(|| Arc::new(filter));
        Self { app, target, search: Some(search), filter, is_first: true }
    }

    /// Returns the position at which a later request can continue, or `None` at the end.
    pub(super) fn into_position(self) -> Option<DueKey> {
        self.search?.after
    }

    /// Returns up to `limit` matching jobs, possibly none, or `None` at the end.
    pub(super) async fn next(&mut self, limit: usize) -> Result<Option<Searched>, ApiError> {
        let Some(search) = self.search.take() else { return Ok(None) };
        let page = self.read(search.clone(), limit).await?;
        self.search = page.next.map(|next| Search { after: Some(next), counts: false, ..search });
        self.is_first = false;
        Ok(Some(page))
    }

    async fn read(&self, search: Search, limit: usize) -> Result<Searched, ApiError> {
        let run = |search| submit(self.app, self.target, requests::search_jobs(search));
        let Some(filter) = self.filter.clone() else {
            // The first candidates usually match, except for a few that change state during the read.
            let examined_max = if self.is_first { JOBS_MAX.min(2 * limit) } else { JOBS_MAX };
            return run(Search { limit, examined_max, ..search }).await;
        };
        filter.check_access()?;
        let order = search.order;
        let page = run(search).await?;
        let permit = COMPARING.acquire().await;
        let comparing = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            filter.apply(page, order, limit)
        });
        comparing.await.map_err(|error| ApiError::internal(error.to_string()))?
    }
}
