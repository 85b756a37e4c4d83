//! `:why` for a queue or group, a message and a job, and `:locate` for a message.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::{ErrorCode, access};
use millpond_rules::evidence::Health;
use millpond_rules::queue::{MessageRef, Role, Why};
use millpond_rules::requests;

use super::jobs::search::{id_of, lookup};
use super::jobs::{groups, queue_of};
use super::messages::named;
use super::{json, triggers};
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Environment, Query, ResourcePath, Target};
use crate::routes::convert::evidence::explanation;
use crate::routes::convert::message_why::{Located, job_gone};

pub(super) async fn health(app: &App, path: &ResourcePath<'_>) -> Result<Health, ApiError> {
    Ok(app.submit(&path.environment, requests::health(path.queue()?)).await?.outcome)
}

pub(crate) async fn of_queue(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let health = health(app, path).await?;
    let backlog = match &health.jobs {
        Some(queue) => groups::backlog_note(app, &path.environment, queue).await?,
        None => None,
    };
    let trigger = trigger_note(app, &path.environment, &health).await?;
    let notes = backlog.into_iter().chain(trigger).collect();
    let of_region = app.regions.as_ref().and_then(|regions| regions.why(&path.environment, &health.view));
    Ok(json(explanation(&health, of_region, notes)))
}

/// Points out a trigger that seems to be meant for a queue. Topics have their own names, so it has no effect there.
async fn trigger_note(
    app: &App,
    environment: &Environment,
    health: &Health,
) -> Result<Option<String>, ApiError> {
    let queue = &health.view.queue;
    // Of the roles, only these may list triggers.
    let may_list = caller().require_role(&[access::Role::Viewer, access::Role::Operator], "this").is_ok();
    if matches!(queue.role, Role::Group { .. }) || caller().reach.is_limited() || !may_list {
        return Ok(None);
    }
    // A wildcard can match by chance, so it counts only while the queue needs a worker and has none.
    let is_unserved = matches!(health.view.why, Why::NoConsumer { .. }) && !health.receives_dead_letters;
    let views = triggers::all(app, environment).await?;
    let mut found = views.iter().map(|view| &view.trigger);
    let found = found.find(|own| own.topic == queue.name || is_unserved && own.matches(&queue.name));
    Ok(found.map(|trigger| {
        let noun = if health.jobs.is_some() { "jobs" } else { "messages" };
        format!(
            "Trigger {} has no effect on this queue: triggers push only topics, so these {noun} need a worker.",
            trigger.id
        )
    }))
}

pub(crate) async fn of_message(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    explain(app, &path.environment, named(app, path).await?).await
}

pub(crate) async fn of_job(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let queue = queue_of(target)?;
    if let Ok(message) = target.raw("job").parse() {
        return explain(app, &target.environment, MessageRef { queue, message }).await;
    }
    let id = id_of(app, target).await?;
    match lookup(app, &target.environment, &queue, id).await? {
        Some(job) => {
            explain(app, &target.environment, MessageRef { queue, message: job.delivery.message_id() }).await
        }
        None => Ok(json(job_gone(id))),
    }
}

pub(crate) async fn locate(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let missing =
        || ApiError::new(ErrorCode::MessageNotFound, "no queue or topic holds a message with this id");
    let message = target.raw("message").parse().map_err(|_| missing())?;
    let name =
        app.submit(&target.environment, requests::holder(message)).await?.outcome.ok_or_else(missing)?;
    let path = if name.contains('/') { name.into() } else { format!("queues/{name}") };
    Ok(json(serde_json::json!({ "path": path }).to_string()))
}

async fn explain(app: &App, environment: &Environment, wanted: MessageRef) -> Result<Response, ApiError> {
    let located = find(app, environment, wanted).await?;
    let holder = match located.path().last() {
        // Its queue may have been deleted since.
        Some(last) => {
            find(app, environment, MessageRef { queue: last.queue.clone(), message: last.message }).await.ok()
        }
        None => None,
    };
    Ok(json(located.render(holder.as_ref())))
}

async fn find(app: &App, environment: &Environment, wanted: MessageRef) -> Result<Located, ApiError> {
    let (whereabouts, health) = app.submit(environment, requests::locate(wanted.clone())).await?.outcome;
    let MessageRef { queue: asked, message } = wanted;
    Ok(Located { asked, message, whereabouts, health })
}
