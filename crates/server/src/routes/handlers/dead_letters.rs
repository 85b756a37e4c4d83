//! Lists, replays and redrives dead letters.
//!
//! Two concurrent replays or redrives with the same idempotency key both run. The later one returns
//! `idempotency_key_reused` or the other's result.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::dead_letters::{
    DEAD_LETTERS_PARAMETERS, ListDeadLettersRequest, RedriveRequest, ReplayRequest, Selection, TimeSpan,
    render_dead_letters, render_redriven, render_replayed,
};
use millpond_api::{ErrorCode, page, sylphx};
use millpond_rules::command::WaiterId;
use millpond_rules::queue::{Browse, DeliveryState};
use millpond_rules::time::Timestamp;
use millpond_runtime::Which;

use super::json;
use super::messages::{browse_messages, cursor_at, position_of};
use crate::access::reach;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, ResourcePath};
use crate::http::idempotency::{keyed_body, mark};
use crate::http::reads::Read;
use crate::request::Phases;
use crate::routes::convert::queue::queue_of;

pub(crate) async fn list(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, DEAD_LETTERS_PARAMETERS)?;
    let queue = path.queue()?;
    let list = ListDeadLettersRequest::parse(&path.name_of(&queue)?, |name| query.text(name))?;
    let after =
        list.after.as_deref().map(|position| cursor_at(position).ok_or_else(|| page::refuse(position)));
    let browse = Browse {
        queue,
        state: DeliveryState::Dead,
        after: after.transpose()?,
        from: list.died.start.map(Timestamp::from_millis),
        until: list.died.end.map(Timestamp::from_millis),
        limit: usize::try_from(list.page_size).unwrap_or(usize::MAX),
        contents: true,
        // The engine assigns the ID.
        waiter: WaiterId(0),
    };
    let _share = app.reads.reserve(&path.environment, Read::Page).await?;
    let (messages, next) = browse_messages(app, path, browse).await?;
    let position = next.map(position_of);
    let token = position.map(|position| list.token_after(&position)).unwrap_or_default();
    Ok(json(render_dead_letters(&messages, &token)))
}

/// Makes dead letters ready again in the same queue or group.
pub(crate) async fn replay(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let (body, key) = keyed_body(&app.bodies, parts, body).await?;
    let is_sylphx = parts.uri.path().starts_with(sylphx::PREFIX);
    let request = if is_sylphx { ReplayRequest::parse_sylphx(&body)? } else { ReplayRequest::parse(&body)? };
    let selected = select(request.selection);
    let environment = &path.environment.text;
    let queue = path.queue()?;
    let work = app.engine.replay(environment, &queue, selected.which, key);
    let done = Phases::engine(work).await??;
    Ok(mark(json(render_replayed(done.tally.done)), done.repeated))
}

/// Moves dead letters to another queue.
pub(crate) async fn redrive(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let (body, key) = keyed_body(&app.bodies, parts, body).await?;
    let request = RedriveRequest::parse(&body)?;
    let home = &path.environment.name;
    let to = request.destination.map(|queue| queue_of("destination", &queue, home)).transpose()?;
    check_destination(to.as_deref())?;
    let selected = select(request.selection);
    let environment = &path.environment.text;
    let queue = path.queue()?;
    let work = app.engine.redrive(environment, &queue, to.as_deref(), selected.which, key);
    let done = Phases::engine(work).await??;
    let skipped = done.tally.skipped + selected.unknown;
    Ok(mark(json(render_redriven(done.tally.done, skipped)), done.repeated))
}

/// Without a destination, each message returns to its own source, which can be any queue.
fn check_destination(to: Option<&str>) -> Result<(), ApiError> {
    let reach = reach();
    match to {
        Some(queue) => Ok(reach.check(queue)?),
        None if reach.is_limited() => {
            let detail =
                format!("a key that is limited to {reach} must give a destination, or use failures:retry");
            Err(ApiError::new(ErrorCode::CredentialScope, detail))
        }
        None => Ok(()),
    }
}

/// A converted selection, and the number of malformed IDs in it, which cannot match any message.
struct Selected {
    which: Which,
    unknown: u64,
}

fn select(selection: Selection) -> Selected {
    match selection {
        Selection::Died(TimeSpan { start, end }) => {
            let bound = |millis: Option<i64>| millis.map(Timestamp::from_millis);
            Selected { which: Which::Died { from: bound(start), until: bound(end) }, unknown: 0 }
        }
        Selection::Messages(ids) => {
            let known: Vec<_> = ids.iter().filter_map(|id| id.parse().ok()).collect();
            let unknown = ids.len().saturating_sub(known.len());
            Selected { which: Which::Messages(known), unknown: u64::try_from(unknown).unwrap_or(0) }
        }
    }
}
