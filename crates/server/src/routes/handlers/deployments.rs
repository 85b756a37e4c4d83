//! Creates, lists and deletes deployments. A deployment exists as long as it has a trigger.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::deployment::{Deployment, DeploymentBody, check_deployment_id, render_deployments};
use millpond_api::{ErrorCode, InputError};
use millpond_rules::Rejection;
use millpond_rules::topic::{PutTriggers, TriggerView, TriggersOf};

use super::{json, triggers};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Environment, Query, Target};
use crate::routes::convert::trigger;

pub(crate) async fn create(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["deployment_id", "validate_only"])?;
    let validate_only = query.flag("validate_only")?;
    let id = query.text("deployment_id").ok_or_else(|| InputError {
        code: ErrorCode::MissingField,
        field: Some("deployment_id".to_owned()),
        value: None,
        detail: "deployment_id is missing".to_owned(),
        limit: None,
    })?;
    check_deployment_id(id).map_err(|fault| fault.at("deployment_id", id))?;
    let body = DeploymentBody::parse(&triggers::body_of(app, parts, body).await?)?;
    let environment = &target.environment;
    let new = trigger::of_deployment(id, body.triggers, &environment.name)?;
    let put = PutTriggers { deployment: Some(id.into()), triggers: new, validate_only };
    let mut views = triggers::put(app, environment, put).await?;
    // Also with `validate_only`, show the deployment as current, which it would become.
    views.iter_mut().for_each(|view| view.current = true);
    Ok(json(show(app, environment, id, views).render()))
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let mut deployments = BTreeMap::<Box<str>, Vec<_>>::new();
    for view in triggers::all(app, &target.environment).await? {
        if let Some(deployment) = view.trigger.deployment.clone() {
            deployments.entry(deployment).or_default().push(view);
        }
    }
    let shown = deployments.into_iter().map(|(id, views)| show(app, &target.environment, &id, views));
    Ok(json(render_deployments(&shown.collect::<Vec<_>>())))
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let id = target.id("deployment")?;
    let mut views = triggers::all(app, &target.environment).await?;
    views.retain(|view| view.trigger.deployment.as_deref() == Some(id));
    if views.is_empty() {
        return Err(Rejection::TriggerNotFound { of: TriggersOf::Deployment(id.into()) }.into());
    }
    Ok(json(show(app, &target.environment, id, views).render()))
}

pub(crate) async fn delete(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let of = TriggersOf::Deployment(target.id("deployment")?.into());
    triggers::delete_these(app, &target.environment, of, parts, body).await
}

/// Builds a deployment resource, sorting its triggers by number to restore their request order.
fn show(app: &App, environment: &Environment, id: &str, mut views: Vec<TriggerView>) -> Deployment {
    views.sort_by_key(|view| view.trigger.number);
    let statistics: Vec<_> = views.iter().map(|view| triggers::statistics(app, environment, view)).collect();
    let (home, now) = (&environment.name, app.engine.now());
    let triggers = views.into_iter().zip(&statistics);
    let triggers = triggers.map(|(view, own)| trigger::from_view(view, own.as_ref(), home, now)).collect();
    trigger::deployment(id, triggers, statistics.into_iter().flatten().collect(), home)
}
