//! `:send`. The content type and headers select one of four body formats.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::duration;
use millpond_api::event::binary;
use millpond_api::limits::CALL_BYTES_MAX;
use millpond_api::name::Kind;
use millpond_api::send::{
    SEND_PARAMETERS, SendForm, SendOptions, SendRequest, TOPIC_SEND_PARAMETERS, has_event_headers,
    render_sent,
};
use millpond_rules::queue::{NewMessage, Send, Sent};
use millpond_rules::requests;
use millpond_rules::topic::Start;

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{self, Query, ResourcePath};
use crate::http::idempotency::{CallDigest, Key, event_headers, mark};
use crate::routes::convert::message::{content_of, new_message};
use crate::routes::incoming::{self, Draft};
use crate::routes::submit::create_command;

pub(crate) async fn send(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let is_topic = path.kind == Kind::Topic;
    let query = Query::of(&parts.uri, if is_topic { TOPIC_SEND_PARAMETERS } else { SEND_PARAMETERS })?;
    let options = SendOptions::from_query(|name| query.text(name))?;
    let headers = &parts.headers;
    let has_event = has_event_headers(headers.keys().map(|name| name.as_str()));
    let form = SendForm::choose(extract::content_type(headers), has_event)?;
    let partition = query.text("partition").map(|id| partition_of(path, id)).transpose()?;
    let create_if_missing: Vec<_> =
        partition.clone().map(|name| create_command(name, Start::default())).into_iter().collect();
    let queue = partition.map_or_else(|| path.queue(), Ok)?;
    let key = Key::of(headers)?;
    if form == SendForm::Binary {
        let content_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
        let event = binary::parse_attributes(event_headers(headers), content_type)?;
        let digest = Some(CallDigest::of(parts));
        let environment = &path.environment;
        let draft = Draft { environment, queue, create_if_missing, event, options, key, digest, once: None };
        return Ok(answer(&incoming::send(app, draft, body).await?));
    }
    let body = app.bodies.read_json(body, CALL_BYTES_MAX).await?;
    let messages = with_options(options, SendRequest::parse(form, &body)?)?;
    if messages.is_empty() {
        // An empty CloudEvents batch stores nothing, but a mistyped destination is still an error.
        app.submit(&path.environment, requests::get_queue(path.queue()?)).await?;
        return Ok(json(render_sent::<&str>(&[])));
    }
    let send = Send { queue, messages, idempotency: key.with(parts, &body) };
    Ok(answer(
        &app.submit_creating(&path.environment, &create_if_missing, requests::send(send)).await?.outcome,
    ))
}

fn partition_of(path: &ResourcePath<'_>, id: &str) -> Result<Box<str>, ApiError> {
    Kind::Partition.check_id(id).map_err(|fault| fault.at("partition", id))?;
    path.part(Kind::Partition, id)
}

fn answer(sent: &Sent) -> Response {
    let ids: Vec<String> = sent.ids.iter().map(ToString::to_string).collect();
    mark(json(render_sent(&ids)), sent.repeated)
}

/// Returns the messages, each with the request's options.
fn with_options(options: SendOptions, request: SendRequest) -> Result<Vec<NewMessage>, ApiError> {
    if options.delay.is_some() && request.delay.is_some() {
        let value = duration::render(options.delay.unwrap_or_default());
        return Err(ApiError::field(
            "delay",
            value,
            "delay is set in both the query and the body, expected one",
        ));
    }
    let options = SendOptions { delay: options.delay.or(request.delay), ..options };
    Ok(request.events.into_iter().map(|event| new_message(content_of(event), options)).collect())
}
