//! Sends one message, whose payload is the request body.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use millpond_api::vercel::answer::{JSON, render_sent};
use millpond_api::vercel::event;
use millpond_api::vercel::handle::duplicate_id;
use millpond_api::vercel::header::SendHeaders;
use millpond_rules::queue::Sent;

use super::{Call, Refusal, random};
use crate::app::App;
use crate::error::ApiError;
use crate::http::idempotency::Key;
use crate::http::incoming::{self, Draft};

const MESSAGE_ID: HeaderName = HeaderName::from_static("vqs-message-id");

pub(crate) async fn send(app: &App, call: &Call<'_>, body: Body) -> Result<Response, Refusal> {
    let SendHeaders { key, options } = SendHeaders::read(|name| call.header(name))?;
    let draft = Draft {
        environment: &call.environment,
        queue: call.log(),
        create_if_missing: call.log_resources(),
        event: event(&call.names.topic, |name| call.header(name))?,
        options,
        key: Key::of_vercel(key),
        digest: None,
    };
    let sent = incoming::send(app, draft, body).await?;
    let id = answered_id(&sent)?;
    let mut response = Response::new(Body::from(render_sent(&id)));
    *response.status_mut() = StatusCode::CREATED;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    if let Ok(id) = HeaderValue::try_from(id) {
        headers.insert(MESSAGE_ID, id);
    }
    Ok(response)
}

/// Returns the message ID for the response. A deduplicated send gets a new ID that encodes the original's.
pub(super) fn answered_id(sent: &Sent) -> Result<String, ApiError> {
    let id = sent.ids.first().ok_or_else(|| ApiError::internal("a send without an id"))?.to_string();
    Ok(if sent.repeated { duplicate_id(&id, random()) } else { id })
}
