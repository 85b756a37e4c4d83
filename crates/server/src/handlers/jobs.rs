//! The job API. Each handler converts a request to one of the core's commands, except that searches and bulk
//! changes page through several.

pub(crate) mod queues;
pub(crate) mod schedules;
pub(crate) mod search;
pub(crate) mod send;
pub(crate) mod work;

use std::borrow::Cow;

use axum::body::Body;
use axum::http::request::Parts;
use bytes::Bytes;
use millpond_api::job::{BODY_BYTES_MAX, JOBS_MAX};
use millpond_api::name::check_job_queue_id;
use millpond_api::page;
use millpond_core::{JobCommand, JobOutcome};

use crate::app::App;
use crate::error::ApiError;
use crate::extract::{self, Query, Target};
use crate::idempotency::Key;

/// Reads the body of a request that has no query parameters.
async fn read(app: &App, parts: &Parts, body: Body) -> Result<Bytes, ApiError> {
    Query::of(&parts.uri, &[])?;
    read_unkeyed(app, parts, body).await
}

async fn read_unkeyed(app: &App, parts: &Parts, body: Body) -> Result<Bytes, ApiError> {
    if let Some(key) = Key::of(&parts.headers)?.text() {
        let detail = "job requests take no idempotency-key; give each job an id to make a send safe to retry";
        return Err(ApiError::field("idempotency-key", key, detail));
    }
    extract::json_body(app, &parts.headers, body, BODY_BYTES_MAX).await
}

/// Returns the name of the queue in the path. Some clients percent-encode `~`.
fn queue_of(target: &Target<'_>) -> Result<Box<str>, ApiError> {
    let name: Cow<'_, str> =
        percent_encoding::percent_decode_str(target.raw("job_queue")).decode_utf8_lossy();
    check_job_queue_id(&name).map_err(|fault| fault.at("queue", &name))?;
    Ok(name.into())
}

async fn submit(app: &App, target: &Target<'_>, command: JobCommand) -> Result<JobOutcome, ApiError> {
    Ok(app.submit_job(&target.environment, command).await?.outcome)
}

/// Returns `page_token` and `page_size`. In these lists a token is the last name of the previous page.
fn paging(query: &Query<'_>, token_bytes_max: usize) -> Result<(Option<Box<str>>, usize), ApiError> {
    if let Some(token) = query.text("page_token").filter(|token| token.len() > token_bytes_max) {
        return Err(page::refuse(token).into());
    }
    let size = page::read_size(query.text("page_size"), JOBS_MAX as u32)?;
    Ok((query.text("page_token").map(Into::into), size as usize))
}

/// Cuts a list that was read with one item to spare, and returns the token of the next page.
fn cut_page<T>(items: &mut Vec<T>, size: usize, token: impl Fn(&T) -> Box<str>) -> String {
    let has_more = items.len() > size;
    items.truncate(size);
    items.last().filter(|_| has_more).map(token).unwrap_or_default().into()
}
