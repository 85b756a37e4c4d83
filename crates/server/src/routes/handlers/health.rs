//! The liveness and readiness checks. Neither queries the store.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_store::{Servers, Standing};

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::shutdown::ShutdownWatch;

pub(crate) async fn get(app: &App, _: &Target<'_>, _: &Parts, _: Body) -> Result<Response, ApiError> {
    liveness(&app.shutdown)
}

pub(crate) async fn ready(app: &App, _: &Target<'_>, _: &Parts, _: Body) -> Result<Response, ApiError> {
    let mut ready = readiness(&app.shutdown, app.servers())?;
    // Servers that share a database are judged by their standing.
    if app.servers().is_none() && app.engine.has_unavailable_store() {
        let detail = "the server cannot write to the store of an environment";
        return Err(ApiError::retryable(ErrorCode::StorageUnavailable, detail.to_owned()));
    }
    if let Some(regions) = &app.regions {
        regions.advertise(ready.headers_mut());
    }
    Ok(ready)
}

pub(crate) fn liveness(shutdown: &ShutdownWatch) -> Result<Response, ApiError> {
    if shutdown.is_draining() {
        return Err(ApiError::new(ErrorCode::ShuttingDown, "the server is shutting down"));
    }
    Ok(json(r#"{"status":"ok"}"#))
}

/// A server stays ready during a handover, because it holds requests until their environment has an owner. It
/// also stays ready on a full disk, because the requests that free space must still reach it.
pub(crate) fn readiness(
    shutdown: &ShutdownWatch,
    servers: Option<&dyn Servers>,
) -> Result<Response, ApiError> {
    let alive = liveness(shutdown)?;
    let detail = match servers.map_or(Standing::Ready, Servers::standing) {
        Standing::Ready => return Ok(alive),
        Standing::CutOff => "the server cannot reach the database",
        Standing::Lapsed => "the server cannot renew its ownership lease",
        Standing::OtherVersion => crate::peers::OTHER_VERSION,
        Standing::Excluded(_) => crate::peers::EXCLUDED,
    };
    Err(ApiError::retryable(ErrorCode::StorageUnavailable, detail.to_owned()))
}
