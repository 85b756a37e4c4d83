//! Sets, pauses, removes and lists schedules.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::limits::PAGE_TOKEN_BYTES_MAX;
use millpond_api::name::check_job_queue_id;
use millpond_api::response::{JobScheduleList, Json};
use millpond_api::{Fault, job as request};
use millpond_rules::job::ScheduleRow;
use millpond_rules::requests;

use super::{cut_page, paging, queue_of, read, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::routes::convert::job_input;
use crate::routes::convert::schedule::schedule;
use crate::routes::handlers::statistics::parameter;
use crate::routes::handlers::{json, respond};

/// The size at which a page of schedules ends.
const PAGE_BYTES: usize = 4 << 20;

pub(crate) async fn put(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let new = job_input::schedule(&request::SCHEDULE.parse(&body)?)?;
    let row = submit(app, target, requests::put_schedule(queue_of(target)?, new)).await?;
    Ok(respond(&schedule(&row, None)))
}

/// Pauses a schedule, or resumes it.
pub(crate) async fn pause<const PAUSED: bool>(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let key = request::UNSCHEDULE.parse(&body)?.get("key").boxed().unwrap_or_default();
    let row = submit(app, target, requests::pause_schedule(queue_of(target)?, key, PAUSED)).await?;
    Ok(respond(&schedule(&row, None)))
}

pub(crate) async fn delete(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let key = request::UNSCHEDULE.parse(&body)?.get("key").boxed().unwrap_or_default();
    submit(app, target, requests::delete_schedule(queue_of(target)?, key)).await?;
    Ok(json("{}"))
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["page_size", "page_token", "queue", "upcoming"])?;
    let count = |text: &str| {
        text.parse()
            .ok()
            .filter(|count| (1..=10).contains(count))
            .ok_or_else(|| Fault::new("an integer from 1 to 10"))
    };
    let upcoming = parameter(&query, "upcoming", count)?;
    let ((after, size), queue) = (paging(&query, PAGE_TOKEN_BYTES_MAX)?, query.text("queue"));
    queue.map_or(Ok(()), |name| check_job_queue_id(name).map_err(|fault| fault.at("queue", name)))?;
    let rows = submit(app, target, requests::list_schedules(queue.map(Into::into), after, size + 1)).await?;
    let rendering = tokio::task::spawn_blocking(move || render_page(rows, size, upcoming));
    rendering.await.map_err(|error| ApiError::internal(error.to_string()))
}

fn render_page(mut rows: Vec<Arc<ScheduleRow>>, size: usize, upcoming: Option<usize>) -> Response {
    let (mut schedules, mut bytes) = (Vec::new(), 0);
    for row in rows.iter().take(size) {
        let rendered = Json::of(&schedule(row, upcoming));
        bytes += rendered.text().len();
        schedules.push(rendered);
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    let next_page_token = cut_page(&mut rows, schedules.len(), |row| row.id());
    respond(&JobScheduleList { schedules, next_page_token })
}
