//! Gets, peeks at and deletes messages, without taking leases or counting deliveries.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::limits::CALL_BYTES_MAX;
use millpond_api::message::{Message, PeekRequest, render_messages};
use millpond_api::name::Kind;
use millpond_api::{ErrorCode, page};
use millpond_rules::command::WaiterId;
use millpond_rules::evidence::Trail;
use millpond_rules::id::Sequence;
use millpond_rules::queue::{Browse, Cursor, DeliveryRow, DueKey, MessageContent, MessageRef, ReadyKey};
use millpond_rules::requests;
use millpond_rules::time::Timestamp;

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{self, Environment, Query, ResourcePath};
use crate::http::idempotency::{mark, no_arguments};
use crate::http::reads::Read;
use crate::routes::convert::message::{message_of, state_to_core};

pub(crate) async fn get(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let wanted = named(app, path).await?;
    let _share = app.reads.reserve(&path.environment, Read::Message).await?;
    let answer = app.submit(&path.environment, requests::get_message(wanted)).await?;

    let messages = with_attempts(app, path, vec![answer.outcome], &answer.contents).await?;
    Ok(json(messages.iter().map(Message::render).collect::<String>()))
}

pub(crate) async fn delete(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let key = no_arguments(&app.bodies, parts, body).await?;
    let request = requests::delete_message(named(app, path).await?).once(key);
    Ok(mark(json("{}"), app.submit(&path.environment, request).await?.repeated))
}

/// Returns the message that a path names. A malformed ID is not found, but a missing queue is reported first.
pub(super) async fn named(app: &App, path: &ResourcePath<'_>) -> Result<MessageRef, ApiError> {
    let queue = path.queue()?;
    if let Ok(message) = path.message.parse() {
        return Ok(MessageRef { queue, message });
    }
    app.submit(&path.environment, requests::get_queue(queue)).await?;
    Err(ApiError::new(ErrorCode::MessageNotFound, "the message id in the path is not valid"))
}

pub(crate) async fn peek(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let request = PeekRequest::parse(
        path.kind,
        &extract::json_body(&app.bodies, &parts.headers, body, CALL_BYTES_MAX).await?,
    )?;
    let partition = request.partition.as_deref().map(|id| path.part(Kind::Partition, id));
    let queue = partition.unwrap_or_else(|| path.queue())?;
    let scope = [&*path.environment.text, &queue, request.state.as_str()];
    let position = |token| cursor_at(&page::read_token(&scope, token)?).ok_or_else(|| page::refuse(token));
    let browse = Browse {
        queue: queue.clone(),
        state: state_to_core(request.state),
        after: request.page_token.as_deref().map(position).transpose()?,
        from: None,
        until: None,
        limit: usize::try_from(request.max_messages).unwrap_or(usize::MAX),
        contents: true,
        // The engine assigns the ID.
        waiter: WaiterId(0),
    };
    let _share = app.reads.reserve(&path.environment, Read::Page).await?;
    let (messages, next) = browse_messages(app, path, browse).await?;
    let token = next.map(|next| page::token(&scope, &position_of(next)));
    Ok(json(render_messages(&messages, token.as_deref())))
}

/// Returns a page of messages and the cursor for the next page.
pub(super) async fn browse_messages(
    app: &App,
    path: &ResourcePath<'_>,
    browse: Browse,
) -> Result<(Vec<Message>, Option<Cursor>), ApiError> {
    let answer = app.submit(&path.environment, requests::browse(browse)).await?;
    let page = answer.outcome;
    Ok((with_attempts(app, path, page.deliveries, &answer.contents).await?, page.next))
}

async fn with_attempts(
    app: &App,
    path: &ResourcePath<'_>,
    rows: Vec<DeliveryRow>,
    contents: &[Arc<MessageContent>],
) -> Result<Vec<Message>, ApiError> {
    if rows.len() != contents.len() {
        return Err(ApiError::internal(format!("{} messages, {} contents", rows.len(), contents.len())));
    }
    let trails = trails_of(app, &path.environment, rows.clone()).await?;
    let parts = rows.iter().zip(contents).zip(&trails);
    parts.map(|((row, content), trail)| message_of(row, content, &trail.attempts, path)).collect()
}

/// Returns the trail of each delivery.
pub(super) async fn trails_of(
    app: &App,
    environment: &Environment,
    rows: Vec<DeliveryRow>,
) -> Result<Vec<Trail>, ApiError> {
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    Ok(app.submit(environment, requests::trails(rows)).await?.outcome)
}

/// Encodes a cursor for a page token.
pub(super) fn position_of(cursor: Cursor) -> String {
    match cursor {
        Cursor::Due(key) => format!("{} {}", key.due_at.as_millis(), key.sequence),
        Cursor::Ready(key) => {
            format!(
                "{} {} {} {}",
                key.order_at.as_millis(),
                key.sequence,
                key.priority_descending,
                key.retried
            )
        }
    }
}

/// Decodes [`position_of`].
pub(super) fn cursor_at(position: &str) -> Option<Cursor> {
    let mut parts = position.split(' ');
    let at = Timestamp::from_millis(parts.next()?.parse().ok()?);
    let sequence = Sequence(parts.next()?.parse().ok()?);
    let Some(priority) = parts.next() else { return Some(Cursor::Due(DueKey { due_at: at, sequence })) };
    let (priority_descending, retried) = (priority.parse().ok()?, parts.next()?.parse().ok()?);
    Some(Cursor::Ready(ReadyKey { priority_descending, retried, order_at: at, sequence }))
}
