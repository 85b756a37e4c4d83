//! The Prometheus scrape endpoint. A key that is not for the whole server sees only its environments' series,
//! and a key that is limited to queues only theirs.

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::Response;

use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::metrics::MEDIA_TYPE;

pub(crate) async fn get(app: &App, _: &Target<'_>, parts: &Parts, _: Body) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let page = app.metrics.page(app, &caller()).await?;
    let mut response = Response::new(Body::from(page));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    Ok(response)
}
