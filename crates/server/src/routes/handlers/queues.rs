//! Creates, gets, pauses, purges and deletes queues. Topics, groups and partitions share these
//! handlers.

use std::hash::{BuildHasher, RandomState};

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::name::Kind;
use millpond_api::purge::{PurgeRequest, render_purged};
use millpond_api::queue::{QueueBody, QueueUpdate};
use millpond_rules::queue::{DeleteQueue, QueueView};
use millpond_rules::requests::{self, Request};
use millpond_runtime::Answer;

use super::update_queue::{IfMatch, one_etag};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{self, Query, ResourcePath};
use crate::http::idempotency::{keyed_body, mark, no_arguments};
use crate::routes::convert::queue;

/// The alphabet of generated IDs, with five bits per character.
const ID_ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// The number of random characters in a generated ID: 60 bits.
const ID_LENGTH: usize = 12;

pub(crate) async fn create(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let id_parameter = path.kind.id_parameter();
    let query = Query::of(&parts.uri, &[id_parameter, "validate_only"])?;
    let validate_only = query.flag("validate_only")?;
    let given = query.text(id_parameter);
    let given = given.map(|id| path.member(id_parameter, id)).transpose()?;
    let (body, key) = keyed_body(&app.bodies, parts, body).await?;
    let update = QueueUpdate::parse(path.kind, &body, None)?;
    let name = new_name(given, &update.body, path)?;
    let create = queue::to_create(path.kind, name, &update, &path.environment.name, validate_only)?;
    let answer = app.submit(&path.environment, requests::create_queue(create).once(key)).await;
    show(&answer.map_err(|error| error.under(queue::path_of))?, path)
}

/// Returns the new resource's name: from the ID in the query, else from the name in the body, else generated.
fn new_name(
    given: Option<Box<str>>,
    body: &QueueBody,
    path: &ResourcePath<'_>,
) -> Result<Box<str>, ApiError> {
    let Some(name) = &body.name else {
        return given
            .map_or_else(|| path.member(path.kind.id_parameter(), &generate_id(&path.kind.noun()[..1])), Ok);
    };
    let own = match given {
        Some(given) => given,
        None => path.member("name", name.id())?,
    };
    let expected = path.name_of(&own)?;
    if *name != expected {
        let detail = format!("name is {name}, expected {expected}");
        return Err(ApiError::field("name", name.to_string(), detail));
    }
    Ok(own)
}

/// Generates a random ID with this prefix.
pub(super) fn generate_id(prefix: &str) -> String {
    let random = RandomState::new().hash_one("id");
    let digit = |at: usize| ID_ALPHABET[usize::try_from((random >> (5 * at)) & 31).unwrap_or(0)];
    prefix.chars().chain((0..ID_LENGTH).map(|at| char::from(digit(at)))).collect()
}

pub(crate) async fn get(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let command = requests::get_queue(path.queue()?);
    show(&app.submit(&path.environment, command).await?, path)
}

pub(crate) async fn delete(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let known = ["allow_missing", "etag", "validate_only", "force"];
    // Only queues and topics can be in use by another resource.
    let known = if matches!(path.kind, Kind::Queue | Kind::Topic) { &known[..] } else { &known[..3] };
    let query = Query::of(&parts.uri, known)?;
    let if_match = IfMatch::of(&parts.headers)?;
    let command = requests::delete_queue(DeleteQueue {
        name: path.queue()?,
        etag: one_etag([query.text("etag"), if_match.etag()])?.map(Into::into),
        allow_missing: query.flag("allow_missing")? && if_match != IfMatch::Any,
        force: query.flag("force")?,
        validate_only: query.flag("validate_only")?,
    });
    let key = no_arguments(&app.bodies, parts, body).await?;
    Ok(mark(super::json("{}"), app.submit(&path.environment, command.once(key)).await?.repeated))
}

pub(crate) async fn pause(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let command = requests::pause_queue(path.queue()?);
    show_changed(app, path, parts, body, command).await
}

pub(crate) async fn resume(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let command = requests::resume_queue(path.queue()?);
    show_changed(app, path, parts, body, command).await
}

async fn show_changed(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
    command: Request<QueueView>,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let key = no_arguments(&app.bodies, parts, body).await?;
    show(&app.submit(&path.environment, command.once(key)).await?, path)
}

pub(crate) async fn purge(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let (body, key) = keyed_body(&app.bodies, parts, body).await?;
    if path.kind == Kind::Topic {
        extract::check_no_fields(&body)?;
    }
    let target = queue::purge_target(PurgeRequest::parse(&body)?.target);
    let answer =
        app.submit(&path.environment, requests::purge_queue(path.queue()?, target).once(key)).await?;
    Ok(mark(super::json(render_purged(answer.outcome)), answer.repeated))
}

pub(super) fn show(answer: &Answer<QueueView>, path: &ResourcePath<'_>) -> Result<Response, ApiError> {
    let view = &answer.outcome;
    let name = path.name_of(&view.queue.name)?;
    Ok(mark(super::json(queue::from_view(view, name).render()), answer.repeated))
}
