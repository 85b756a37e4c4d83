//! Lists the declared tasks.
//!
//! Exact counters for each task would cost every job CPU time, so the jobs of a shared queue are counted on request, up to a
//! bound.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use futures_util::future::try_join_all;
use millpond_api::limits::PAGE_TOKEN_BYTES_MAX;
use millpond_api::name::check_job_queue_id;
use millpond_api::page;
use millpond_api::response::{Task, TaskCount, TaskCounts, TaskList};
use millpond_rules::job::limits::JOBS_MAX;
use millpond_rules::job::{JobOrder, JobState, Search, StateFilter, TaskQuery, TaskView};
use millpond_rules::requests;

use super::{cut_page, paging, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::routes::convert::job_declaration::task;
use crate::routes::handlers::respond;

/// The most jobs that one request examines, but each queue and status gets at least [`SHARE_MIN`].
const EXAMINED_MAX: usize = 15_000;
const SHARE_MIN: usize = 20;

/// A status whose jobs are counted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Counted {
    Ready,
    Active,
    Failed,
    /// Deferred, waiting or blocked. These only keep a dropped task in the list.
    Delayed,
}

impl Counted {
    const SHOWN: [Self; 3] = [Self::Ready, Self::Active, Self::Failed];

    fn in_queue(self, view: &TaskView) -> u64 {
        match self {
            Self::Ready => view.queue_counters.ready,
            Self::Active => view.queue_counters.leased,
            Self::Failed => view.queue_counters.dead,
            Self::Delayed => view.queue_counters.delayed,
        }
    }

    fn search(self, queue: &str) -> Search {
        let (states, order) = match self {
            Self::Ready => (vec![StateFilter::Ready], JobOrder::Newest),
            Self::Active => (vec![StateFilter::Is(JobState::Active)], JobOrder::Newest),
            Self::Failed => (vec![StateFilter::Is(JobState::Failed)], JobOrder::LastFinished),
            Self::Delayed => (vec![StateFilter::Deferred, StateFilter::Blocked], JobOrder::Newest),
        };
        Search { queue: Some(queue.into()), states, order, contents: false, ..Search::default() }
    }
}

/// The jobs of one queue and status, by task.
#[derive(Default)]
struct Tally {
    by_task: BTreeMap<Box<str>, u64>,
    is_complete: bool,
}

type Tallies<'a> = BTreeMap<(&'a str, Counted), Tally>;

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query =
        Query::of(&parts.uri, &["include_counts", "name", "page_size", "page_token", "queue", "search"])?;
    let includes_counts = query.flag("include_counts")?;
    let (token, size) = paging(&query, PAGE_TOKEN_BYTES_MAX)?;
    let queue = query.text("queue");
    queue.map_or(Ok(()), |name| check_job_queue_id(name).map_err(|fault| fault.at("queue", name)))?;
    let position = |token: Box<str>| match token.split_once(' ') {
        Some((queue, name)) => Ok((name.into(), queue.into())),
        None => Err(page::refuse(&token)),
    };
    let wanted = TaskQuery {
        queue: queue.map(Into::into),
        name: query.text("name").map(Into::into),
        search: query.text("search").map(Into::into),
        after: token.filter(|token| !token.is_empty()).map(position).transpose()?,
        limit: size + 1,
    };
    let mut views = submit(app, target, requests::list_tasks(wanted)).await?;
    let next_page_token = cut_page(&mut views, size, |view| format!("{} {}", view.queue, view.name).into());
    let tallies = if includes_counts { Some(tally_shared_queues(app, target, &views).await?) } else { None };
    let is_named = query.text("name").or(query.text("search")).is_some();
    let is_listed =
        |view: &&TaskView| is_named || !tallies.as_ref().is_some_and(|tallies| is_obsolete(view, tallies));
    let with_counts =
        |view| Task { counts: tallies.as_ref().map(|tallies| counts(view, tallies)), ..task(view) };
    Ok(respond(&TaskList {
        tasks: views.iter().filter(is_listed).map(with_counts).collect(),
        next_page_token,
    }))
}

/// Returns whether nothing is left of a task that has been removed or renamed.
fn is_obsolete(view: &TaskView, tallies: &Tallies<'_>) -> bool {
    let mut counts =
        Counted::SHOWN.into_iter().chain([Counted::Delayed]).map(|status| count(view, status, tallies));
    view.is_dropped && view.schedules.is_empty() && counts.all(|own| own.count == 0 && own.complete)
}

async fn tally_shared_queues<'a>(
    app: &App,
    target: &Target<'_>,
    views: &'a [TaskView],
) -> Result<Tallies<'a>, ApiError> {
    let mut totals = BTreeMap::new();
    for view in views.iter().filter(|view| !view.is_alone) {
        let statuses = Counted::SHOWN.into_iter().chain(view.is_dropped.then_some(Counted::Delayed));
        totals.extend(statuses.map(|status| ((&*view.queue, status), status.in_queue(view))));
    }
    totals.retain(|_, total| *total > 0);
    let share = (EXAMINED_MAX / totals.len().max(1)).max(SHARE_MIN);
    let tallies =
        totals.iter().map(|((queue, status), total)| tally(app, target, status.search(queue), *total, share));
    let tallies = try_join_all(tallies).await?;
    Ok(totals.into_keys().zip(tallies).collect())
}

/// Counts the jobs of a search, of which there were `total`, until it has examined its share.
async fn tally(
    app: &App,
    target: &Target<'_>,
    mut search: Search,
    total: u64,
    share: usize,
) -> Result<Tally, ApiError> {
    let mut tally = Tally::default();
    let queue = search.queue.clone().unwrap_or_default();
    let mut left = share;
    while left > 0 && !tally.is_complete {
        search.examined_max = left.min(JOBS_MAX);
        left -= search.examined_max;
        let page = submit(app, target, requests::search_jobs(search.clone())).await?;
        for job in &page.jobs {
            *tally.by_task.entry(job.task(&queue).into()).or_default() += 1;
        }
        tally.is_complete = page.next.is_none() || tally.by_task.values().sum::<u64>() >= total;
        search.after = page.next;
    }
    Ok(tally)
}

fn counts(view: &TaskView, tallies: &Tallies<'_>) -> TaskCounts {
    let [ready, active, failed] = Counted::SHOWN.map(|status| count(view, status, tallies));
    TaskCounts { ready, active, failed }
}

fn count(view: &TaskView, status: Counted, tallies: &Tallies<'_>) -> TaskCount {
    match tallies.get(&(&*view.queue, status)) {
        Some(tally) => TaskCount {
            count: tally.by_task.get(&view.name).copied().unwrap_or_default(),
            complete: tally.is_complete,
        },
        None => TaskCount { count: status.in_queue(view), complete: true },
    }
}
