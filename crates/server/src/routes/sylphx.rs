//! The Sylphx API: the native operations under `/sylphx/v1`, with responses translated by `millpond_api::sylphx`.
//! See `docs/compatibility/sylphx.md`.

use axum::body::{Body, to_bytes};
use axum::http::{HeaderName, Method};
use axum::response::Response;
use millpond_api::name::Kind;
use millpond_api::publish::DEFAULT_TOPIC;
use millpond_api::sylphx::translate_resources;

use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::routes::operations::{Handler, Operation};

pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("sylphx-request-id");

/// In Sylphx the default topic always exists, so it is created before it is listed, read or updated.
pub(crate) async fn prepare(app: &App, operation: &Operation, target: &Target<'_>) -> Result<(), ApiError> {
    let reads_topic = matches!(operation.handler, Handler::Resource(Kind::Topic, _))
        && [Method::GET, Method::PATCH].contains(&operation.method)
        && target.parameters.get("topic").is_none_or(|topic| topic == DEFAULT_TOPIC);
    if reads_topic { app.ensure_default_topic(&target.environment).await } else { Ok(()) }
}

/// Translates a successful response.
pub(crate) async fn translate(operation: &Operation, response: Response) -> Result<Response, ApiError> {
    if !["queues", "topics", "subscriptions"].contains(&operation.entry.tag) {
        return Ok(response);
    }
    let failed =
        |error: &dyn std::error::Error| ApiError::internal(format!("cannot translate a response: {error}"));
    let (parts, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(|error| failed(&error))?;
    let mut resources = serde_json::from_slice(&body).map_err(|error| failed(&error))?;
    translate_resources(&mut resources);
    Ok(Response::from_parts(parts, Body::from(resources.to_string())))
}
