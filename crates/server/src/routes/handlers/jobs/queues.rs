//! Creates, declares, reads, changes and deletes job queues.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::access::Role;
use millpond_api::limits::PAGE_TOKEN_BYTES_MAX;
use millpond_api::name::check_job_queue_id;
use millpond_api::response::{BlockedKeyList, JobQueueList, JobsDeclared};
use millpond_api::{ErrorCode, job as request};
use millpond_rules::job::limits::KEY_BYTES_MAX;
use millpond_rules::job::{DeclareMode, JobQueueView, Supervise};
use millpond_rules::queue::DeleteQueue;
use millpond_rules::requests::{self, Request};

use super::{cut_page, paging, queue_of, read, read_unkeyed, submit};
use crate::access::{audit_declaration, caller};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target, check_no_fields};
use crate::routes::convert::{job_declaration, job_input, job_queue};
use crate::routes::handlers::{json, respond};

async fn show(app: &App, target: &Target<'_>, request: Request<JobQueueView>) -> Result<Response, ApiError> {
    let view = submit(app, target, request).await?;
    Ok(respond(&job_queue::queue(&view, &target.environment, app.engine.database_id())))
}

pub(crate) async fn create(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["queue_id"])?;
    let name = query.text("queue_id").ok_or_else(|| ApiError::missing("queue_id"))?;
    check_job_queue_id(name).map_err(|fault| fault.at("queue_id", name))?;
    let body = read_unkeyed(app, parts, body).await?;
    let body = request::CREATE_QUEUE.parse(&body)?;
    let policy = job_input::policy(&body);
    let change = job_input::queue_change(&body);
    show(app, target, requests::create_job_queue(name.into(), policy.unwrap_or_default(), change)).await
}

pub(crate) async fn declare(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let declare = job_declaration::declare(&request::declaration::DECLARE.parse(&body)?)?;
    if declare.mode != DeclareMode::Ensure {
        caller().require_role(&[Role::Worker], "a declaration whose mode is not ensure")?;
    }
    let results = submit(app, target, requests::declare_queues(declare)).await?;
    for result in results.iter().filter(|own| own.created || own.changed) {
        audit_declaration(&caller(), target, &result.queue);
    }
    let changed: Vec<_> = results.iter().filter(|own| own.changed).map(|own| own.queue.clone()).collect();
    if !changed.is_empty() {
        // The declaration is stored, so a failure to read its progress is not an error.
        _ = submit(app, target, requests::await_backlogs(changed)).await;
    }
    Ok(respond(&JobsDeclared { results: results.into_iter().map(job_declaration::declared).collect() }))
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    show(app, target, requests::get_job_queue(queue_of(target)?)).await
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (after, size) = paging(&Query::of(&parts.uri, &["page_size", "page_token"])?, PAGE_TOKEN_BYTES_MAX)?;
    let mut views = submit(app, target, requests::list_job_queues(after, size + 1)).await?;
    let next_page_token = cut_page(&mut views, size, |view| view.queue.queue.name.clone());
    let job_queues = views
        .iter()
        .map(|view| job_queue::queue(view, &target.environment, app.engine.database_id()))
        .collect();
    Ok(respond(&JobQueueList { job_queues, next_page_token }))
}

pub(crate) async fn update(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::UPDATE_QUEUE.parse(&body)?;
    let mut change = job_input::queue_change(&body);
    change.reset = job_declaration::settings(body.get("reset"));
    show(app, target, requests::update_job_queue(queue_of(target)?, change)).await
}

pub(crate) async fn hold(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::limit::HOLD_QUEUE.parse(&body)?;
    let until = job_input::hold(&body)?;
    let queue = queue_of(target)?;
    let hold = match (body.get("group_id").boxed(), body.get("limit").flag()) {
        (Some(_), true) => return Err(job_input::excluded("limit", "group_id")),
        (Some(group), false) => requests::hold_job_group(queue, group, until),
        (None, true) => requests::hold_limit_of(queue, until),
        (None, false) => requests::hold_job_queue(queue, until),
    };
    show(app, target, hold).await
}

pub(crate) async fn close_breaker(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let group = request::limit::CLOSE_BREAKER.parse(&body)?.get("group_id").boxed();
    show(app, target, requests::close_breaker(queue_of(target)?, group)).await
}

pub(crate) async fn delete(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["allow_missing", "force"])?;
    let (name, allow_missing, force) =
        (queue_of(target)?, query.flag("allow_missing")?, query.flag("force")?);
    check_no_fields(&read_unkeyed(app, parts, body).await?)?;
    // A plain queue of this name must not be deleted here.
    match submit(app, target, requests::get_job_queue(name.clone())).await {
        Err(error) if allow_missing && error.code() == ErrorCode::QueueNotFound => return Ok(json("{}")),
        found => found?,
    };
    let delete = DeleteQueue { name, etag: None, allow_missing: true, force, validate_only: false };
    app.submit(&target.environment, requests::delete_queue(delete)).await?;
    Ok(json("{}"))
}

/// Subscribes a queue to an event, or unsubscribes it.
pub(crate) async fn subscribe<const WANTED: bool>(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let event = request::SUBSCRIBE.parse(&body)?.get("event").boxed().unwrap_or_default();
    show(app, target, requests::subscribe_queue(queue_of(target)?, event, WANTED)).await
}

pub(crate) async fn blocked_keys(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (after, size) = paging(&Query::of(&parts.uri, &["page_size", "page_token"])?, KEY_BYTES_MAX)?;
    let mut keys = submit(app, target, requests::blocked_keys(queue_of(target)?, after, size + 1)).await?;
    let next_page_token = cut_page(&mut keys, size, Clone::clone);
    Ok(respond(&BlockedKeyList { keys: keys.into_iter().map(String::from).collect(), next_page_token }))
}

pub(crate) async fn supervise(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::SUPERVISE.parse(&body)?;
    let mut supervise = Supervise::default();
    supervise.sample = body.get("sample").flag();
    supervise.queue = body.get("queue").boxed();
    supervise.sample_retention = job_input::span(body.get("statistics_retention"));
    submit(app, target, requests::supervise(supervise)).await?;
    Ok(json("{}"))
}
