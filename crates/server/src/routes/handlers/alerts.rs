//! Configures, lists and tests alerts.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::{ErrorCode, alert as request, page};
use millpond_push::mail::is_address;
use millpond_rules::alert::{ALERTS_KEPT, AlertChange};
use millpond_rules::requests;

use super::{json, read, triggers};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::routes::convert::alert as convert;
use crate::routes::convert::object::Object;

pub(crate) async fn get_settings(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    configure(app, target, AlertChange::default()).await
}

pub(crate) async fn update_settings(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let change = convert::change(&request::SETTINGS.parse(&body)?);
    check_recipients(app, &change)?;
    configure(app, target, change).await
}

async fn configure(app: &App, target: &Target<'_>, change: AlertChange) -> Result<Response, ApiError> {
    let settings = app.submit(&target.environment, requests::configure_alerts(change)).await?.outcome;
    Ok(json(convert::settings(&settings)))
}

fn check_recipients(app: &App, change: &AlertChange) -> Result<(), ApiError> {
    if let Some(Some(url)) = &change.webhook_url {
        triggers::check_target(app, url)
            .map_err(|refusal| triggers::url_refused("webhook_url", url, refusal))?;
    }
    let emails = change.emails.as_deref().unwrap_or_default();
    for (index, email) in emails.iter().enumerate() {
        if !is_address(email) || emails[..index].contains(email) {
            let detail = format!("emails[{index}] is {email:?}, expected a mail address, listed once");
            return Err(ApiError::field(format!("emails[{index}]"), &**email, detail));
        }
    }
    if !emails.is_empty() && !app.sends_mail {
        let detail = "the server cannot send mail; start it with --smtp-url and --mail-from";
        return Err(ApiError::new(ErrorCode::InvalidState, detail));
    }
    Ok(())
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let size = page::read_size(Query::of(&parts.uri, &["page_size"])?.text("page_size"), ALERTS_KEPT as u32)?;
    let alerts = app.submit(&target.environment, requests::list_alerts(size as usize)).await?.outcome;
    Ok(json(Object::default().list("alerts", alerts.iter().map(|row| convert::alert(row))).end()))
}

pub(crate) async fn test(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    request::TEST.parse(&read(app, parts, body).await?)?;
    if app.engine.is_paused() {
        return Err(ApiError::new(ErrorCode::InvalidState, "the server is paused, and sends no alerts"));
    }
    Ok(json(convert::alert(&app.submit(&target.environment, requests::test_alert()).await?.outcome)))
}
