//! Reads jobs, and purges or redrives those that match a filter.

mod containment;
pub(crate) mod listings;
mod pages;
pub(crate) mod sorted;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONNECTION;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::input_error::Fault;
use millpond_api::limits::PAGE_SIZE_DEFAULT;
use millpond_api::shape::parse_uuid;
use millpond_api::{ErrorCode, duration, job as request, page};
use millpond_rules::job::limits::{JOBS_MAX, PAGE_BYTES};
use millpond_rules::job::{Find, JobId, JobState, JobView, Redrive, Redriven, Selection};
use millpond_rules::limits::WAIT_MAX;
use millpond_rules::requests;
use millpond_rules::time::Timestamp;
use serde_json::json;

use super::{queue_of, read, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Environment, Query, Target};
use crate::request::Phases;
use crate::routes::convert::job::{self, Object};
use crate::routes::convert::{evidence, job_input};
use crate::routes::handlers::json;
use crate::routes::handlers::messages::trails_of;
use listings::Subject;
use pages::{Cursor, Filter, Pages, Start};

/// The most pages that one search examines before it returns what it has.
const SEARCHED_PAGES_MAX: usize = 20;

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
    // Each wait holds a connection. Callers must poll rather than lock out the workers that they wait for.
    let must_poll = wait.is_some() && app.observer.http.is_crowded();
    if let Some(wait) = wait.filter(|_| !must_poll) {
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
    let object = job::with_logs(job::job_object(&queue, &found, true), &found);
    let mut response =
        json(if attempts.is_empty() { object } else { object.list("attempts", attempts) }.end());
    if must_poll {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response)
}

pub(crate) async fn find(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (queue, body) = (queue_of(target)?, read(app, parts, body).await?);
    let body = request::FIND.parse(&body)?;
    if sorted::is_needed(&body) {
        return sorted::find(app, target, Some(queue), job_input::job_id(body.get("after")), &body).await;
    }
    let mut filter = Filter::new(&body)?;
    filter.key = body.get("singleton_key").boxed();
    let size = body.get("page_size").number().unwrap_or(PAGE_SIZE_DEFAULT as usize);
    let scope = ["jobs", &*queue];
    let start = match (
        body.get("page_token").text().filter(|token| !token.is_empty()),
        job_input::job_id(body.get("after")),
    ) {
        (Some(token), _) => {
            Start::Token(Cursor::parse(&page::read_token(&scope, token)?).ok_or_else(|| page::refuse(token))?)
        }
        (None, Some(id)) => Start::After(one(app, target, &queue, id).await?.delivery.entered, size),
        (None, None) => Start::First,
    };
    let subject = Subject { app, target, queue: &queue, states: job_input::states(body.get("states")) };
    let mut pages = Pages::open(subject, filter, start).await?;
    let (mut jobs, mut bytes) = (Vec::new(), 0);
    for _ in 0..SEARCHED_PAGES_MAX {
        if jobs.len() == size || bytes >= PAGE_BYTES {
            break;
        }
        let Some(found) = pages.next(size - jobs.len()).await? else { break };
        jobs.extend(
            found.iter().map(|own| job::job(&queue, own, true)).inspect(|text| bytes += text.len() as u64),
        );
    }
    let token = pages.into_cursor().map(|cursor| page::token(&scope, &cursor.to_string()));
    Ok(json(Object::default().list("jobs", jobs).put("next_page_token", token.unwrap_or_default()).end()))
}

pub(crate) async fn purge(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (queue, body) = (queue_of(target)?, read(app, parts, body).await?);
    let states = job_input::states(request::PURGE.parse(&body)?.get("states"));
    let subject = Subject { app, target, queue: &queue, states };
    let mut pages = Pages::open(subject, Filter::default(), Start::First).await?;
    let mut deleted = 0;
    while let Some(count) = pages.purge().await? {
        deleted += count;
    }
    Ok(json(json!({ "deleted_count": deleted }).to_string()))
}

pub(crate) async fn redrive(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (queue, body) = (queue_of(target)?, read(app, parts, body).await?);
    let body = request::REDRIVE.parse(&body)?;
    let mut filter = Filter::new(&body)?;
    filter.source_queue = body.get("source_queue").boxed();
    filter.created_before = body.get("created_before").number().map(Timestamp::from_millis);
    let limit = body.get("limit").number().unwrap_or(JOBS_MAX);
    let mut redrive = Redrive::default();
    (redrive.destination, redrive.validate_only) =
        (body.get("destination").boxed(), body.get("validate_only").flag());
    // A redriven job that fails again comes back at the end of this queue, and must not be redriven twice.
    let began = app.engine.now();
    let subject = Subject { app, target, queue: &queue, states: vec![JobState::Created, JobState::Retry] };
    let mut pages = Pages::open(subject, filter, Start::First).await?;
    let (mut destinations, mut moved, mut conflicts, mut unroutable) =
        (BTreeMap::<_, (usize, usize)>::new(), 0, 0, 0);
    while moved + conflicts < limit
        && let Some(jobs) = pages.next((limit - moved - conflicts).min(JOBS_MAX)).await?
    {
        let is_old = |job: &&JobView| moved == 0 || job.delivery.sent_at <= began;
        redrive.ids = jobs.iter().filter(is_old).map(|job| job.row.id).collect();
        if redrive.ids.is_empty() {
            continue;
        }
        let results = submit(app, target, requests::redrive_jobs(queue.clone(), redrive.clone())).await?;

        for result in results {
            match result {
                Redriven::Moved(name) => {
                    moved += 1;
                    destinations.entry(name).or_default().0 += 1;
                }
                Redriven::Conflict(name) => {
                    conflicts += 1;
                    destinations.entry(name).or_default().1 += 1;
                }
                _ => unroutable += 1,
            }
        }
    }
    let destinations: Vec<_> =
        destinations.iter().map(|(queue, (moved, conflicts))| json!({ "queue": queue, "count": moved, "conflict_count": conflicts })).collect();
    let counts = Object::default().put("redriven_count", moved).put("conflict_count", conflicts);
    Ok(json(counts.put("unroutable_count", unroutable).put("destinations", destinations).end()))
}
