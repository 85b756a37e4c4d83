//! Lists the servers that share the store, and the problems of this server's environments.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::name::EnvironmentName;
use millpond_api::time;
use millpond_runtime::Problem;
use millpond_store::{Loss, Owner, ServerEntry};
use serde_json::{Value, json};

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};

pub(crate) async fn list(app: &App, _: &Target<'_>, parts: &Parts, _: Body) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["environment"])?;
    let environment = match query.text("environment") {
        Some(name) => EnvironmentName::parse("environment", name)?.to_string(),
        None => app.default_environment.text.clone(),
    };
    let mut list = json!({ "servers": [], "required_synchronous_standbys": app.required_sync });
    if let Some(servers) = app.servers() {
        list["servers"] = servers.list().iter().map(show).collect();
        match servers.owner(&environment) {
            Owner::Own => list["owner_id"] = servers.own_id().into(),
            Owner::Other { id, .. } => list["owner_id"] = id.into(),
            Owner::Pending => {}
        }
        if let Some(count) = servers.synchronous_standbys() {
            list["synchronous_standbys"] = count.into();
        }
    }
    if app.engine.is_paused() {
        list["paused"] = true.into();
    }
    let (problems, losses) = (app.engine.problems(), app.engine.losses());
    if !problems.is_empty() {
        list["problems"] = problems.iter().map(show_problem).collect();
    }
    if !losses.is_empty() {
        list["losses"] = losses.iter().map(show_loss).collect();
    }
    list["environment"] = environment.into();
    Ok(json(list.to_string()))
}

fn show_problem(Problem { environment, cause, .. }: &Problem) -> Value {
    json!({ "environment": environment, "state": cause.state(), "cause": cause.name() })
}

fn show_loss(loss: &Loss) -> Value {
    json!({ "environment": loss.environment, "kind": loss.kind.name(), "count": loss.count })
}

fn show(entry: &ServerEntry) -> Value {
    let state = match entry {
        ServerEntry { is_overdue: true, .. } => "overdue",
        ServerEntry { is_joining: true, .. } => "joining",
        ServerEntry { is_forwarding: true, .. } => "forwarding",
        _ => "active",
    };
    json!({
        "server_id": entry.id,
        "process": entry.name,
        "url": entry.url,
        "version": entry.version,
        "state": state,
        "open_environments": entry.open_environments,
        "start_time": time::render(entry.started_at_ms),
        "heartbeat_time": time::render(entry.seen_at_ms),
    })
}
