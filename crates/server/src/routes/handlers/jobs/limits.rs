//! Sets, reads, holds and deletes named limits.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::job::limit as request;
use millpond_api::response::LimitList;
use millpond_rules::job::LimitView;
use millpond_rules::requests::{self, Request};

use super::{read, read_name, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target, check_no_fields};
use crate::routes::convert::job_input;
use crate::routes::convert::limit::{limit, read_change};
use crate::routes::handlers::{json, respond};

fn limit_of(target: &Target<'_>) -> Result<Box<str>, ApiError> {
    read_name("limit", target.raw("limit"))
}

async fn show(app: &App, target: &Target<'_>, request: Request<LimitView>) -> Result<Response, ApiError> {
    Ok(respond(&limit(&submit(app, target, request).await?)))
}

pub(crate) async fn set(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let change = read_change(&request::SET.parse(&body)?, "")?;
    show(app, target, requests::put_limit(limit_of(target)?, change)).await
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    show(app, target, requests::get_limit(limit_of(target)?)).await
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let views = submit(app, target, requests::list_limits()).await?;
    Ok(respond(&LimitList { limits: views.iter().map(limit).collect() }))
}

pub(crate) async fn hold(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::HOLD.parse(&body)?;
    let until = job_input::hold(&body)?;
    show(app, target, requests::hold_limit(limit_of(target)?, body.get("group_id").boxed(), until)).await
}

pub(crate) async fn delete(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    check_no_fields(&read(app, parts, body).await?)?;
    submit(app, target, requests::delete_limit(limit_of(target)?)).await?;
    Ok(json("{}"))
}
