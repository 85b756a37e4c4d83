//! Creates, fills, reads, retries and cancels batches of jobs.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::ErrorCode;
use millpond_api::job::{JOBS_MAX, batch as request};
use millpond_api::response::{JobBatchAdded, JobBatchList};
use millpond_api::shape::Parsed;
use millpond_rules::job::{JobAction, JobBatchView, OnParentFailure, SentJob, Verdict};
use millpond_rules::requests;

use super::search::change::retry_members;
use super::{PAGES_EXAMINED_MAX, id_in, paging_by_id, read, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target, check_no_fields};
use crate::routes::convert::{job, job_batch};
use crate::routes::handlers::respond;

const ID: &str = "job_batch";

fn added((view, sent): &(JobBatchView, Vec<SentJob>)) -> Response {
    respond(&JobBatchAdded { batch: job_batch::batch(view), results: sent.iter().map(job::sent).collect() })
}

pub(crate) async fn create(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::CREATE.parse(&body)?;
    let (batch, members) = (job_batch::new_batch(&body)?, job_batch::members(&body, &Parsed::Absent)?);
    Ok(added(&submit(app, target, requests::create_job_batch(batch, members)).await?))
}

pub(crate) async fn add(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (id, body) = (id_in(target, ID)?, read(app, parts, body).await?);
    let body = request::ADD.parse(&body)?;
    let members = job_batch::members(&body, body.get("member"))?;
    Ok(added(&submit(app, target, requests::add_to_job_batch(id, members)).await?))
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    Ok(respond(&job_batch::batch(&submit(app, target, requests::get_job_batch(id_in(target, ID)?)).await?)))
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (mut next, size) =
        paging_by_id(&Query::of(&parts.uri, &["page_size", "page_token"])?, JOBS_MAX as u32)?;
    let mut views = Vec::new();
    for _ in 0..PAGES_EXAMINED_MAX {
        (views, next) = submit(app, target, requests::list_job_batches(next, size)).await?;
        if !views.is_empty() || next.is_none() {
            break;
        }
    }
    let next_page_token = next.map(|id| id.to_string()).unwrap_or_default();
    Ok(respond(&JobBatchList { batches: views.iter().map(job_batch::batch).collect(), next_page_token }))
}

pub(crate) async fn cancel(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let id = id_in(target, ID)?;
    check_no_fields(&read(app, parts, body).await?)?;
    let marked = submit(app, target, requests::cancel_job_batch(id)).await?;
    // The cancellation is stored, so a failure to read its progress is not an error.
    let view = submit(app, target, requests::await_cancellation(id)).await.unwrap_or(marked);
    Ok(respond(&job_batch::batch(&view)))
}

pub(crate) async fn retry(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (id, body) = (id_in(target, ID)?, read(app, parts, body).await?);
    let body = request::RETRY.parse(&body)?;
    if submit(app, target, requests::get_job_batch(id)).await?.row.cancelled {
        return Err(ApiError::new(ErrorCode::InvalidState, format!("batch {id} was cancelled")));
    }
    let changed = retry_members(app, target, id, &body).await?;
    let JobBatchView { row, queue, .. } = submit(app, target, requests::get_job_batch(id)).await?;
    let can_be_released = matches!(row.verdict, Verdict::Idle | Verdict::Waiting) && !row.cancelled;
    if row.on_parent_failure == OnParentFailure::Cancel && can_be_released {
        submit(app, target, requests::settle_each_job(vec![(queue, row.final_job.1, JobAction::Resume)]))
            .await?;
    }
    Ok(respond(&changed))
}
