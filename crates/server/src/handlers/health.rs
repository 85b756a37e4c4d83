//! The liveness check. It does not check the store: storage failures appear in requests and in the log.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::extract::Target;

pub(crate) async fn get(app: &App, _: &Target<'_>, _: &Parts, _: Body) -> Result<Response, ApiError> {
    if app.shutdown.is_draining() {
        return Err(ApiError::new(ErrorCode::ShuttingDown, "the server is shutting down"));
    }
    Ok(json(r#"{"status":"ok"}"#))
}
