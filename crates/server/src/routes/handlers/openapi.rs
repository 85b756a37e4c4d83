//! The OpenAPI document.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::openapi;

pub(crate) async fn get(_: &App, _: &Target<'_>, _: &Parts, _: Body) -> Result<Response, ApiError> {
    Ok(json(openapi::text()))
}
