//! Lists the servers that share the store.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::time;
use millpond_store::{ServerEntry, Servers};
use serde_json::{Value, json};

use super::json;
use crate::app::App;
use crate::error::ApiError;
use crate::extract::{Query, Target};

pub(crate) async fn list(app: &App, _: &Target<'_>, parts: &Parts, _: Body) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let mut list = json!({ "servers": [], "required_synchronous_standbys": app.required_sync });
    if let Some(servers) = app.servers.as_deref() {
        list["servers"] = servers.list().iter().map(|entry| show(servers, entry)).collect();
        if let Some(count) = servers.synchronous_standbys() {
            list["synchronous_standbys"] = count.into();
        }
    }
    Ok(json(list.to_string()))
}

fn show(servers: &dyn Servers, entry: &ServerEntry) -> Value {
    let is_active = entry.id == servers.own_id() && servers.hold().is_some();
    json!({
        "server_id": entry.id,
        "process": entry.name,
        "url": entry.url,
        "version": entry.version,
        "role": if is_active { "active" } else { "standby" },
        "start_time": time::render(entry.started_at_ms),
        "heartbeat_time": time::render(entry.seen_at_ms),
    })
}
