//! Creates, lists, copies and revokes access keys. A caller sees and manages only the keys within its own parent.

use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::access::{Grant, Key, KeyCopy, KeyRequest, Parent};
use millpond_api::response::Time;
use millpond_api::{ErrorCode, time};
use millpond_store::AccessKey;
use serde::Serialize;
use serde_json::json;

use super::triggers::body_of;
use super::{json, paginate};
use crate::access::{AUDIT_TARGET, Keyring, caller, state_of, stored_rights};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target, check_no_fields};
use crate::routes::operations::OPERATIONS;

pub(crate) async fn create(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let request = KeyRequest::parse(&body_of(app, parts, body).await?, app.engine.now().as_millis())?;
    let parent = request.parent.clone().unwrap_or_else(|| Parent::from(&target.environment.name));
    let caller = caller();
    caller.require_within(&parent.to_string())?;
    let keyring = keyring(app)?;
    // Creating an environment needs the same rights. It comes first, because it is safe to repeat after a failure.
    if let Some(environment) = parent.environment()
        && app.engine.create_environment(&environment.to_string()).await?
    {
        tracing::info!(target: AUDIT_TARGET, caller = caller.id, %environment, "environment created for an access key");
    }
    let (key, secret) = keyring.create(request, &parent).await?;
    let scopes = key.scopes.join(" ");
    tracing::info!(target: AUDIT_TARGET, caller = caller.id, key_id = key.id, parent = key.parent, scopes, "access key created");
    let mut response = json(json!(Key { secret: Some(secret), ..show(app, key) }).to_string());
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

pub(crate) async fn list(app: &App, _: &Target<'_>, parts: &Parts, _: Body) -> Result<Response, ApiError> {
    let mut keys = match app.access.keyring() {
        Some(keyring) => keyring.list().await?,
        None => Vec::new(),
    };
    let caller = caller();
    keys.retain(|key| caller.parent.contains(&key.parent));
    let token = paginate(&parts.uri, &mut keys, |key| &key.id)?;
    let keys: Vec<_> = keys.into_iter().map(|key| show(app, key)).collect();
    Ok(json(json!({ "keys": keys, "next_page_token": token }).to_string()))
}

pub(crate) async fn revoke(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let id = target.id("key_id")?;
    check_no_fields(&body_of(app, parts, body).await?)?;
    let caller = caller();
    let revoked =
        keyring(app)?.revoke(|key| key.id == id && caller.parent.contains(&key.parent)).await?.pop();
    let key = revoked.ok_or_else(not_found)?;
    Ok(json(json!(show(app, key)).to_string()))
}

pub(crate) async fn export(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let id = target.id("key_id")?;
    let key = keyring(app)?.list().await?.into_iter().find(|key| key.id == id).ok_or_else(not_found)?;
    let (scopes, grant) = stored_rights::decode(&key.scopes);
    Ok(super::respond(&KeyCopy {
        key_id: key.id,
        sha256: key.sha256,
        scopes,
        grant,
        parent: key.parent,
        display_name: key.display_name,
        create_time: Time(key.created_at_ms),
        expire_time: key.expires_at_ms.map(Time),
        revoke_time: key.revoked_at_ms.map(Time),
        rate_limit: key.rate_limit,
    }))
}

pub(crate) async fn import(
    app: &App,
    _: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let copy = KeyCopy::parse(&body_of(app, parts, body).await?)?;
    let mut key = AccessKey::default();
    key.id = copy.key_id;
    key.sha256 = copy.sha256;
    key.display_name = copy.display_name;
    key.parent = copy.parent;
    key.scopes = stored_rights::encode(copy.scopes, copy.grant);
    key.rate_limit = copy.rate_limit;
    key.created_at_ms = copy.create_time.0;
    [key.expires_at_ms, key.revoked_at_ms] = [copy.expire_time, copy.revoke_time].map(|time| Some(time?.0));
    let key = keyring(app)?.import(key).await?;
    let scopes = key.scopes.join(" ");
    tracing::info!(target: AUDIT_TARGET, caller = caller().id, key_id = key.id, parent = key.parent, scopes, "access key imported");
    Ok(json(json!(show(app, key)).to_string()))
}

fn not_found() -> ApiError {
    ApiError::new(ErrorCode::KeyNotFound, "no access key has this id")
}

/// On an open server a first key would lock out every other client, and any local process could create it.
fn keyring(app: &App) -> Result<&Arc<Keyring>, ApiError> {
    let detail =
        "this server does not require access keys; restart it with MILLPOND_ADMIN_KEY to enable them";
    app.access.keyring().ok_or_else(|| ApiError::new(ErrorCode::InvalidState, detail))
}

fn show(app: &App, key: AccessKey) -> Key {
    let (scopes, grant) = stored_rights::decode(&key.scopes);
    Key {
        name: format!("keys/{}", key.id),
        state: state_of(&key, app.engine.now().as_millis()),
        key_id: key.id,
        display_name: key.display_name,
        parent: key.parent,
        scopes,
        grant,
        rate_limit: key.rate_limit,
        create_time: time::render(key.created_at_ms),
        expire_time: key.expires_at_ms.map(time::render),
        revoke_time: key.revoked_at_ms.map(time::render),
        secret: None,
    }
}

#[derive(Serialize)]
struct Credential<'a> {
    enforced: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    id: &'a str,
    parent: String,
    scopes: Vec<&'static str>,
    environment: &'a str,
    #[serde(flatten)]
    grant: Option<&'a Grant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    operations: Option<Vec<&'static str>>,
}

fn operations_of(grant: &Grant) -> Vec<&'static str> {
    let permitted = OPERATIONS.iter().filter(|row| row.roles.check(grant, row.entry.id).is_ok());
    permitted.map(|row| row.entry.id).collect()
}

pub(crate) async fn credential(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let caller = caller();
    Ok(super::respond(&Credential {
        enforced: app.access.is_enforced(),
        id: &caller.id,
        parent: caller.parent.to_string(),
        scopes: caller.scopes.iter().map(|scope| scope.name()).collect(),
        environment: &target.environment.text,
        grant: caller.grant.as_ref(),
        operations: caller.grant.as_ref().map(operations_of),
    }))
}
