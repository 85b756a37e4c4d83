//! The liveness and readiness checks. Neither queries the store.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_store::{Active, Servers};

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::extract::Target;
use crate::shutdown::ShutdownWatch;

pub(crate) async fn get(app: &App, _: &Target<'_>, _: &Parts, _: Body) -> Result<Response, ApiError> {
    liveness(&app.shutdown)
}

pub(crate) async fn ready(app: &App, _: &Target<'_>, _: &Parts, _: Body) -> Result<Response, ApiError> {
    readiness(&app.shutdown, app.servers.as_deref())
}

pub(crate) fn liveness(shutdown: &ShutdownWatch) -> Result<Response, ApiError> {
    if shutdown.is_draining() {
        return Err(ApiError::new(ErrorCode::ShuttingDown, "the server is shutting down"));
    }
    Ok(json(r#"{"status":"ok"}"#))
}

/// A standby stays ready during a handover, because it holds requests until a server is active.
pub(crate) fn readiness(
    shutdown: &ShutdownWatch,
    servers: Option<&dyn Servers>,
) -> Result<Response, ApiError> {
    let alive = liveness(shutdown)?;
    let Some(servers) = servers.filter(|servers| servers.hold().is_none()) else { return Ok(alive) };
    let detail = match servers.active() {
        _ if !servers.is_current() => "the server cannot reach the database",
        Active::Other { .. } | Active::Vacant => return Ok(alive),
        Active::Own => "the server cannot renew its ownership lease",
        Active::Unlisted { .. } => "the store is held by a process that accepts no forwarded requests",
    };
    Err(ApiError::retryable(ErrorCode::StorageUnavailable, detail.to_owned()))
}
