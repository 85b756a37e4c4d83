//! Searches the jobs of one queue or all.

use std::ops::Range;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::access::Role;
use millpond_api::limits::PAGE_SIZE_DEFAULT;
use millpond_api::response::{Job, JobCounts, JobList, Json};
use millpond_api::shape::Parsed;
use millpond_api::{job as request, page};
use millpond_rules::evidence::error_summary;
use millpond_rules::id::Sequence;
use millpond_rules::job::{JobId, JobOrder, JobState, JobView, Search, StateCounts, StateFilter};
use millpond_rules::queue::DueKey;
use millpond_rules::time::Timestamp;

use super::pages::{Filter, Pages};
use super::{containment, one};
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::routes::convert::job::job;
use crate::routes::convert::job_input::job_id;
use crate::routes::convert::value::{at, variant};
use crate::routes::handlers::jobs::{queue_of, read};
use crate::routes::handlers::respond;

/// The most commands for one response of `:find`. Each examines up to 1,000 jobs.
const QUEUE_COMMANDS_MAX: usize = 20;
/// The same for `jobs:find`, each of whose commands can visit every queue.
pub(super) const ENVIRONMENT_COMMANDS_MAX: usize = 10;
/// The size from which a response takes no further page. Only its latest page counts against the memory budget.
const GATHERED_BYTES_MAX: usize = 2 << 20;

fn order(body: &Parsed<'_>) -> JobOrder {
    match body.get("order").text() {
        Some("last_finished") => JobOrder::LastFinished,
        Some("newest") => JobOrder::Newest,
        _ => JobOrder::Oldest,
    }
}

pub(super) fn states<'a>(body: &'a Parsed<'_>) -> impl Iterator<Item = (&'a str, StateFilter)> {
    let filter = |name| match name {
        "blocked" => Some(StateFilter::Blocked),
        "deferred" => Some(StateFilter::Deferred),
        "ready" => Some(StateFilter::Ready),
        _ => JobState::ALL.into_iter().find(|state| state.word() == name).map(StateFilter::Is),
    };
    body.get("states")
        .items()
        .iter()
        .filter_map(move |item| item.text().and_then(|name| Some((name, filter(name)?))))
}

fn period(body: &Parsed<'_>, after: &str, before: &str) -> Result<Option<Range<Timestamp>>, ApiError> {
    match [after, before].map(|field| body.get(field).number().map(Timestamp::from_millis)) {
        [None, None] => Ok(None),
        [Some(start), Some(end)] if end < start => {
            let detail =
                format!("{before} is {}, expected a time from {after}, which is {}", at(end), at(start));
            Err(ApiError::field(before, at(end), detail))
        }
        [start, end] => Ok(Some(start.unwrap_or(Timestamp::ZERO)..end.unwrap_or(Timestamp::NEVER))),
    }
}

pub(super) fn search_of(
    queue: Option<Box<str>>,
    order: JobOrder,
    body: &Parsed<'_>,
) -> Result<Search, ApiError> {
    let kinds = body.get("waiting_for").items().iter().filter_map(|kind| kind.text());
    let search = Search {
        queue,
        ids: body.get("ids").items().iter().filter_map(job_id).collect(),
        key: body.get("singleton_key").boxed(),
        dedup_key: body.get("dedup_key").boxed(),
        group: body.get("group_id").boxed(),
        flow: job_id(body.get("flow_id")),
        batch: job_id(body.get("batch_id")),
        task: body.get("task").boxed(),
        excludes_children: body.get("exclude_children").flag(),
        states: states(body).map(|(_, state)| state).collect(),
        waiting_for: kinds.map(|kind| (kind != "none").then(|| variant(kind))).collect(),
        created: period(body, "created_after", "created_before")?,
        finished: period(body, "finished_after", "finished_before")?,
        order,
        ..Search::default()
    };
    match states(body).find(|(_, state)| !matches!(state, StateFilter::Is(own) if *own > JobState::Active)) {
        Some((name, _)) if search.is_of_finished() => {
            let detail = format!(
                "states has {name}, but only completed, cancelled and failed jobs have a finish time"
            );
            Err(ApiError::field("states", name, detail))
        }
        _ => Ok(search),
    }
}

pub(super) fn filter_of(body: &Parsed<'_>) -> Result<Filter, ApiError> {
    let data = body.get("data").text().map(containment::parse).transpose()?;
    Ok(Filter { data, text: body.get("text").text().map(str::to_lowercase), ..Filter::default() })
}

pub(crate) async fn in_queue(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (queue, body) = (queue_of(target)?, read(app, parts, body).await?);
    let body = request::FIND.parse(&body)?;
    find(app, target, Some(queue), job_id(body.get("after")), &body, QUEUE_COMMANDS_MAX).await
}

pub(crate) async fn in_environment(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::FIND_ALL.parse(&body)?;
    if body.get("ids").items().is_empty() || body.get("include_counts").flag() {
        let roles = [Role::Worker, Role::Viewer, Role::Operator];
        caller().require_role(&roles, "a search without ids, or with include_counts")?;
    }
    find(app, target, body.get("queue").boxed(), None, &body, ENVIRONMENT_COMMANDS_MAX).await
}

async fn find(
    app: &App,
    target: &Target<'_>,
    queue: Option<Box<str>>,
    after: Option<JobId>,
    body: &Parsed<'_>,
    commands_max: usize,
) -> Result<Response, ApiError> {
    let list = body.get("order").text().filter(|order| *order != "oldest").unwrap_or("jobs");
    let scope = [list, queue.as_deref().unwrap_or_default()];
    let mut search = search_of(queue.clone(), order(body), body)?;
    search.counts = body.get("include_counts").flag();
    search.after = start(app, target, &search, &scope, after, body).await?;
    let mut pages = Pages::new(app, target, search, filter_of(body)?);
    let size = body.get("page_size").number().unwrap_or(PAGE_SIZE_DEFAULT as usize);
    let (mut jobs, mut bytes, mut examined, mut counts) = (Vec::new(), 0, 0, None);
    for _ in 0..commands_max {
        let Some(page) = pages.next(size - jobs.len()).await? else { break };
        for job in &page.jobs {
            let rendered = render(page.queues.get(&job.delivery.queue).map_or("", |name| name), job);
            bytes += rendered.text().len();
            jobs.push(rendered);
        }
        examined += page.examined;
        counts = counts.or(page.counts);
        if jobs.len() == size || bytes >= GATHERED_BYTES_MAX {
            break;
        }
    }
    Ok(respond(&JobList {
        jobs,
        next_page_token: page_token(&scope, pages),
        examined_count: examined,
        counts: counts.map(job_counts),
    }))
}

/// Returns the position in `page_token`, or that of the job in `after`.
async fn start(
    app: &App,
    target: &Target<'_>,
    search: &Search,
    scope: &[&str],
    after: Option<JobId>,
    body: &Parsed<'_>,
) -> Result<Option<DueKey>, ApiError> {
    if let Some(position) =
        read_page_token(scope, search.order, body.get("page_token").text().unwrap_or_default())?
    {
        return Ok(Some(position));
    }
    let Some((queue, id)) = search.queue.as_ref().zip(after) else { return Ok(None) };
    let job = one(app, target, queue, id).await?;
    if search.order == JobOrder::LastFinished && job.state() <= JobState::Active {
        return Err(ApiError::field(
            "after",
            id.to_string(),
            format!("after is {id}, expected a finished job"),
        ));
    }
    Ok(Some(search.order.position(&job.delivery)))
}

pub(super) fn page_token(scope: &[&str], pages: Pages<'_>) -> String {
    let token = |own: DueKey| page::token(scope, &format!("{} {}", own.sequence, own.due_at.as_millis()));
    pages.into_position().map(token).unwrap_or_default()
}

pub(super) fn read_page_token(
    scope: &[&str],
    order: JobOrder,
    token: &str,
) -> Result<Option<DueKey>, ApiError> {
    if token.is_empty() {
        return Ok(None);
    }
    Ok(Some(parse_position(&page::read_token(scope, token)?, order).ok_or_else(|| page::refuse(token))?))
}

/// Parses a sequence and a time. Creation order ignores the time, which a token from an older server does not have.
fn parse_position(text: &str, order: JobOrder) -> Option<DueKey> {
    let mut parts = text.split(' ');
    let sequence = Sequence(parts.next()?.parse().ok()?);
    let time = if order == JobOrder::LastFinished { parts.next()?.parse().ok()? } else { 0 };
    (sequence < Sequence::LAST).then(|| DueKey { due_at: Timestamp::from_millis(time), sequence })
}

fn render(queue: &str, view: &JobView) -> Json {
    let has_failed = matches!(view.state(), JobState::Retry | JobState::Cancelled | JobState::Failed);
    let error = view.output.as_deref().filter(|_| has_failed).map(error_summary);
    Json::of(&Job { error, ..job(queue, view) })
}

fn job_counts(counts: StateCounts) -> JobCounts {
    let StateCounts { ready, delayed, blocked, waiting, active, completed, cancelled, failed } = counts;
    JobCounts {
        queued: ready + delayed,
        ready,
        deferred: blocked.map(|blocked| delayed.saturating_sub(blocked)),
        waiting: waiting.filter(|count| *count > 0),
        blocked,
        active,
        completed,
        cancelled,
        failed,
        total: ready + delayed + active + completed + cancelled + failed,
    }
}
