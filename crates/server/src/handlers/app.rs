//! The app API: versions, sends and batches. A batch whose response does not reach its host returns to its queue.

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::job::{BODY_BYTES_MAX, JOBS_MAX};
use millpond_api::name::check_id;
use millpond_api::send::render_sent;
use millpond_api::{app as request, page};
use millpond_rules::app::{AppCommand, AppOutcome, LeaseBatch};
use millpond_rules::command::Send;
use millpond_rules::job::Span;
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome};

use super::{JSON, json, read, unexpected};
use crate::app::App;
use crate::convert::job::Object;
use crate::convert::{app as render, app_input};
use crate::delivery::{Deliveries, ReceiptBody};
use crate::error::ApiError;
use crate::extract::{self, Query, Target};
use crate::idempotency::{Key, mark};
use crate::request::Phases;

/// Applies a command and renders its result, wrapped in a list if it has a name for one.
async fn run(
    app: &App,
    target: &Target<'_>,
    command: AppCommand,
    list: Option<&str>,
) -> Result<Response, ApiError> {
    let answer = app.submit_job(&target.environment, JobCommand::App(command)).await;
    let answer = answer
        .map_err(|error| error.under(|field| field.replace("dead_letter", "consumers.dead_letter_queue")))?;
    let items: Vec<String> = match answer.outcome {
        JobOutcome::App(AppOutcome::App(view)) => vec![render::app(&view)],
        JobOutcome::App(AppOutcome::Batches(views)) => {
            views.iter().map(|own| render::batch(own).end()).collect()
        }
        JobOutcome::App(AppOutcome::Versions(views)) => views.iter().map(render::version).collect(),
        other => return Err(unexpected(&other)),
    };
    Ok(json(match list {
        Some(name) => Object::default().list(name, items).end(),
        None => items.concat(),
    }))
}

fn queue_of(target: &Target<'_>) -> Result<Box<str>, ApiError> {
    let name = target.raw("queue");
    check_id(name).map_err(|fault| fault.at("queue", name))?;
    Ok(name.into())
}

fn number_of(target: &Target<'_>, name: &str) -> Result<u64, ApiError> {
    let text = target.raw(name);
    let number = text.parse().ok().filter(|number| *number > 0 && !text.starts_with('+'));
    number.ok_or_else(|| ApiError::field(name, text, format!("{name} is {text}, expected a number from 1")))
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    run(app, target, AppCommand::Get, None).await
}

pub(crate) async fn update(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let cap = request::UPDATE.parse(&body)?.get("daily_operations_max").change(|value| value.number());
    run(app, target, cap.map_or(AppCommand::Get, AppCommand::SetDailyCap), None).await
}

pub(crate) async fn deploy(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let deploy = app_input::deploy(&request::DEPLOY.parse(&body)?);
    run(app, target, AppCommand::Deploy(Box::new(deploy)), None).await
}

pub(crate) async fn rollback(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let version = request::ROLLBACK.parse(&body)?.get("version").number().unwrap_or_default();
    run(app, target, AppCommand::Rollback(version), None).await
}

pub(crate) async fn list_versions(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    run(app, target, AppCommand::ListVersions, Some("versions")).await
}

pub(crate) async fn get_version(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    run(app, target, AppCommand::GetVersion(number_of(target, "version")?), None).await
}

pub(crate) async fn list_batches(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["page_size", "queue"])?;
    let (size, queue) = (page::read_size(query.text("page_size"), JOBS_MAX as u32)?, query.text("queue"));
    queue.map_or(Ok(()), |name| check_id(name).map_err(|fault| fault.at("queue", name)))?;
    run(app, target, AppCommand::ListBatches(queue.map(Into::into), size as usize), Some("batches")).await
}

pub(crate) async fn send(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let (queue, key) = (queue_of(target)?, Key::of(&parts.headers)?);
    let body = extract::json_body(app, &parts.headers, body, BODY_BYTES_MAX).await?;
    let messages = app_input::messages(&request::SEND.parse(&body)?)?;
    let send = Send { queue, messages, idempotency: key.with(parts, &body) };
    match app.submit(&target.environment, Command::Send(send)).await?.outcome {
        Outcome::Sent(sent) => {
            let ids: Vec<String> = sent.ids.iter().map(ToString::to_string).collect();
            Ok(mark(json(render_sent(&ids)), sent.repeated))
        }
        other => Err(unexpected(&other)),
    }
}

pub(crate) async fn lease(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (queue, body) = (queue_of(target)?, read(app, parts, body).await?);
    let (body, environment) = (request::LEASE.parse(&body)?, &target.environment);
    let (version, wait) = (body.get("version").number().unwrap_or(0), body.get("wait").number().unwrap_or(0));
    let mut lease = LeaseBatch::default();
    (lease.queue, lease.version, lease.wait) = (queue, version, Span(wait));
    Phases::may_wait(lease.wait.duration());
    let (mut shutdown, nothing) =
        (app.shutdown.clone(), || Ok(json(render::leased(environment, version, None))));
    let answer = tokio::select! {
        biased;
        answer = app.submit_job(environment, JobCommand::App(AppCommand::Lease(lease))) => answer?,
        () = shutdown.draining(), if wait > 0 => return nothing(),
    };
    // An engine that shuts down ends every wait with an empty fetch.
    let JobOutcome::App(AppOutcome::Leased(current, batch)) = &answer.outcome else { return nothing() };
    let text = render::leased(environment, *current, batch.as_deref());
    let Some(receipt) = answer.receipt else { return Ok(json(text)) };
    let deliveries = parts.extensions.get::<Deliveries>().cloned();
    let mut response = Response::new(Body::new(ReceiptBody::new(text.into(), receipt, deliveries)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    Ok(response)
}

pub(crate) async fn settle(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (queue, batch) = (queue_of(target)?, number_of(target, "batch")?);
    let body = read(app, parts, body).await?;
    let settle = app_input::settle(queue, batch, &request::SETTLE.parse(&body)?)?;
    run(app, target, AppCommand::Settle(Box::new(settle)), None).await
}
