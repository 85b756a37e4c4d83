//! Creates, lists and deletes environments.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::limits::CALL_BYTES_MAX;
use millpond_api::name::{EnvironmentName, parse_id};
use millpond_rules::queue::Listed;
use millpond_rules::requests;
use serde_json::json;

use super::triggers::body_of;
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{self, Environment, Query, Target};
use crate::http::idempotency::Key;

pub(crate) async fn create(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["env_id"])?;
    let (org, project) = (target.raw("org"), target.raw("project"));
    parse_id("org", org)?;
    parse_id("project", project)?;
    let env = query.text("env_id").ok_or_else(|| ApiError::missing("env_id"))?;
    let name = EnvironmentName::new(org, project, env)?;
    caller().require_within(&name.to_string())?;
    // Creation is idempotent, so the key is validated but not stored.
    Key::of(&parts.headers)?;
    extract::check_no_fields(&extract::json_body(&app.bodies, &parts.headers, body, CALL_BYTES_MAX).await?)?;
    let name = name.to_string();
    app.engine.create_environment(&name).await?;
    Ok(super::json(json!({ "name": name }).to_string()))
}

/// Lists the environments within the caller's parent: those of one project, or all.
pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let prefix = match target.parameters.get("org").zip(target.parameters.get("project")) {
        Some((org, project)) => {
            format!("orgs/{}/projects/{}/", parse_id("org", org)?, parse_id("project", project)?)
        }
        None => String::new(),
    };
    let caller = caller();
    let mut names = app.engine.environments().await?;
    names.retain(|name| name.starts_with(&prefix) && caller.parent.contains(name));
    let token = super::paginate(&parts.uri, &mut names, |name| name)?;
    let environments: Vec<_> = names.iter().map(|name| json!({ "name": name })).collect();
    Ok(super::json(json!({ "environments": environments, "next_page_token": token }).to_string()))
}

pub(crate) async fn delete(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["allow_missing", "force"])?;
    let (allow_missing, force) = (query.flag("allow_missing")?, query.flag("force")?);
    extract::check_no_fields(&body_of(app, parts, body).await?)?;
    match delete_environment(app, &target.environment, force).await {
        Err(error) if !(allow_missing && error.code() == ErrorCode::EnvironmentNotFound) => Err(error),
        _ => Ok(super::json("{}")),
    }
}

async fn delete_environment(app: &App, environment: &Environment, force: bool) -> Result<(), ApiError> {
    let name = &environment.text;
    let refuse = |why: &str| Err(ApiError::new(ErrorCode::InvalidState, format!("environment {name} {why}")));
    if app.configured_environments().any(|own| own.text == *name) {
        return refuse("is the server's default environment or that of a Vercel region");
    }
    if app.regions.as_ref().is_some_and(|regions| regions.holding.text == *name) {
        return refuse("holds the sends of other regions");
    }
    let not_empty = || refuse("has queues or topics; use force to delete them with it");
    // Also fails if it does not exist. The engine checks again, but by then the keys are revoked.
    if !is_empty(app, environment).await? && !force {
        return not_empty();
    }
    // First, so that no failure can leave a key that would open a later environment of the same name.
    if let Some(keyring) = app.access.keyring() {
        keyring.revoke(|key| key.parent == *name).await?;
    }
    let is_deleted = app.engine.delete_environment(name, force).await?;
    if let Some(pushes) = &app.pushes {
        pushes.changed(name).await;
    }
    if is_deleted { Ok(()) } else { not_empty() }
}

async fn is_empty(app: &App, environment: &Environment) -> Result<bool, ApiError> {
    for listed in [Listed::Queues, Listed::Topics] {
        let (views, _) =
            app.submit(environment, requests::list_queues(listed, None, false, 1)).await?.outcome;
        if !views.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}
