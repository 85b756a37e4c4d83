//! Creates, gets, lists, updates and deletes subscriptions. An update reads, merges and writes if the etag is
//! unchanged, as for queues.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::name::{Kind, check_topic_id};
use millpond_api::queue::{LIST_PARAMETERS, ListQueuesRequest};
use millpond_api::subscription::SubscriptionUpdate;
use millpond_rules::requests;
use millpond_rules::topic::event::{DeleteSubscription, PutSubscription, SubscriptionView};
use serde_json::json;

use super::json;
use super::queues::generate_id;
use super::update_queue::{IfMatch, TRIES_MAX, one_etag};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Environment, Query, Target};
use crate::http::idempotency::{keyed_body, mark, no_arguments};
use crate::routes::convert::queue::path_of;
use crate::routes::convert::subscription::{from_view, merge, name_of};
use crate::routes::submit::default_topic;

pub(crate) async fn create(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["subscription_id", "validate_only"])?;
    let validate_only = query.flag("validate_only")?;
    let (body, key) = keyed_body(&app.bodies, parts, body).await?;
    let update = SubscriptionUpdate::parse(&body, None)?;
    let given =
        query.text("subscription_id").or(update.name.as_deref().and_then(|name| name.rsplit('/').next()));
    let id = given.map_or_else(|| generate_id("s"), str::to_owned);
    check_topic_id(&id).map_err(|fault| fault.at("subscription_id", &id))?;
    let mut put = merge(&id, None, &update, &target.environment.name)?;
    put.validate_only = validate_only;
    put.idempotency = key;
    submit(app, &target.environment, put).await
}

async fn submit(app: &App, environment: &Environment, put: PutSubscription) -> Result<Response, ApiError> {
    let topic = default_topic(&put.spec.topic);
    let answer = app.submit_creating(environment, topic.as_slice(), requests::put_subscription(put)).await;
    let answer = answer.map_err(|error| error.under(path_of))?;
    Ok(mark(show(&answer.outcome, environment), answer.repeated))
}

fn show(view: &SubscriptionView, environment: &Environment) -> Response {
    json(json!(from_view(view, &environment.name)).to_string())
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    Ok(show(&fetch(app, target).await?, &target.environment))
}

async fn fetch(app: &App, target: &Target<'_>) -> Result<SubscriptionView, ApiError> {
    Ok(app
        .submit(&target.environment, requests::get_subscription(target.id("subscription")?.into()))
        .await?
        .outcome)
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, LIST_PARAMETERS)?;
    let environment = &target.environment;
    // Subscriptions have the same IDs as topics.
    let list =
        ListQueuesRequest::parse(Kind::Topic, &name_of(&environment.name, ""), |name| query.text(name))?;
    let mut views = app.submit(environment, requests::list_subscriptions()).await?.outcome;
    if list.descending {
        views.reverse();
    }
    let is_after = |id: &str| {
        list.after.as_deref().is_none_or(|after| if list.descending { id < after } else { id > after })
    };
    let views = views.iter().filter(|view| is_after(&view.row.id));
    let mut selected = views
        .map(|view| (&view.row.id, from_view(view, &environment.name)))
        .filter(|(_, own)| list.filter.matches_named(&own.name, &own.meta.labels, own.spec.paused));
    let (ids, page): (Vec<_>, Vec<_>) = selected.by_ref().take(list.page_size as usize).unzip();
    let token = ids.last().filter(|_| selected.next().is_some()).map(|id| list.token_after(id));
    Ok(json(json!({ "subscriptions": page, "next_page_token": token.unwrap_or_default() }).to_string()))
}

pub(crate) async fn update(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["allow_missing", "etag", "update_mask", "validate_only"])?;
    let id = target.id("subscription")?;
    let if_match = IfMatch::of(&parts.headers)?;
    let validate_only = query.flag("validate_only")?;
    let (body, key) = keyed_body(&app.bodies, parts, body).await?;
    let update = SubscriptionUpdate::parse(&body, query.update_mask(&parts.uri).as_deref())?;
    let etag = one_etag([query.text("etag"), if_match.etag(), update.meta.body.etag.as_deref()])?;
    let may_create = query.flag("allow_missing")? && if_match != IfMatch::Any && etag.is_none();
    let mut tries = 1;
    loop {
        let current = match fetch(app, target).await {
            Err(error) if may_create && error.code() == ErrorCode::SubscriptionNotFound => None,
            current => Some(current?.row),
        };
        let mut put = merge(id, current.as_deref(), &update, &target.environment.name)?;
        put.replaces = current.map(|row| etag.map_or_else(|| row.etag().into(), Into::into));
        put.validate_only = validate_only;
        put.idempotency = key.clone();
        let is_race = |code| {
            etag.is_none() && matches!(code, ErrorCode::EtagMismatch | ErrorCode::SubscriptionAlreadyExists)
        };
        match submit(app, &target.environment, put).await {
            Err(error) if is_race(error.code()) && tries < TRIES_MAX => tries += 1,
            result => return result,
        }
    }
}

pub(crate) async fn delete(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["allow_missing", "etag", "validate_only"])?;
    let mut delete = DeleteSubscription::new(target.id("subscription")?);
    let if_match = IfMatch::of(&parts.headers)?;
    delete.etag = one_etag([query.text("etag"), if_match.etag()])?.map(Into::into);
    delete.allow_missing = query.flag("allow_missing")? && if_match != IfMatch::Any;
    delete.validate_only = query.flag("validate_only")?;
    delete.idempotency = no_arguments(&app.bodies, parts, body).await?;
    let repeated = app.submit(&target.environment, requests::delete_subscription(delete)).await?.repeated;
    Ok(mark(json("{}"), repeated))
}
