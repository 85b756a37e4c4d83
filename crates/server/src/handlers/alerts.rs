//! Configures, lists and tests alerts.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::{ErrorCode, alert as request, page};
use millpond_push::mail::is_address;
use millpond_rules::alert::{ALERTS_KEPT, AlertChange, AlertCommand, AlertOutcome};
use millpond_rules::{JobCommand, JobOutcome};

use super::{json, read, triggers, unexpected};
use crate::app::App;
use crate::convert::alert as convert;
use crate::convert::job::Object;
use crate::error::ApiError;
use crate::extract::{Query, Target};

async fn run(app: &App, target: &Target<'_>, command: AlertCommand) -> Result<Vec<String>, ApiError> {
    match app.submit_job(&target.environment, JobCommand::Alert(command)).await?.outcome {
        JobOutcome::Alert(AlertOutcome::Alerts(rows)) => {
            Ok(rows.iter().map(|row| convert::alert(row)).collect())
        }
        JobOutcome::Alert(AlertOutcome::Settings(settings)) => Ok(vec![convert::settings(&settings)]),
        other => Err(unexpected(&other)),
    }
}

pub(crate) async fn get_settings(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    Ok(json(run(app, target, AlertCommand::Configure(Box::default())).await?.concat()))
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
    Ok(json(run(app, target, AlertCommand::Configure(Box::new(change))).await?.concat()))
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
    Ok(json(
        Object::default().list("alerts", run(app, target, AlertCommand::List(size as usize)).await?).end(),
    ))
}

pub(crate) async fn test(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    request::TEST.parse(&read(app, parts, body).await?)?;
    Ok(json(run(app, target, AlertCommand::Test).await?.concat()))
}
