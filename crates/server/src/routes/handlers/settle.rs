//! `:ack`, `:nack` and `:extend`, which report stale leases and settle the rest, and `:settle`, which
//! combines them with sends in one commit.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use millpond_api::access::Scope;
use millpond_api::limits::CALL_BYTES_MAX;
use millpond_api::name::Kind;
use millpond_api::settle::{
    AckRequest, ExtendRequest, LeaseId, NackRequest, SettleRequest, render_settled, render_stale,
};
use millpond_rules::command::Idempotency;
use millpond_rules::queue::{Require, Sent, Settle, SettleAction};
use millpond_rules::requests;
use millpond_runtime::Answer;

use super::json;
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{self, Query, ResourcePath};
use crate::http::idempotency::{keyed_body, mark, retry_key};
use crate::routes::convert::settle::{
    is_valid_lease_id, partitions_of, path_in_settle, settlements, stale_of, to_settle,
};

pub(crate) async fn ack(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let request = AckRequest::parse(path.kind, &body)?;
    let queue = reader(path, request.group.as_deref())?;
    settle(app, path, &queue, request.leases, SettleAction::Ack, None, retry_key(parts, &body)).await
}

pub(crate) async fn nack(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let request = NackRequest::parse(path.kind, &body)?;
    let (queue, action) = (reader(path, request.group.as_deref())?, SettleAction::Nack(request.delay));
    settle(app, path, &queue, request.leases, action, request.error, retry_key(parts, &body)).await
}

pub(crate) async fn extend(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let request = ExtendRequest::parse(path.kind, &read(app, parts, body).await?)?;
    settle(
        app,
        path,
        &reader(path, request.group.as_deref())?,
        request.leases,
        SettleAction::Extend(request.visibility_timeout),
        None,
        None,
    )
    .await
}

async fn read(app: &App, parts: &Parts, body: Body) -> Result<Bytes, ApiError> {
    Query::of(&parts.uri, &[])?;
    extract::json_body(&app.bodies, &parts.headers, body, CALL_BYTES_MAX).await
}

/// Returns the core's name for the queue in the path, or for the topic's group.
fn reader(path: &ResourcePath<'_>, group: Option<&str>) -> Result<Box<str>, ApiError> {
    group.map_or_else(|| path.queue(), |group| path.part(Kind::Group, group))
}

/// Fails if the queue does not exist.
async fn check_queue(app: &App, path: &ResourcePath<'_>, queue: &str) -> Result<(), ApiError> {
    app.submit(&path.environment, requests::get_queue(queue.into())).await.map(drop)
}

async fn settle(
    app: &App,
    path: &ResourcePath<'_>,
    queue: &str,
    leases: Vec<LeaseId>,
    action: SettleAction,
    error: Option<String>,
    key: Option<Idempotency>,
) -> Result<Response, ApiError> {
    let settlements = settlements(queue, &leases, action, error.as_deref());
    if settlements.is_empty() {
        // No lease ID is well-formed, but a missing queue is still an error.
        check_queue(app, path, queue).await?;
        return Ok(json(render_stale(&leases)));
    }
    let request = requests::settle(Settle { settlements, sends: Vec::new(), require: Require::Fresh });
    let answer = app.submit(&path.environment, request.once(key)).await?;
    Ok(mark(json(render_stale(&stale_of(leases, &answer.outcome.0))), answer.repeated))
}

/// Applies acks, nacks, extensions and sends in one commit.
pub(crate) async fn together(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let (body, key) = keyed_body(&app.bodies, parts, body).await?;
    let request = SettleRequest::parse(path.kind, &body)?;
    if !request.sends.is_empty() {
        caller().require(Scope::Publish, "a settle with sends")?;
        app.check_durability()?;
    }
    let queue = reader(path, request.group.as_deref())?;
    let leases: Vec<LeaseId> = request.leases().cloned().collect();
    let all_or_nothing = request.require_all || !request.sends.is_empty();
    let unknown: Vec<_> = leases.iter().filter(|lease| !is_valid_lease_id(lease)).collect();
    // Malformed IDs cannot be passed to the core. A missing queue is still reported first.
    if all_or_nothing && !unknown.is_empty() {
        check_queue(app, path, &queue).await?;
        let ids: Vec<_> = unknown.iter().map(|lease| &lease.message_id).collect();
        return Err(ApiError::lease_stale(&ids));
    }
    if unknown.len() == leases.len() && request.sends.is_empty() {
        check_queue(app, path, &queue).await?;
        return Ok(json(render_settled(&leases, &[])));
    }

    let command = to_settle(&queue, &path.queue()?, request, &path.environment.name)?;
    let create_if_missing = partitions_of(&command);
    let answer =
        app.submit_creating(&path.environment, &create_if_missing, requests::settle(command).once(key)).await;
    let Answer { outcome: (stale, sent), repeated, .. } =
        answer.map_err(|error| error.under(path_in_settle))?;
    let ids = |sent: &Sent| sent.ids.iter().map(ToString::to_string).collect::<Vec<_>>();
    let sends: Vec<_> = sent.iter().map(ids).collect();
    Ok(mark(json(render_settled(&stale_of(leases, &stale), &sends)), repeated))
}
