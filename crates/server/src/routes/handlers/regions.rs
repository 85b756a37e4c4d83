//! Lists the regions, and stores the sends that a neighbour relocates to this one.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::access::{Scope, hexadecimal};
use millpond_api::limits::VERCEL_RETENTION_MAX;
use millpond_api::name::check_topic_id;
use millpond_api::response::{Region, RegionList};
use millpond_api::send::SendOptions;
use millpond_api::{time, vercel};
use millpond_rules::limits::{DELAY_MAX, LEASE_MIN, RETENTION_MAX};
use millpond_rules::time::Timestamp;

use super::statistics::parameter;
use super::{json, respond};
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::http::idempotency::Key;
use crate::regions::deferred;
use crate::routes::incoming::{self, Draft};
use crate::routes::vercel::log_of;

pub(crate) async fn list(app: &App, _: &Target<'_>, parts: &Parts, _: Body) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let Some(regions) = &app.regions else { return Ok(respond(&RegionList::default())) };
    let (caller, mut regions) = (caller(), regions.list(app).await);
    if !caller.parent.is_server() || !caller.has(Scope::Read) {
        let public = |Region { id, state, defers, .. }| Region { id, state, defers, ..Region::default() };
        regions = regions.into_iter().map(public).collect();
    }
    Ok(respond(&RegionList { regions }))
}

pub(crate) async fn relocate(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &deferred::PARAMETERS)?;
    let required = |name| query.text(name).ok_or_else(|| ApiError::missing(name));
    let once = deferred::key_of("send_id", required("send_id")?)?;
    let topic = target.id("topic")?;
    parameter(&query, "deployment", check_topic_id)?;
    let key = query.text("key_sha256").map(|hash| hexadecimal("key_sha256", hash, "", 64)).transpose()?;
    let options = remaining(&query, app.engine.now())?;
    app.access.check_sender(required("sender")?, &target.environment.text).await?;
    let (queue, create_if_missing) = log_of(topic, query.text("deployment"));
    let draft = Draft {
        environment: &target.environment,
        queue,
        create_if_missing,
        event: vercel::event(topic, |name| parts.headers.get(name).map(|value| value.as_bytes()))?,
        options,
        key: Key::of_vercel_hash(key),
        digest: None,
        once: Some(once),
    };
    let ids: Vec<_> = incoming::send(app, draft, body).await?.ids.iter().map(ToString::to_string).collect();
    Ok(json(serde_json::json!({ "message_ids": ids }).to_string()))
}

/// Returns what is left of a send's delay and lifetime. They are clamped, because the neighbour's clock may be ahead.
fn remaining(query: &Query<'_>, now: Timestamp) -> Result<SendOptions, ApiError> {
    let time = |name| parameter(query, name, |text| time::parse(text).map(Timestamp::from_millis));
    let expires_at = time("expire_time")?.ok_or_else(|| ApiError::missing("expire_time"))?;
    if expires_at <= now {
        let text = query.text("expire_time").unwrap_or_default();
        return Err(ApiError::field("expire_time", text, format!("expire_time is {text}, which has passed")));
    }
    let delay = time("visible_time")?.map(|at| at.since(now).min(DELAY_MAX));
    let life = expires_at.since(now).clamp(LEASE_MIN, RETENTION_MAX);
    // The topic's retention would end soon after so long a delay, whereas a lifetime that equals the delay starts after it.
    let long_delay = delay.filter(|delay| *delay > VERCEL_RETENTION_MAX / 2 && life >= 2 * *delay);
    Ok(SendOptions { delay, time_to_live: long_delay.or(Some(life)), ..SendOptions::default() })
}
