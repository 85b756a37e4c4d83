//! Reads jobs, and purges or redrives those that match a filter.

pub(crate) mod change;
mod containment;
pub(crate) mod find;
mod pages;

use std::collections::HashSet;
use std::fmt::Display;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::USER_AGENT;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::input_error::Fault;
use millpond_api::response::{Job, JobsPurged, JobsRedriven, RedriveDestination};
use millpond_api::shape::parse_uuid;
use millpond_api::{ErrorCode, duration, job as request};
use millpond_rules::job::limits::JOBS_MAX;
use millpond_rules::job::{
    Find, JobId, JobState, JobView, Redrive, Redriven, Search, Selection, StateFilter,
};
use millpond_rules::limits::WAIT_MAX;
use millpond_rules::requests;
use millpond_rules::time::Timestamp;

use super::{queue_of, read, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Environment, Query, Target};
use crate::http::long_polls::{Awaited, LongPoll};
use crate::request::Phases;
use crate::routes::convert::{evidence, job, job_input};
use crate::routes::handlers::messages::trails_of;
use crate::routes::handlers::respond;
use pages::{Filter, Pages};

/// Returns the ID of the job in the path, which may name it by its message ID instead.
pub(in crate::routes::handlers) async fn id_of(app: &App, target: &Target<'_>) -> Result<JobId, ApiError> {
    let text = target.raw("job");
    let Ok(message) = text.parse() else {
        return Ok(JobId(
            parse_uuid(text).map_err(|_| Fault::new("a UUID or a message ID").at("job", text))?,
        ));
    };
    let queue = queue_of(target)?;
    let found = select(app, &target.environment, &queue, Selection::Message(message)).await?;
    found.map(|job| job.row.id).ok_or_else(|| missing(&queue, text))
}

pub(in crate::routes::handlers) async fn lookup(
    app: &App,
    environment: &Environment,
    queue: &str,
    id: JobId,
) -> Result<Option<JobView>, ApiError> {
    select(app, environment, queue, Selection::Ids(vec![id])).await
}

async fn select(
    app: &App,
    environment: &Environment,
    queue: &str,
    selection: Selection,
) -> Result<Option<JobView>, ApiError> {
    let mut find = Find::default();
    find.selection = selection;
    Ok(app.submit(environment, requests::find_jobs(queue.into(), find)).await?.outcome.0.pop())
}

pub(super) fn missing(queue: &str, id: impl Display) -> ApiError {
    ApiError::new(ErrorCode::JobNotFound, format!("job {id} does not exist in queue {queue}"))
}

async fn one(app: &App, target: &Target<'_>, queue: &str, id: JobId) -> Result<JobView, ApiError> {
    lookup(app, &target.environment, queue, id).await?.ok_or_else(|| missing(queue, id))
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (query, queue, id) =
        (Query::of(&parts.uri, &["wait"])?, queue_of(target)?, id_of(app, target).await?);
    let parse = |text| {
        duration::parse_within(text, Duration::ZERO..=WAIT_MAX).map_err(|fault| fault.at("wait", text))
    };
    let wait = query.text("wait").map(parse).transpose()?;
    let long_poll = LongPoll::decide(&app.observer, &parts.headers, wait.map(|_| Awaited::News));
    if let Some(wait) = wait.map(|wait| if long_poll == LongPoll::Allowed { wait } else { Duration::ZERO }) {
        let mut shutdown = app.shutdown.clone();
        Phases::may_wait(wait);
        tokio::select! {
            biased;
            ended = submit(app, target, requests::wait_for_job(queue.clone(), id, wait.into())) => ended?,
            () = shutdown.draining() => {}
        }
    }
    let found = one(app, target, &queue, id).await?;
    let trails = trails_of(app, &target.environment, vec![found.delivery.clone()]).await?;
    let attempts: Vec<_> = trails.iter().flat_map(|trail| &trail.attempts).map(evidence::attempt).collect();
    let report = found.report.as_deref();
    let response = respond(&Job {
        logs: report.map(|report| report.lines.iter().map(job::log_line).collect()),
        logs_dropped_count: report.map(|report| report.dropped),
        attempts: (!attempts.is_empty()).then_some(attempts),
        ..job::job(&queue, &found)
    });
    Ok(long_poll.finish(response))
}

/// Returns a search for the jobs of a queue in some states, without their payloads.
fn in_states(queue: &str, states: &[JobState]) -> Search {
    let states = states.iter().copied().map(StateFilter::Is).collect();
    Search { queue: Some(queue.into()), states, contents: false, ..Search::default() }
}

pub(crate) async fn purge(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (queue, body) = (queue_of(target)?, read(app, parts, body).await?);
    let mut find = Find::default();
    find.states = job_input::states(request::PURGE.parse(&body)?.get("states"));
    let mut pages = Pages::new(app, target, in_states(&queue, &find.states), Filter::default());
    let mut skipped = 0;
    let mut deleted = 0;
    while let Some(page) = pages.next(JOBS_MAX).await? {
        if page.jobs.is_empty() {
            continue;
        }
        // The purge checks the states again, because a job can have changed since the search.
        find.selection = Selection::Orders(page.jobs.iter().map(|job| job.delivery.entered).collect());
        let mut left: HashSet<_> = page.jobs.iter().map(|job| job.row.id).collect();
        // A commit is also limited in bytes, so one page can take several.
        loop {
            let (ids, next) = submit(app, target, requests::purge_jobs(queue.clone(), find.clone())).await?;
            deleted += ids.len();
            for id in &ids {
                left.remove(id);
            }
            find.after = next;
            if next.is_none() {
                break;
            }
        }
        skipped += left.len();
    }
    Ok(respond(&JobsPurged { deleted_count: deleted, skipped_count: skipped }))
}

pub(crate) async fn redrive(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (queue, body) = (queue_of(target)?, read(app, parts, body).await?);
    let body = request::REDRIVE.parse(&body)?;
    let filter = Filter {
        data: body.get("data").text().map(containment::parse).transpose()?,
        text: None,
        source_queue: body.get("source_queue").boxed(),
        created_before: body.get("created_before").number().map(Timestamp::from_millis),
    };
    let search = Search {
        ids: body.get("ids").items().iter().filter_map(job_input::job_id).collect(),
        // This limits the bytes of a page, whose payloads are copied in one commit.
        contents: true,
        ..in_states(&queue, &[JobState::Created, JobState::Retry])
    };
    let limit = body.get("limit").number().unwrap_or(JOBS_MAX);
    let mut redrive = Redrive::default();
    redrive.destination = body.get("destination").boxed();
    redrive.validate_only = body.get("validate_only").flag();
    redrive.keep_blocked = body.get("keep_blocked").flag();
    redrive.reset_options = body.get("reset_options").flag();
    // pg-boss accepts an empty filter.
    if !is_from_pg_boss_adapter(parts, &redrive) {
        containment::check_selective(filter.data.as_ref())?;
    }
    // A redriven job that fails again comes back at the end of this queue, and must not be redriven twice.
    let began = app.engine.now();
    let mut pages = Pages::new(app, target, search, filter);
    let mut total = JobsRedriven::default();
    let mut left = limit;
    while left > 0
        && let Some(page) = pages.next(left.min(JOBS_MAX)).await?
    {
        let is_old = |job: &&JobView| total.redriven_count == 0 || job.delivery.sent_at <= began;
        redrive.ids = page.jobs.iter().filter(is_old).map(|job| job.row.id).collect();
        if redrive.ids.is_empty() {
            continue;
        }
        let results = submit(app, target, requests::redrive_jobs(queue.clone(), redrive.clone())).await?;
        total.skipped_count += redrive.ids.len() - results.len();
        results.iter().for_each(|result| count_redriven(&mut total, result));
        left = limit - total.redriven_count - total.conflict_count;
    }
    total.limit_reached = pages.into_position().is_some();
    Ok(respond(&total))
}

/// Since 0.4.0, each redrive of the adapter is a preview or has `keep_blocked`, which the rest of its SDK never sends.
fn is_from_pg_boss_adapter(parts: &Parts, redrive: &Redrive) -> bool {
    let agent = parts.headers.get(USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"millpond-typescript/"))
        && (redrive.keep_blocked || redrive.validate_only)
}

fn count_redriven(total: &mut JobsRedriven, result: &Redriven) {
    match result {
        Redriven::Moved(queue) => {
            total.redriven_count += 1;
            destination(&mut total.destinations, queue).count += 1;
        }
        Redriven::Conflict(queue) => {
            total.conflict_count += 1;
            destination(&mut total.destinations, queue).conflict_count += 1;
        }
        _ => total.unroutable_count += 1,
    }
}

/// Returns a queue's entry in a sorted list, adding it if it is missing.
fn destination<'a>(list: &'a mut Vec<RedriveDestination>, queue: &str) -> &'a mut RedriveDestination {
    let index = list.binary_search_by(|own| own.queue.as_str().cmp(queue)).unwrap_or_else(|index| {
        list.insert(index, RedriveDestination { queue: queue.to_owned(), count: 0, conflict_count: 0 });
        index
    });
    &mut list[index]
}
