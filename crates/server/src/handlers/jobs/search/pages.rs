//! Pages through a queue's jobs in creation order, applying the filters that the core does not know.

use millpond_api::shape::Parsed;
use millpond_core::command::{Browse, WaiterId};
use millpond_core::id::Sequence;
use millpond_core::job::limits::JOBS_MAX;
use millpond_core::job::{Find, JobId, JobState, JobView, Selection};
use millpond_core::row::DeliveryState;
use millpond_core::time::Timestamp;
use millpond_core::{Command, JobCommand, JobOutcome, Outcome};
use serde_json::Value;

use super::containment::Containment;
use crate::app::App;
use crate::convert::job::data_of;
use crate::convert::job_input::job_id;
use crate::error::ApiError;
use crate::extract::Target;
use crate::handlers::jobs::submit;
use crate::handlers::unexpected;

/// The most jobs that are collected from the indexes by state, instead of by examining every job.
const SPARSE_MAX: u64 = 10_000;

#[derive(Default)]
pub(super) struct Filter {
    ids: Vec<JobId>,
    data: Option<Value>,
    pub(super) key: Option<Box<str>>,
    pub(super) source_queue: Option<Box<str>>,
    pub(super) created_before: Option<Timestamp>,
}

impl Filter {
    /// Reads the fields `ids` and `data`.
    pub(super) fn new(body: &Parsed<'_>) -> Result<Self, ApiError> {
        let data = body.get("data").text().map(serde_json::from_str).transpose();
        let data = data.map_err(|error| {
            ApiError::field("data", "…", format!("data cannot be used as a filter: {error}"))
        })?;
        Ok(Self { ids: body.get("ids").items().iter().filter_map(job_id).collect(), data, ..Self::default() })
    }

    /// Removes the jobs that do not match.
    fn apply(&self, jobs: &mut Vec<JobView>) -> Result<(), ApiError> {
        let mut matcher = Containment::default();
        jobs.retain(|job| {
            let source = job.row.source.as_ref().map(|source| &source.queue);
            let has_data =
                |wanted| serde_json::from_str(&data_of(job)).is_ok_and(|data| matcher.test(&data, wanted));
            self.key.as_ref().is_none_or(|key| job.row.key.as_ref() == Some(key))
                && self.source_queue.as_ref().is_none_or(|queue| source == Some(queue))
                && self.created_before.is_none_or(|before| job.delivery.sent_at < before)
                && self.data.as_ref().is_none_or(has_data)
        });
        matcher.finish()
    }
}

pub(super) struct Pages<'a> {
    app: &'a App,
    target: &'a Target<'a>,
    queue: &'a str,
    filter: Filter,
    /// The next command, or `None` at the end.
    find: Option<Find>,
}

impl<'a> Pages<'a> {
    pub(super) async fn open(
        app: &'a App,
        target: &'a Target<'a>,
        queue: &'a str,
        filter: Filter,
        states: Vec<JobState>,
        after: Option<Sequence>,
    ) -> Result<Self, ApiError> {
        let mut pages = Self { app, target, queue, filter, find: None };
        let mut find = Find::default();
        find.selection = match &pages.filter {
            Filter { ids, .. } if !ids.is_empty() => Selection::Ids(ids.clone()),
            Filter { key: Some(key), .. } => Selection::Key(key.clone()),
            _ if states.len() == JobState::ALL.len() => Selection::All,
            _ => pages.sparse(&states).await?.map_or(Selection::All, Selection::Orders),
        };
        (find.states, find.after) = (states, after);
        pages.find = Some(find);
        Ok(pages)
    }

    /// Lists the jobs in some states if they are few among many, such as the failures in a week of completed jobs.
    async fn sparse(&self, states: &[JobState]) -> Result<Option<Vec<Sequence>>, ApiError> {
        let outcome = submit(self.app, self.target, JobCommand::GetQueue(self.queue.into())).await?;
        let JobOutcome::Queue(view) = &outcome else { return Err(unexpected(&outcome)) };
        let (counters, queued) = (view.queue.counters, states.iter().any(|state| state.is_queued()));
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
        if count > SPARSE_MAX || counters.messages() < 4 * count + JOBS_MAX as u64 {
            return Ok(None);
        }
        let mut orders = Vec::new();
        for (_, state, _) in parts {
            let queue = self.queue.into();
            let mut browse = Browse {
                queue,
                state,
                after: None,
                from: None,
                until: None,
                limit: JOBS_MAX,
                contents: false,
                waiter: WaiterId(0),
            };
            loop {
                let outcome =
                    self.app.submit(&self.target.environment, Command::Browse(browse.clone())).await?.outcome;
                let Outcome::Browsed(page) = outcome else { return Err(unexpected(&outcome)) };
                orders.extend(page.deliveries.iter().map(|row| row.entered));
                browse.after = page.next;
                if browse.after.is_none() {
                    break;
                }
            }
        }
        Ok(Some(orders))
    }

    /// Returns the position after which the next page begins, or `None` at the end.
    pub(super) fn cursor(&self) -> Option<Sequence> {
        self.find.as_ref()?.after
    }

    fn advance(&mut self, mut find: Find, next: Option<Sequence>) {
        find.after = next;
        self.find = next.map(|_| find);
    }

    /// Returns up to `limit` matching jobs, possibly none, or `None` at the end.
    pub(super) async fn next(&mut self, limit: usize) -> Result<Option<Vec<JobView>>, ApiError> {
        let Some(mut find) = self.find.take() else { return Ok(None) };
        let Filter { data, source_queue, created_before, .. } = &self.filter;
        find.limit = if data.is_some() || source_queue.is_some() || created_before.is_some() {
            JOBS_MAX
        } else {
            limit
        };
        let outcome =
            submit(self.app, self.target, JobCommand::Find(self.queue.into(), find.clone())).await?;
        let JobOutcome::Found(mut jobs, mut next) = outcome else { return Err(unexpected(&outcome)) };
        self.filter.apply(&mut jobs)?;
        if jobs.len() > limit {
            jobs.truncate(limit);
            next = jobs.last().map(|last| last.delivery.entered);
        }
        self.advance(find, next);
        Ok(Some(jobs))
    }

    /// Deletes the next page. Returns the number of jobs deleted, or `None` at the end.
    pub(super) async fn purge(&mut self) -> Result<Option<usize>, ApiError> {
        let Some(find) = self.find.take() else { return Ok(None) };
        let outcome =
            submit(self.app, self.target, JobCommand::Purge(self.queue.into(), find.clone())).await?;
        let JobOutcome::Affected(ids, next) = outcome else { return Err(unexpected(&outcome)) };
        self.advance(find, next);
        Ok(Some(ids.len()))
    }
}
