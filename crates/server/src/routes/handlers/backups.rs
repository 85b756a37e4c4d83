//! Starts backups and reports their progress.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::name::EnvironmentName;

use super::{json, triggers};
use crate::app::App;
use crate::backups::{BackupStartError, Backups};
use crate::error::ApiError;
use crate::http::extract::{self, Query, Target};

pub(crate) async fn create(
    app: &App,
    _: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let backups = backups_of(app)?;
    let query = Query::of(&parts.uri, &["environments"])?;
    let environments: Result<Vec<String>, _> = match query.text("environments") {
        None => Ok(Vec::new()),
        Some(names) => {
            let names = names.split(',').map(|name| EnvironmentName::parse("environments", name));
            names.map(|name| name.map(|name| name.to_string())).collect()
        }
    };
    let environments = environments?;
    extract::check_no_fields(&triggers::body_of(app, parts, body).await?)?;
    match backups.begin(&app.engine, environments) {
        Ok(begun) => Ok(json(begun.render())),
        Err(BackupStartError::Running(name)) => Err(ApiError::new(
            ErrorCode::InvalidState,
            format!("{name} is still running; only one backup runs at a time"),
        )),
        Err(BackupStartError::Directory(error)) => {
            Err(ApiError::internal(format!("cannot use the backup directory: {error}")))
        }
    }
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let id = target.raw("backup");
    let missing = || {
        let detail = format!("backup {id:?} was not started since the last restart");
        ApiError::new(ErrorCode::NotFound, detail)
    };
    Ok(json(backups_of(app)?.get(id).ok_or_else(missing)?.render()))
}

fn backups_of(app: &App) -> Result<&Arc<Backups>, ApiError> {
    let none = || ApiError::new(ErrorCode::NotFound, "this server has no backup directory");
    app.backups.as_ref().ok_or_else(none)
}
