//! The Vercel runtime cache API: get, set, delete, and delete by tag.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Uri};
use axum::response::Response;
use millpond_api::limits::VERCEL_CACHE_VALUE_BYTES_MAX;
use millpond_api::vercel::cache::{self, CacheOptions, FRESH, STATE, TAGS};
use millpond_api::{ErrorCode, InputError};

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{self, Query, Target};
use crate::runtime_cache::RuntimeCache;

/// The accepted content types. Vercel's Python client sends none, and its Node client sends text.
const CONTENT_TYPES: &str = "application/json, text/plain or none";

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (cache, key) = of_key(app, target, &parts.uri)?;
    let missing = || ApiError::new(ErrorCode::ValueNotFound, "the runtime cache has no value under this key");
    let value = cache.get(&key, app.engine.now()).ok_or_else(missing)?;
    let mut response = json(value);
    response.headers_mut().insert(STATE, HeaderValue::from_static(FRESH));
    Ok(response)
}

pub(crate) async fn set(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (cache, key) = of_key(app, target, &parts.uri)?;
    let options = CacheOptions::read(|name| parts.headers.get(name).map(|value| value.as_bytes()))?;
    check_content_type(&parts.headers)?;
    let value = app.bodies.read(body, VERCEL_CACHE_VALUE_BYTES_MAX).await?;
    if value.is_empty() {
        return Err(missing("body"));
    }
    cache.set(key, &value, options, app.engine.now());
    Ok(json("{}"))
}

pub(crate) async fn delete(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (cache, key) = of_key(app, target, &parts.uri)?;
    cache.delete(&key);
    Ok(json("{}"))
}

pub(crate) async fn revalidate(
    app: &App,
    _: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let cache = Arc::clone(cache_of(app)?);
    let query = Query::of(&parts.uri, &[TAGS])?;
    let tags = cache::tags(TAGS, query.text(TAGS).unwrap_or_default())?;
    if tags.is_empty() {
        return Err(missing(TAGS));
    }
    // This scans every entry, so it must not block the async workers.
    let removing = tokio::task::spawn_blocking(move || cache.revalidate(&tags));
    removing.await.map_err(|error| ApiError::internal(format!("values could not be removed: {error}")))?;
    Ok(json("{}"))
}

fn cache_of(app: &App) -> Result<&Arc<RuntimeCache>, ApiError> {
    // There is one cache, and it belongs to the default environment.
    crate::access::caller().require_within(&app.default_environment.text)?;
    let off = "the runtime cache is off; enable it with millpond serve --runtime-cache BYTES";
    let cache = app.runtime_cache.as_ref().ok_or_else(|| ApiError::new(ErrorCode::NotFound, off))?;
    if let Some(servers) = app.servers() {
        let generation = servers.generation().filter(|_| app.engine.owns(&app.default_environment.text));
        let lost = || "the server does not own the default environment".to_owned();
        cache.use_in(generation.ok_or_else(|| ApiError::retryable(ErrorCode::StorageUnavailable, lost()))?);
    }
    Ok(cache)
}

fn of_key<'a>(app: &'a App, target: &Target<'_>, uri: &Uri) -> Result<(&'a RuntimeCache, String), ApiError> {
    let cache = cache_of(app)?;
    Query::of(uri, &[])?;
    Ok((cache, cache::key(target.raw("key"))?))
}

fn check_content_type(headers: &HeaderMap) -> Result<(), InputError> {
    let given = extract::content_type(headers).unwrap_or_default();
    let essence = given.split(';').next().unwrap_or_default().trim();
    let known = ["", "application/json", "text/plain"];
    if known.iter().any(|known| essence.eq_ignore_ascii_case(known)) {
        return Ok(());
    }
    Err(InputError {
        code: ErrorCode::UnsupportedMediaType,
        field: Some("content-type".to_owned()),
        value: Some(given.to_owned()),
        detail: format!("content-type is {given}, expected {CONTENT_TYPES}"),
        limit: None,
    })
}

fn missing(field: &str) -> ApiError {
    let detail = format!("{field} is missing");
    let (code, field) = (ErrorCode::MissingField, Some(field.to_owned()));
    InputError { code, field, value: None, detail, limit: None }.into()
}
