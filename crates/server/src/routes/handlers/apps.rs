//! The operations that cover all apps of an environment, primary and shared.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::app as request;
use millpond_rules::requests;

use super::app::run;
use super::{json, read};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::routes::convert::object::Object;
use crate::routes::convert::{app as render, app_input};

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    Ok(json(render::apps(&run(app, target, requests::get_apps()).await?)))
}

pub(crate) async fn deploy(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let mut deploy = app_input::deploy(&request::DEPLOY_SHARED.parse(&read(app, parts, body).await?)?);
    deploy.shared = true;
    Ok(json(render::version(&run(app, target, requests::deploy(deploy)).await?)))
}

pub(crate) async fn rollback(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let version = request::ROLLBACK.parse(&read(app, parts, body).await?)?.get("version").number();
    Ok(json(render::version(&run(app, target, requests::roll_back_any(version.unwrap_or_default())).await?)))
}

pub(crate) async fn remove(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let name = request::REMOVE.parse(&read(app, parts, body).await?)?.get("name").boxed();
    Ok(json(render::apps(&run(app, target, requests::remove_app(name.unwrap_or_default())).await?)))
}

pub(crate) async fn list_versions(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let versions = run(app, target, requests::list_all_versions()).await?;
    Ok(json(Object::default().list("versions", versions.iter().map(render::version)).end()))
}
