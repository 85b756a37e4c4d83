//! Starts the children of a job's call, and lists their outcomes.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::access::Scope;
use millpond_api::input_error::Fault;
use millpond_api::job::{JOBS_MAX, call as request};
use millpond_api::{ErrorCode, page};
use millpond_rules::job::{ChildQuery, ChildState, StepState, StepStored};
use millpond_rules::requests;

use super::search::id_of;
use super::{queue_of, read, submit, submit_in_place};
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::routes::convert::value::variant;
use crate::routes::convert::{job_call, job_step};
use crate::routes::handlers::respond;

pub(crate) async fn start(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let (queue, id) = (queue_of(target)?, id_of(app, target).await?);
    let new = Arc::new(job_call::new_call(id, &request::CALL.parse(&body)?)?);
    if !new.jobs.is_empty() {
        caller().require(Scope::Publish, "a call with children")?;
        app.check_durability()?;
    }
    let end = new.offset as usize + new.jobs.len();
    loop {
        match submit_in_place(app, target, requests::call(queue.clone(), Arc::clone(&new))).await? {
            // Children with large journals or outputs take several commits.
            StepStored::Stored(step, _)
                if step.row.state == StepState::Pending
                    && step.row.call.as_ref().is_some_and(|call| (call.started as usize) < end) => {}
            stored => return Ok(respond(&job_step::result(stored))),
        }
    }
}

fn states(word: Option<&str>) -> Result<Vec<ChildState>, ApiError> {
    match word {
        None => Ok(Vec::new()),
        Some("unsuccessful") => Ok(ChildState::UNSUCCESSFUL.to_vec()),
        Some(word) if request::LISTED_STATES.contains(&word) => Ok(vec![variant(word)]),
        Some(word) => {
            Err(Fault::new(format!("one of {}", request::LISTED_STATES.join(", "))).at("state", word).into())
        }
    }
}

pub(crate) async fn children(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["page_size", "page_token", "state"])?;
    let (queue, id, step) = (queue_of(target)?, id_of(app, target).await?, target.raw("step"));
    let most = JOBS_MAX as u32;
    let size = query.text("page_size").filter(|size| *size != "0");
    let wanted = ChildQuery {
        id,
        number: step.parse().map_err(|_| Fault::new("the number of a step").at("step", step))?,
        from: query
            .text("page_token")
            .map_or(Ok(0), |token| token.parse().map_err(|_| page::refuse(token)))?,
        limit: size.map_or(Ok(most), |size| page::read_size(Some(size), most))? as usize,
        states: states(query.text("state"))?,
    };
    let page =
        submit(app, target, requests::list_children(queue.clone(), wanted)).await?.ok_or_else(|| {
            ApiError::new(
                ErrorCode::JobNotFound,
                format!("queue {queue} has no job {id} whose step {step} is a call"),
            )
        })?;
    Ok(respond(&job_call::children(&page)))
}
