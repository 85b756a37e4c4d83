//! Creates, lists and deletes triggers, and reports their pushes. `deployments` reuses these functions.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use millpond_api::ErrorCode;
use millpond_api::limits::CALL_BYTES_MAX;
use millpond_api::name::check_topic_id;
use millpond_api::trigger::{Trigger, TriggerBody, render_triggers};
use millpond_rules::topic::{PutTriggers, TriggerView, TriggersOf};
use millpond_rules::{Rejection, requests};

use super::json;
use super::queues::generate_id;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{self, Environment, Query, Target};
use crate::http::idempotency::Key;
use crate::pushes::{self, PushStatistics, TargetRefusal};
use crate::routes::convert::trigger;

/// The prefix of generated trigger IDs.
const GENERATED_ID_PREFIX: &str = "trg_";

pub(crate) async fn create(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["trigger_id", "validate_only"])?;
    let validate_only = query.flag("validate_only")?;
    let id = match query.text("trigger_id") {
        Some(id) => {
            check_topic_id(id).map_err(|fault| fault.at("trigger_id", id))?;
            id.to_owned()
        }
        None => generate_id(GENERATED_ID_PREFIX),
    };
    let body = TriggerBody::parse(&body_of(app, parts, body).await?)?;
    let environment = &target.environment;
    let triggers = vec![trigger::to_core(id, body, "", &environment.name)?];
    let views = put(app, environment, PutTriggers { deployment: None, triggers, validate_only }).await?;
    let made = views.into_iter().next().ok_or_else(|| ApiError::internal("no trigger was created"))?;
    Ok(json(show(app, environment, made).render()))
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let views = all(app, &target.environment).await?.into_iter();
    let triggers: Vec<_> = views.map(|view| show(app, &target.environment, view)).collect();
    Ok(json(render_triggers(&triggers)))
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let view = one(app, target).await?;
    Ok(json(show(app, &target.environment, view).render()))
}

pub(crate) async fn pushes(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let view = one(app, target).await?;
    let statistics = statistics(app, &target.environment, &view);
    Ok(json(trigger::pushes(statistics, app.engine.now()).render()))
}

pub(crate) async fn delete(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let of = TriggersOf::Id(target.id("trigger")?.into());
    delete_these(app, &target.environment, of, parts, body).await
}

/// Deletes one trigger, or all the triggers of a deployment.
pub(super) async fn delete_these(
    app: &App,
    environment: &Environment,
    of: TriggersOf,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let allow_missing = Query::of(&parts.uri, &["allow_missing"])?.flag("allow_missing")?;
    extract::check_no_fields(&body_of(app, parts, body).await?)?;
    match app.ask(environment, requests::delete_triggers(of)).await? {
        Ok(_) => changed(app, environment).await,
        Err(Rejection::TriggerNotFound { .. }) if allow_missing => {}
        Err(rejection) => return Err(rejection.into()),
    }
    Ok(json("{}"))
}

/// Reads a request body. The idempotency key is validated but not stored, because a repeated request is
/// either harmless or refused.
pub(super) async fn body_of(app: &App, parts: &Parts, body: Body) -> Result<Bytes, ApiError> {
    Key::of(&parts.headers)?;
    extract::json_body(&app.bodies, &parts.headers, body, CALL_BYTES_MAX).await
}

/// Checks the triggers' targets, stores the triggers and returns them in ID order.
pub(super) async fn put(
    app: &App,
    environment: &Environment,
    put: PutTriggers,
) -> Result<Vec<TriggerView>, ApiError> {
    for (at, trigger) in put.triggers.iter().enumerate() {
        check_target(app, &trigger.target).map_err(|refusal| target_refused(&put, at, refusal))?;
    }
    let answer = app.ask(environment, requests::put_triggers(put.clone())).await?;
    let views = answer.map_err(|rejection| refused(&put, rejection))?.outcome;
    if !put.validate_only {
        changed(app, environment).await;
    }
    Ok(views)
}

/// Returns every trigger of an environment, in ID order.
pub(super) async fn all(app: &App, environment: &Environment) -> Result<Vec<TriggerView>, ApiError> {
    Ok(app.submit(environment, requests::list_triggers()).await?.outcome)
}

async fn one(app: &App, target: &Target<'_>) -> Result<TriggerView, ApiError> {
    let id = target.id("trigger")?;
    let views = all(app, &target.environment).await?;
    let found = views.into_iter().find(|view| *view.trigger.id == *id);
    found.ok_or_else(|| Rejection::TriggerNotFound { of: TriggersOf::Id(id.into()) }.into())
}

/// Builds the trigger resource, with its current state.
pub(super) fn show(app: &App, environment: &Environment, view: TriggerView) -> Trigger {
    let statistics = statistics(app, environment, &view);
    trigger::from_view(view, statistics.as_ref(), &environment.name, app.engine.now())
}

pub(super) fn statistics(app: &App, environment: &Environment, view: &TriggerView) -> Option<PushStatistics> {
    app.pushes.as_ref()?.statistics(&environment.text, view.trigger.uid)
}

/// Notifies push delivery of a change, and waits until removed triggers have stopped pushing.
pub(super) async fn changed(app: &App, environment: &Environment) {
    if let Some(pushes) = &app.pushes {
        pushes.changed(&environment.text).await;
    }
}

pub(super) fn check_target(app: &App, target: &str) -> Result<(), TargetRefusal> {
    pushes::check_form(target)?;
    app.pushes.as_ref().map_or(Ok(()), |pushes| pushes.check_target(target))
}

/// Returns the request path of a field of the trigger at index `at`.
fn path_of(put: &PutTriggers, at: usize, field: &str) -> String {
    if put.deployment.is_some() { format!("triggers[{at}].{field}") } else { field.to_owned() }
}

fn target_refused(put: &PutTriggers, at: usize, refusal: TargetRefusal) -> ApiError {
    let target = put.triggers.get(at).map(|trigger| &*trigger.target).unwrap_or_default();
    url_refused(&path_of(put, at, "target"), target, refusal)
}

pub(super) fn url_refused(field: &str, target: &str, refusal: TargetRefusal) -> ApiError {
    let (code, detail) = match refusal {
        TargetRefusal::Malformed(expected) => (ErrorCode::InvalidField, format!("expected {expected}")),
        TargetRefusal::NotAllowed(why) => (ErrorCode::TargetNotAllowed, why),
    };
    let detail = format!("{field} is {target}, {detail}");
    ApiError::field(field, target, detail).with_code(code)
}

/// Converts a rejection to an error that uses the request's field names.
fn refused(put: &PutTriggers, rejection: Rejection) -> ApiError {
    let of_deployment = put.deployment.is_some();
    let field = match &rejection {
        Rejection::DeadLetterQueueInvalid { name, .. } => {
            let named = put.triggers.iter().position(|new| new.spec.dead_letter_queue.as_ref() == Some(name));
            Some(path_of(put, named.unwrap_or(0), "dead_letter_queue"))
        }
        Rejection::TriggerAlreadyExists { .. } if of_deployment => Some("deployment_id".to_owned()),
        Rejection::TriggerOverlaps { id, .. } => {
            let named = put.triggers.iter().position(|new| new.id == *id);
            Some(path_of(put, named.unwrap_or(0), "topic"))
        }
        _ => None,
    };
    let error = ApiError::from(rejection);
    match field {
        Some(field) => error.under(|_| field.clone()),
        None => error,
    }
}
