//! The liveness and readiness checks. Both respond while the store hangs.

use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_runtime::{Cause, Problem, STALL_AFTER};
use millpond_store::{Servers, Standing};
use tokio::time::timeout;

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::shutdown::ShutdownWatch;

/// How long readiness waits for the list of environments, which it needs only while one is corrupt.
const LISTING_WAIT_MAX: Duration = Duration::from_secs(1);

pub(crate) async fn get(app: &App, _: &Target<'_>, _: &Parts, _: Body) -> Result<Response, ApiError> {
    liveness(&app.shutdown)
}

pub(crate) async fn ready(app: &App, _: &Target<'_>, _: &Parts, _: Body) -> Result<Response, ApiError> {
    let mut ready = readiness(&app.shutdown, app.servers())?;
    check_environments(app).await?;
    if let Some(regions) = &app.regions {
        regions.advertise(ready.headers_mut());
    }
    Ok(ready)
}

/// Fails if one of this server's own environments is stalled, or if no environment at all can be opened. Callers are
/// unauthenticated, so the error names none.
async fn check_environments(app: &App) -> Result<(), ApiError> {
    let problems = app.engine.problems();
    // On a shared database, a store also fails to open for a few seconds of a handover.
    let grace = if app.servers().is_some() { STALL_AFTER } else { Duration::ZERO };
    let detail = match problems.iter().find(|problem| problem.cause.is_stall() && problem.lasted >= grace) {
        Some(Problem { cause, .. }) => {
            format!(
                "the server cannot write to the store of an environment, which is stalled: {}",
                cause.name()
            )
        }
        None if are_all_corrupt(app, &problems).await => {
            "the server cannot open the stored data of any environment".to_owned()
        }
        None => return Ok(()),
    };
    Err(ApiError::retryable(ErrorCode::StorageUnavailable, detail))
}

async fn are_all_corrupt(app: &App, problems: &[Problem]) -> bool {
    let corrupt = problems.iter().filter(|problem| problem.cause == Cause::Corrupt).count();
    if corrupt == 0 {
        return false;
    }
    matches!(timeout(LISTING_WAIT_MAX, app.engine.environments()).await, Ok(Ok(all)) if all.len() <= corrupt)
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
