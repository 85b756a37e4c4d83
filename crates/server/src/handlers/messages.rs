//! Gets, peeks at and deletes messages, without taking leases or counting deliveries.
//!
//! Each request may read up to 8 MiB. Only the connection limit bounds how many do so at once.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::limits::CALL_BYTES_MAX;
use millpond_api::message::{Message, PeekRequest, render_messages};
use millpond_api::name::Kind;
use millpond_core::command::{Browse, Cursor, MessageRef, WaiterId};
use millpond_core::{Command, Outcome};

use super::{json, unexpected};
use crate::app::App;
use crate::convert::message::{message_of, messages_of, state_to_core};
use crate::error::ApiError;
use crate::extract::{self, Query, ResourcePath};
use crate::idempotency::{mark, no_arguments};

pub(crate) async fn get(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let wanted = named(app, path).await?;
    let answer = app.submit(&path.environment, Command::GetMessage(wanted)).await?;
    match (answer.outcome, answer.contents.first()) {
        (Outcome::Message(row), Some(content)) => Ok(json(message_of(&row, content, path)?.render())),
        (other, _) => Err(unexpected(&other)),
    }
}

pub(crate) async fn delete(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let key = no_arguments(app, parts, body).await?;
    let command = Command::DeleteMessage(named(app, path).await?);
    match app.submit_once(&path.environment, key, command).await? {
        (Outcome::MessageDeleted, repeated) => Ok(mark(json("{}"), repeated)),
        (other, _) => Err(unexpected(&other)),
    }
}

/// The message that a path names. What is no message id names none; whether there is such a queue still matters.
pub(super) async fn named(app: &App, path: &ResourcePath<'_>) -> Result<MessageRef, ApiError> {
    let queue = path.queue()?;
    if let Ok(message) = path.message.parse() {
        return Ok(MessageRef { queue, message });
    }
    app.submit(&path.environment, Command::GetQueue { queue }).await?;
    Err(ApiError::new(ErrorCode::MessageNotFound, "the message id in the path is not valid"))
}

pub(crate) async fn peek(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let body = extract::json_body(app, &parts.headers, body, CALL_BYTES_MAX).await?;
    let request = PeekRequest::parse(path.kind, &body)?;
    let partition = request.partition.as_deref().map(|id| path.part(Kind::Partition, id));
    let browse = Browse {
        queue: partition.unwrap_or_else(|| path.queue())?,
        state: state_to_core(request.state),
        after: None,
        from: None,
        until: None,
        limit: usize::try_from(request.max_messages).unwrap_or(usize::MAX),
        contents: true,
        // The engine names the call.
        waiter: WaiterId(0),
    };
    let (messages, _) = browse_messages(app, path, browse).await?;
    Ok(json(render_messages(&messages)))
}

/// A page of messages, and where the next one begins.
pub(super) async fn browse_messages(
    app: &App,
    path: &ResourcePath<'_>,
    browse: Browse,
) -> Result<(Vec<Message>, Option<Cursor>), ApiError> {
    let answer = app.submit(&path.environment, Command::Browse(browse)).await?;
    match answer.outcome {
        Outcome::Browsed(page) => Ok((messages_of(&page.deliveries, &answer.contents, path)?, page.next)),
        other => Err(unexpected(&other)),
    }
}
