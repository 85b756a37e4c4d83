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
use millpond_rules::app::LeaseBatch;
use millpond_rules::job::Span;
use millpond_rules::queue::Send;
use millpond_rules::requests::{self, Request};

use super::{JSON, json, read};
use crate::app::App;
use crate::error::ApiError;
use crate::http::delivery::{Deliveries, ReceiptBody};
use crate::http::extract::{self, Query, Target};
use crate::http::idempotency::{Key, mark};
use crate::request::Phases;
use crate::routes::convert::object::Object;
use crate::routes::convert::{app as render, app_input};

pub(super) async fn run<T>(app: &App, target: &Target<'_>, request: Request<T>) -> Result<T, ApiError> {
    let in_consumer = |field: &str| field.replace("dead_letter", "consumers.dead_letter_queue");
    Ok(app.submit(&target.environment, request).await.map_err(|error| error.under(in_consumer))?.outcome)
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
    Ok(json(render::app(&run(app, target, requests::get_app()).await?)))
}

pub(crate) async fn update(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let cap = request::UPDATE.parse(&body)?.get("daily_operations_max").change(|value| value.number());
    Ok(json(render::app(
        &run(app, target, cap.map_or_else(requests::get_app, requests::set_daily_cap)).await?,
    )))
}

pub(crate) async fn deploy(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::DEPLOY.parse(&body)?;
    let mut deploy = app_input::deploy(&body);
    deploy.replace = body.get("replace").flag();
    Ok(json(render::version(&run(app, target, requests::deploy(deploy)).await?)))
}

pub(crate) async fn rollback(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let version = request::ROLLBACK.parse(&body)?.get("version").number().unwrap_or_default();
    Ok(json(render::version(&run(app, target, requests::roll_back(version)).await?)))
}

pub(crate) async fn list_versions(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let versions = run(app, target, requests::list_versions()).await?;
    Ok(json(Object::default().list("versions", versions.iter().map(render::version)).end()))
}

pub(crate) async fn get_version(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    Ok(json(render::version(&run(app, target, requests::get_version(number_of(target, "version")?)).await?)))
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
    let batches = run(app, target, requests::list_batches(queue.map(Into::into), size as usize)).await?;
    Ok(json(Object::default().list("batches", batches.iter().map(|own| render::batch(own).end())).end()))
}

pub(crate) async fn send(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let (queue, key) = (queue_of(target)?, Key::of(&parts.headers)?);
    let body = extract::json_body(&app.bodies, &parts.headers, body, BODY_BYTES_MAX).await?;
    let messages = app_input::messages(&request::SEND.parse(&body)?)?;
    let send = Send { queue, messages, idempotency: key.with(parts, &body) };
    let sent = app.submit(&target.environment, requests::send(send)).await?.outcome;
    let ids: Vec<String> = sent.ids.iter().map(ToString::to_string).collect();
    Ok(mark(json(render_sent(&ids)), sent.repeated))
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
    lease.queue = queue;
    lease.version = version;
    lease.wait = Span(wait);
    Phases::may_wait(lease.wait.duration());
    let mut shutdown = app.shutdown.clone();
    let answer = tokio::select! {
        biased;
        answer = app.submit(environment, requests::lease_batch(lease)) => answer?,
        () = shutdown.draining(), if wait > 0 => return Ok(json(render::leased(environment, version, None))),
    };
    let (current, batch) = &answer.outcome;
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
    Ok(json(render::batch(&run(app, target, requests::settle_batch(settle)).await?).end()))
}
