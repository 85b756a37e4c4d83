//! Pages through a queue's jobs in creation order, applying the filters that the core does not know.

use std::fmt;
use std::sync::Arc;

use millpond_api::shape::Parsed;
use millpond_rules::id::Sequence;
use millpond_rules::job::limits::JOBS_MAX;
use millpond_rules::job::{Find, JobId, JobState, JobView, Selection};
use millpond_rules::requests;
use millpond_rules::time::Timestamp;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::containment::{self, Containment};
use super::listings::{Listing, Subject};
use crate::error::ApiError;
use crate::routes::convert::job::data_of;
use crate::routes::convert::job_input::job_id;
use crate::routes::handlers::jobs::submit;

/// Limits the pages whose payloads are being read and compared. Each takes a thread and up to 20 MiB.
pub(super) static COMPARING: Semaphore = Semaphore::const_new(4);

#[derive(Default)]
pub(super) struct Filter {
    ids: Vec<JobId>,
    data: Option<Arc<Value>>,
    pub(super) key: Option<Box<str>>,
    pub(super) source_queue: Option<Box<str>>,
    pub(super) created_before: Option<Timestamp>,
}

impl Filter {
    /// Reads the fields `ids` and `data`.
    pub(super) fn new(body: &Parsed<'_>) -> Result<Self, ApiError> {
        let data = body.get("data").text().map(containment::parse).transpose()?.map(Arc::new);
        Ok(Self { ids: body.get("ids").items().iter().filter_map(job_id).collect(), data, ..Self::default() })
    }

    /// Returns whether a job matches in everything but its payload.
    fn admits(&self, job: &JobView) -> bool {
        let source = job.row.source.as_ref().map(|source| &source.queue);
        self.key.as_ref().is_none_or(|key| job.row.key.as_ref() == Some(key))
            && self.source_queue.as_ref().is_none_or(|queue| source == Some(queue))
            && self.created_before.is_none_or(|before| job.delivery.sent_at < before)
    }
}

/// The position in a page token.
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    after: Sequence,
    /// The ID of the search's listing.
    listing: Option<u64>,
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (after, listing) = text.split_once(' ').map_or((text, None), |(after, id)| (after, Some(id)));
        Some(Self {
            after: Sequence(after.parse().ok()?),
            listing: listing.map(str::parse).transpose().ok()?,
        })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.after)?;
        self.listing.map_or(Ok(()), |id| write!(formatter, " {id}"))
    }
}

/// Where a search begins.
#[derive(Clone, Copy)]
pub(super) enum Start {
    /// After the job with this order, for a page of this size. A client that pages this way shares no listing.
    After(Sequence, usize),
    First,
    Token(Cursor),
}

pub(super) struct Pages<'a> {
    subject: Subject<'a>,
    filter: Filter,
    /// The jobs to examine, if the filter names none and they are few.
    listing: Option<Listing>,
    /// The ID under which `listing` is kept.
    listing_id: Option<u64>,
    after: Option<Sequence>,
    has_ended: bool,
}

impl<'a> Pages<'a> {
    pub(super) async fn open(subject: Subject<'a>, filter: Filter, start: Start) -> Result<Self, ApiError> {
        let (after, listing_id, serves) = match start {
            Start::After(after, size) => (Some(after), None, size),
            Start::First => (None, None, usize::MAX),
            Start::Token(cursor) => (Some(cursor.after), cursor.listing, usize::MAX),
        };
        let is_by_state =
            filter.ids.is_empty() && filter.key.is_none() && subject.states.len() < JobState::ALL.len();
        let (listing, listing_id) = match listing_id.and_then(|id| subject.kept(id)) {
            _ if !is_by_state => (None, None),
            Some(kept) => (Some(kept), listing_id),
            None => (subject.list(serves).await?, None),
        };
        Ok(Self { subject, filter, listing, listing_id, after, has_ended: false })
    }

    /// Returns the position at which a later request can continue, or `None` at the end.
    pub(super) fn into_cursor(self) -> Option<Cursor> {
        let after = self.after.filter(|_| !self.has_ended)?;
        let listing = self.listing_id.or_else(|| self.subject.keep(self.listing.as_ref()?));
        Some(Cursor { after, listing })
    }

    /// Returns the arguments for the next page, or `None` at the end.
    fn find(&self, limit: usize) -> Option<Find> {
        let mut find = Find::default();
        find.selection = match (&self.filter, &self.listing) {
            (_, Some(listing)) => {
                let rest = &listing[listing.partition_point(|order| Some(*order) <= self.after)..];
                // One more shows that the page is not the last.
                Selection::Orders(rest.iter().copied().take(limit + 1).collect())
            }
            (Filter { ids, .. }, _) if !ids.is_empty() => Selection::Ids(ids.clone()),
            (Filter { key: Some(key), .. }, _) => Selection::Key(key.clone()),
            _ => Selection::All,
        };
        (find.states, find.after, find.limit) = (self.subject.states.clone(), self.after, limit);
        (!self.has_ended).then_some(find)
    }

    fn advance(&mut self, next: Option<Sequence>) {
        (self.after, self.has_ended) = (next, next.is_none());
    }

    /// Returns up to `limit` matching jobs, possibly none, or `None` at the end.
    pub(super) async fn next(&mut self, limit: usize) -> Result<Option<Vec<JobView>>, ApiError> {
        let Filter { data, source_queue, created_before, .. } = &self.filter;
        let is_filtered = data.is_some() || source_queue.is_some() || created_before.is_some();
        let Some(find) = self.find(if is_filtered { JOBS_MAX } else { limit }) else { return Ok(None) };
        let permit = if data.is_some() { COMPARING.acquire().await.ok() } else { None };
        let Subject { app, target, queue, .. } = self.subject;
        let (mut jobs, mut next) = submit(app, target, requests::find_jobs(queue.into(), find)).await?;

        jobs.retain(|job| self.filter.admits(job));
        if let Some(wanted) = data.clone() {
            let comparing = tokio::task::spawn_blocking(move || {
                let (_permit, mut containment) = (permit, Containment::default());
                // One more shows that the page is not the last.
                let matching = jobs.into_iter().filter(|job| containment.test(&data_of(job), &wanted));
                let jobs = matching.take(limit + 1).collect();
                containment.finish().map(|()| jobs)
            });
            jobs = comparing.await.map_err(|error| ApiError::internal(error.to_string()))??;
        }
        if jobs.len() > limit {
            jobs.truncate(limit);
            next = jobs.last().map(|last| last.delivery.entered);
        }
        self.advance(next);
        Ok(Some(jobs))
    }

    /// Deletes the next page. Returns the number of jobs deleted, or `None` at the end.
    pub(super) async fn purge(&mut self) -> Result<Option<usize>, ApiError> {
        let Some(find) = self.find(JOBS_MAX) else { return Ok(None) };
        let Subject { app, target, queue, .. } = self.subject;
        let (ids, next) = submit(app, target, requests::purge_jobs(queue.into(), find)).await?;

        self.advance(next);
        Ok(Some(ids.len()))
    }
}
