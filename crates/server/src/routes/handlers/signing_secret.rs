//! Gets and rotates an environment's push signing secret, which is generated on first use.

use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::signing_secret::{RotateRequest, SigningSecret};
use millpond_push::signature::Secret;
use millpond_rules::requests;
use millpond_rules::topic::SetSecret;

use super::{json, triggers};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Environment, Query, Target};

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let set = SetSecret { secret: draw()?, grace: Duration::ZERO, only_if_none: true };
    submit(app, &target.environment, set).await
}

pub(crate) async fn rotate(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let grace = RotateRequest::parse(&triggers::body_of(app, parts, body).await?)?.grace;
    let set = SetSecret { secret: draw()?, grace, only_if_none: false };
    let answer = submit(app, &target.environment, set).await?;
    triggers::changed(app, &target.environment).await;
    Ok(answer)
}

async fn submit(app: &App, environment: &Environment, set: SetSecret) -> Result<Response, ApiError> {
    let row = app.submit(environment, requests::set_secret(set)).await?.outcome;
    let secret = SigningSecret {
        secret: row.current.into(),
        since: row.since.as_millis(),
        previous_until: row.previous.map(|(_, until)| until.as_millis()),
    };
    Ok(json(secret.render()))
}

fn draw() -> Result<Box<str>, ApiError> {
    let drawn = Secret::draw();
    let drawn = drawn.map_err(|error| ApiError::internal(format!("no random bytes: {error}")))?;
    Ok(drawn.reveal().into())
}
