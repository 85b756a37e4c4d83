//! Handlers of the native API, one module per resource or verb. `operations` maps routes to them.

pub(crate) mod alerts;
pub(crate) mod app;
pub(crate) mod apps;
pub(crate) mod backups;
pub(crate) mod cache;
pub(crate) mod data;
pub(crate) mod dead_letters;
pub(crate) mod demand;
pub(crate) mod deployments;
pub(crate) mod environments;
pub(crate) mod events;
pub(crate) mod failures;
pub(crate) mod health;
pub(crate) mod jobs;
pub(crate) mod keys;
pub(crate) mod lease;
pub(crate) mod list_queues;
pub(crate) mod messages;
pub(crate) mod metrics;
pub(crate) mod openapi;
pub(crate) mod overview;
pub(crate) mod queues;
pub(crate) mod regions;
pub(crate) mod send;
pub(crate) mod servers;
pub(crate) mod settle;
pub(crate) mod signing_secret;
pub(crate) mod statistics;
pub(crate) mod subscriptions;
pub(crate) mod triggers;
pub(crate) mod update_queue;
pub(crate) mod why;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use millpond_api::job::BODY_BYTES_MAX;
use millpond_api::limits::QUEUES_PAGE_MAX;
use millpond_api::{page, response};
use serde::Serialize;

use crate::app::App;
use crate::error::ApiError;
use crate::http::combined::is_combined;
use crate::http::extract::{self, Query};
use crate::http::idempotency::Key;

/// The content type of responses.
const JSON: &str = "application/json";

/// Builds a 200 response with a JSON body.
fn json(body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

/// Builds a 200 response from one of the types in [`response`].
fn respond(body: &impl Serialize) -> Response {
    json(response::render(body))
}

/// Reads the body of a request that takes neither query parameters nor an idempotency key.
async fn read(app: &App, parts: &Parts, body: Body) -> Result<Bytes, ApiError> {
    if is_combined() {
        // The combined request has been checked and counted.
        return extract::read_body(body, BODY_BYTES_MAX, |_| Ok(())).await;
    }
    Query::of(&parts.uri, &[])?;
    read_unkeyed(app, parts, body).await
}

/// Reads the body of a request that takes no idempotency key.
async fn read_unkeyed(app: &App, parts: &Parts, body: Body) -> Result<Bytes, ApiError> {
    if let Some(key) = Key::of(&parts.headers)?.text() {
        let detail =
            "this operation takes no idempotency-key; to retry a job send safely, give each job an id";
        return Err(ApiError::field("idempotency-key", key, detail));
    }
    extract::json_body(&app.bodies, &parts.headers, body, BODY_BYTES_MAX).await
}

/// Cuts a sorted list to the page that the request asks for, and returns the token of the next page.
fn paginate<T>(uri: &axum::http::Uri, items: &mut Vec<T>, id: fn(&T) -> &str) -> Result<String, ApiError> {
    let query = Query::of(uri, &["page_size", "page_token"])?;
    let size = page::read_size(query.text("page_size"), QUEUES_PAGE_MAX)? as usize;
    if let Some(token) = query.text("page_token") {
        let after = page::read_token(&[uri.path()], token)?;
        items.retain(|item| id(item) > after.as_str());
    }
    let more = items.len() > size;
    items.truncate(size);
    Ok(items.last().filter(|_| more).map(|last| page::token(&[uri.path()], id(last))).unwrap_or_default())
}
