//! Creates and edits jobs.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::access::Scope;
use millpond_api::job as request;
use millpond_api::response::{JobFlow, JobsSent, JobsUpdated};
use millpond_rules::job::SentJob;
use millpond_rules::requests;

use super::{queue_of, read, submit, submit_in_place};
use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::routes::convert::value::{uuid, uuids, variant};
use crate::routes::convert::{job, job_input};
use crate::routes::handlers::respond;

fn results(sent: &[SentJob]) -> Response {
    respond(&JobsSent { results: sent.iter().map(job::sent).collect() })
}

pub(crate) async fn send(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let (jobs, after) = {
        let body = request::SEND.parse(&body)?;
        let jobs =
            body.get("jobs").items().iter().map(job_input::repeatable_job).collect::<Result<_, _>>()?;
        (jobs, job_input::job_id(body.get("after")))
    };
    let queue = queue_of(target)?;
    let Some(after) = after else {
        return Ok(results(&submit_in_place(app, target, requests::send_jobs(queue, jobs)).await?));
    };
    let sent = submit_in_place(app, target, requests::send_jobs_after(queue.clone(), jobs, after)).await?;
    if sent.is_empty() { Err(super::search::missing(&queue, after)) } else { Ok(results(&sent)) }
}

pub(crate) async fn publish(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::PUBLISH.parse(&body)?;
    let (event, job) =
        (body.get("event").boxed().unwrap_or_default(), job_input::repeatable_job(body.get("job"))?);
    let seed = job_input::job_id(body.get("id_seed"));
    if seed.is_some() && job.id.is_some() {
        return Err(job_input::excluded("id_seed", "job.id"));
    }
    Ok(results(&submit(app, target, requests::publish_job(event, job, seed)).await?))
}

pub(crate) async fn flow(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::FLOW.parse(&body)?;
    let jobs = body.get("jobs").items();
    let sent = submit(app, target, requests::send_flow(job_input::flow(jobs)?)).await?;
    let names = jobs.iter().filter_map(|job| job.get("ref").text()).map(str::to_owned);
    let ids = names.zip(sent.iter().map(|job| uuid(job.id))).collect();
    let flow =
        sent.first().and_then(|job| job.flow).ok_or_else(|| ApiError::internal("the flow has no ID"))?;
    Ok(respond(&JobFlow { flow_id: uuid(flow), ids }))
}

pub(crate) async fn update(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let update = job_input::update(&request::UPDATE.parse(&body)?)?;
    if update.upsert || update.data.is_some() {
        caller().require(Scope::Publish, "an upsert or a new payload")?;
        app.check_durability()?;
    }
    let (updated, sent) = submit(app, target, requests::update_jobs(queue_of(target)?, update)).await?;
    let inserted: Vec<_> = sent.iter().filter(|job| job.refusal.is_none()).map(|job| job.id).collect();
    let refusal = sent.first().and_then(|job| job.refusal);
    Ok(respond(&JobsUpdated {
        updated_count: updated.len(),
        inserted_count: inserted.len(),
        ids: uuids(updated.into_iter().chain(inserted)),
        reason: refusal.map(|refusal| variant(refusal.reason.word())),
        existing_id: refusal.map(|refusal| uuid(refusal.existing)),
    }))
}
